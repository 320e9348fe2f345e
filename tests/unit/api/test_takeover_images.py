"""The plan of a takeover finds the images whose chunks have not arrived, without a quorum."""

from __future__ import annotations

import os
from types import SimpleNamespace

from daemon.api.takeover import apps
from mesh.errors import NoQuorumError
from scheduler.manifest.container_spec import Container
from scheduler.manifest.manifest import Manifest
from tests.e2e.images import ARCHITECTURE, make_image
from tests.unit.daemon.image_store import Mesh


async def test_only_the_app_whose_layer_is_missing_is_named(tmp_path, monkeypatch):
    mesh, asked, missing = Mesh(tmp_path), set(), set()
    make_image(tmp_path / "large", files={"noise": os.urandom(2_500_000)}, busybox=False)
    images = {"small": await mesh.store.add_folder(mesh.layout("one"))}

    def has(names):
        asked.update(names)
        return {name: 0 for name in names if name not in missing}

    async def all_have_sources(services):
        return []

    def manifests(state):
        return {app: Manifest(app, "", container=Container(images=(image,))) for app, image in images.items()}

    here = SimpleNamespace(record=SimpleNamespace(architecture=ARCHITECTURE))
    monkeypatch.setattr(apps, "observed", lambda services, node: here)
    monkeypatch.setattr(apps, "apps_without_source", all_have_sources)
    monkeypatch.setattr(apps, "current_manifests", manifests)
    chunks, identity, lost = SimpleNamespace(has=has), SimpleNamespace(node_id="n2"), SimpleNamespace(name="n1")
    services = SimpleNamespace(files=mesh.files, ledger=mesh.ledger, chunks=chunks, identity=identity)
    assert await apps.find_obstacles(services, lost) == {}
    of_small = set(asked)
    images["large"] = await mesh.store.add_folder(tmp_path / "large")
    mesh.ledger.stale, mesh.ledger.leader = NoQuorumError("no quorum"), None
    assert await apps.find_obstacles(services, lost) == {}
    missing.add(max(asked - of_small))
    assert await apps.find_obstacles(services, lost) == {"large": "this node lacks its image; deploy it again"}
