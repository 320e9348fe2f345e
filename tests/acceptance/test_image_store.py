"""The mesh's image store on real daemons: spreading, restarts, pruning, rollbacks and backups."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.e2e import images, registry
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.images import make_image
from tests.tools import image_homes
from tests.tools.backup_homes import PASSPHRASE, run
from tests.tools.schema_check import misfits_printed

MISSING = images.missing() or registry.missing()
pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

ENVIRONMENT = {"FREECLOUD_BACKUP_PASSPHRASE": PASSPHRASE}


def states(node: Daemon) -> dict[str, str]:
    printed = run(node, "images", "list", "--json")
    assert not misfits_printed("images list", printed)
    return {each["digest"]: each["state"] for each in json.loads(printed)["images"]}


def serves(node: Daemon, page: str, app: str = "web") -> None:
    wait_until(f"{app} serves {page!r}", lambda: node.get(app)[2] == page.encode())


def test_a_backup_brings_images_and_logins_back_without_a_registry(tmp_path: Path) -> None:
    archive, digests = str(tmp_path / "mesh.fcbackup"), []
    with registry.registry(tmp_path / "registry") as source, cluster(tmp_path / "old") as mesh:
        mesh.environment |= ENVIRONMENT | source.environment
        (node,) = mesh.start(1)
        source.login(node)
        for page in ("one", "two"):
            digests.append(make_image(tmp_path / page, files={"www/index.html": page}))
            run(node, "deploy", "--name", "web", "--image", source.push(tmp_path / page, f"web:{page}"))
        report = json.loads(run(node, "backup", "create", archive, "--json"))
        assert (report["counts"]["images"], report["warnings"]) == (2, [])
    with cluster(tmp_path / "new") as mesh:
        mesh.environment |= ENVIRONMENT
        first, second = mesh.start(2)
        assert json.loads(run(second, "backup", "restore", archive, "--json"))["counts"]["images"] == 2
        serves(first, "two")
        assert states(first) == dict.fromkeys(digests, "in-use")
        assert [each["host"] for each in first.client.get("/v1/registries")["registries"]] == [source.host]
        run(first, "apps", "rollback", "web")
        serves(first, "one")
        run(first, "backup", "extract", archive, "--image", "web", "-o", str(tmp_path / "web.tar"))
        run(first, "deploy", "--name", "copy", "--image-archive", str(tmp_path / "web.tar"))
        serves(first, "two", "copy")


def test_a_prune_deletes_old_releases_images_and_a_rollback_to_them_is_refused(tmp_path: Path) -> None:
    with cluster(tmp_path / "mesh") as mesh:
        mesh.start(2)
        node, digests = next(each for each in mesh.nodes if each is not mesh.leader()), []
        for number in range(7):
            make_image(layout := tmp_path / str(number), files={"note": str(number)}, busybox=False)
            digests.append(image_homes.store_image(node, layout))
            if number < 6:
                body = {"manifest": "name: web\nimage: web\nreplicas: 0\n", "images": digests[-1:]}
                assert list(node.client.lines("POST", "/v1/apps", body=body))[-1]["outcome"] == "healthy"
        expected = dict(zip(digests, ["unused", *["in-use"] * 5, "deploying"], strict=True))
        wait_until("the first image is unused", lambda: states(node) == expected)
        printed = run(node, "images", "prune", "--json")
        assert not misfits_printed("images prune", printed)
        assert (json.loads(printed)["deleted"], json.loads(printed)["spared"]) == (digests[:1], digests[6:])
        refused = node.run("apps", "rollback", "web", "--to", "1")
        assert (refused.status, "is no longer stored" in refused.err) == (3, True), refused.err
        assert node.client.get("/v1/apps/web")["release"] == 6
        assert "web 6" in run(node, "images", "list")
        run(node, "apps", "rollback", "web", "--to", "2")
        assert not [text for each in mesh.nodes for text in each.status()["warnings"] if "image" in text]


def test_the_container_app_of_the_fixtures_survives_a_drill_and_a_restore(tmp_path: Path) -> None:
    archive = str(tmp_path / "mesh.fcbackup")
    for name, flags in (("old", None), ("drill", ["--no-apps"]), ("new", [])):
        with cluster(tmp_path / name) as mesh:
            mesh.environment |= ENVIRONMENT
            node = mesh.add()
            if flags is None:
                image_homes.use_images(node, tmp_path)
                run(node, "backup", "create", archive)
            else:
                run(node, "backup", "restore", archive, *flags)
            if flags:
                assert (list(states(node).values()), node.client.get("/v1/apps")["apps"]) == (["deploying"], [])
            else:
                image_homes.check_images(node)
