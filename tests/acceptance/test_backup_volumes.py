"""Volumes are backed up with a mesh, and a new mesh's apps find their data."""

from __future__ import annotations

import json
import os
from contextlib import contextmanager

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from daemon.backup.archiving import operations, volumes
from daemon.backup.archiving.locations import File
from daemon.backup.archiving.sections import Context
from tests.e2e.cluster import cluster, wait_until
from tests.tiers import sized
from tests.tools.restic import require_restic

pytestmark = pytest.mark.deadline(600)

PASSPHRASE = "correct horse battery staple"
CONTENT = os.urandom(sized(300_000, full=40_000_000))

APP = """\
import http.server, os, pathlib

pathlib.Path("data/found").write_text(" ".join(sorted(os.listdir("data"))))

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/write/"):
            pathlib.Path("data", self.path.removeprefix("/write/")).write_bytes(pathlib.Path("content").read_bytes())
            self.path = "/"
        super().do_GET()

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


@contextmanager
def new_mesh(count=1):
    require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        mesh.environment[VARIABLE] = PASSPHRASE
        mesh.start(count)
        yield mesh


def run(node, *words):
    done = node.run(*map(str, words))
    assert done.status == 0, done.err
    return done


def read(node, app, path):
    def answered():
        status, _, body = node.get(app, path)
        return [body] if status == 200 else None

    return wait_until(f"{app} answers {path}", answered)[0]


def deploy(node, folder, app, **keys):
    """Deploy an app, and let it write the file `note` to its volume."""
    (source := folder / app).mkdir()
    (source / "app.py").write_text(APP)
    (source / "content").write_bytes(CONTENT)
    manifest = {"name": app, "command": "python3 app.py", "volumes": {"data": {"path": "data", "snapshots": "off"}}}
    (source / "app.yaml").write_text(json.dumps(manifest | keys))
    run(node, "deploy", "--manifest", source / "app.yaml")
    read(node, app, "/write/note")


def listed(node):
    return {each["app"]: each for each in node.client.get("/v1/volumes")["volumes"]}


def test_an_app_finds_its_volume_in_a_restored_mesh(tmp_path):
    archive = tmp_path / "mesh.fcbackup"
    with new_mesh() as mesh:
        deploy(node := mesh.nodes[0], tmp_path, "wiki")
        report = run(node, "backup", "create", archive, "--json").json
        assert (report["counts"]["volumes"], report["counts"]["buckets"], report["warnings"]) == (1, 0, [])
        run(node, "backup", "extract", archive, "--volume", "wiki/data", "-o", tmp_path / "out")
        assert (tmp_path / "out" / "note").read_bytes() == CONTENT
    with new_mesh() as mesh:
        node = mesh.nodes[0]
        assert run(node, "backup", "restore", archive, "--json").json["warnings"] == []
        assert read(node, "wiki", "/data/found") == b"found note"
        assert read(node, "wiki", "/data/note") == CONTENT


@pytest.mark.nightly
def test_a_backup_without_a_node_and_an_interrupted_restore(tmp_path, monkeypatch):
    archive = tmp_path / "mesh.fcbackup"
    with new_mesh(3) as mesh:
        node, _, lost = mesh.nodes
        for name in ("n2", "n3"):
            run(node, "nodes", "label", name, f"place={name}")
        for app, name in (("removed", "n2"), ("stale", "n3"), ("unsaved", "n3")):
            deploy(node, tmp_path, app, constraints={"place": name})
        run(node, "apps", "remove", "removed", "--yes")
        run(node, "volumes", "snapshot", "stale")
        read(node, "stale", "/write/later")
        lost.destroy()
        wait_until("n3 is down", lambda: not listed(node)["stale"]["node_up"])
        report = run(node, "backup", "create", archive, "--json").json
        stale, unsaved = report["warnings"]
        assert report["counts"]["volumes"] == 2
        assert "volume stale/data was saved as of" in stale and "volume unsaved/data is not in the backup" in unsaved

    with new_mesh(3) as mesh:
        node, restore_volume = mesh.nodes[0], volumes._restore_volume
        run(node, "nodes", "label", "n3", "place=n3")

        def interrupt(entry, context):
            restore_volume(entry, context)
            raise InterruptedError

        monkeypatch.setattr(volumes, "_restore_volume", interrupt)
        with pytest.raises(InterruptedError):
            operations.restore(File(archive), lambda: PASSPHRASE, Context(node.client, node.home, str, print))
        assert (list(listed(node)), node.client.get("/v1/apps")["apps"]) == (["removed"], [])
        run(node, "backup", "restore", archive)
        assert read(node, "stale", "/data/found") == b"found note"
        assert {app: (each["node"], each["state"]) for app, each in listed(node).items()} == {
            "removed": ("n2", "unused"),
            "stale": ("n3", "in-use"),
            "unsaved": (None, "pending"),
        }
        assert node.client.get("/v1/apps/unsaved")["placed"] == []
        again = node.run("backup", "restore", str(archive))
        assert (again.status, "volumes of apps (removed, stale)" in again.err) == (1, True)
