"""`freecloud disk` agrees with `du`, and `disk prune` leaves what rollbacks, restores and running builds need."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from bench.meshes import scratch
from tests.acceptance.test_dockerfile_builds import buildah_mirror
from tests.e2e import images, registry
from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.isolation import is_apart
from tests.tools import image_homes, restic
from tests.tools.backup_homes import run
from tests.tools.package_index import package_index
from tests.tools.schema_check import misfits_printed

MIB = 1 << 20
MANIFEST = """\
name: api
command: greeting
install: requirements.txt
build: mkdir -p "$PIP_CACHE_DIR" && head -c 2M /dev/urandom > "$PIP_CACHE_DIR/download"
volumes: {data: {path: data, size: 100Mi, snapshots: off}}
"""


def printed(node: Daemon, command: str, *flags: str) -> dict:
    text = run(node, *command.split(), *flags, "--json")
    assert not misfits_printed(command, text)
    return json.loads(text)


def kinds_of(node: Daemon) -> dict[str, int]:
    (own,) = printed(node, "disk", "--only", node.name)["nodes"]
    assert (own["complete"], own["warnings"]) == (True, [])
    return {each["kind"]: each["size_bytes"] for each in own["kinds"]}


def du(folder: Path) -> int:
    return int(subprocess.run(["du", "-sB1", folder], capture_output=True, check=True).stdout.split()[0])


def deploy(node: Daemon, folder: Path, files: dict[str, str]) -> None:
    folder.mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)
    run(node, "deploy", str(folder))


def in_replica(node: Daemon, script: str) -> str:
    return run(node, "apps", "exec", "api", "-n", "--", "sh", "-c", script)


def test_a_rollback_and_a_restore_work_after_a_prune_without_the_package_index(tmp_path: Path) -> None:
    restic.require_restic()
    with scratch() as folder, cluster(folder) as mesh:
        with package_index() as index:
            mesh.environment |= {"PIP_INDEX_URL": index.pip_url, "PIP_CONFIG_FILE": os.devnull, "NO_PROXY": "127.0.0.1"}
            mesh.environment["PATH"] = restic.search_path()
            (node,) = mesh.start(1)
            deploy(node, tmp_path, {"app.yaml": MANIFEST, "requirements.txt": "greeting==1.0"})
            deploy(node, tmp_path, {"requirements.txt": "greeting==2.0"})
        in_replica(node, "head -c 3M /dev/urandom > data/photo && ln data/photo data/link && echo saved > data/note")
        run(node, "volumes", "snapshot", "api")
        in_replica(node, "echo later > data/note")

        wait_until("the kinds add up to du's total", lambda: sum(kinds_of(node).values()) == du(node.home))
        kinds = kinds_of(node)
        assert (kinds["volumes"] // MIB, kinds["volume-snapshots"] // MIB, kinds["caches"] // MIB) == (3, 3, 2), kinds
        assert "volume-snapshots" in run(node, "disk")

        printed(node, "disk prune")
        assert kinds_of(node)["caches"] == kinds["caches"], "a rollback may have to build again"
        (announced,) = printed(node, "disk")["nodes"]
        (pruned,) = printed(node, "disk prune", "--all")["nodes"]
        assert pruned["freed_bytes"] == announced["prunable_all_bytes"] >= 2 * MIB
        assert "caches" not in kinds_of(node)

        run(node, "apps", "rollback", "api")
        wait_until("the first release serves", lambda: b'"greeting": "1.0"' in node.get("api")[2])
        run(node, "volumes", "restore", "api", "1")
        assert wait_until("the replica runs", lambda: in_replica(node, "cat data/note")) == "saved\n"


@pytest.mark.nightly
def test_each_node_is_measured_and_one_that_is_down_is_named(tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        first, second, third = mesh.start(3)
        (second.home / "lost+found" / "state").write_bytes(os.urandom(MIB))
        third.kill_daemon()
        for command in ("disk prune", "disk"):
            result = printed(first, command)
            assert [each["node"] for each in result["nodes"]] == [first.name, second.name]
            assert [(each["node"], each["reason"]) for each in result["unanswered"]] == [(third.name, "unreachable")]
        sizes = [{each["kind"]: each["size_bytes"] // MIB for each in node["kinds"]} for node in result["nodes"]]
        assert [each["quarantine"] for each in sizes] == [0, 1]
        done = first.run("disk", "--only", third.name)
        assert (done.status, f"{third.name} was not measured" in done.err) == (1, True), done
        assert "node 'absent' not found" in first.run("disk", "prune", "--only", "absent").err
        second.kill_daemon()
        assert [each["node"] for each in printed(first, "disk")["nodes"]] == [first.name], "it needs no quorum"


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_a_prune_spares_a_running_build_and_the_images_of_rollbacks(tmp_path: Path) -> None:
    if lack := images.missing() or registry.missing() or (not is_apart() and "needs its own network: run with -n"):
        pytest.skip(lack)
    manifest = json.dumps({"name": "web", "dockerfile": True, "port": images.PORT})
    with scratch() as folder, cluster(folder) as mesh, registry.registry(folder / "registry") as source:
        images.make_image(folder / "busybox")
        source.push(folder / "busybox", "library/busybox")
        mesh.environment |= source.environment | buildah_mirror()
        source.login(node := mesh.start(1)[0])
        deploy(node, tmp_path, {"app.yaml": manifest, "Dockerfile": "FROM busybox\nRUN echo one > /www/index.html"})
        (tmp_path / "Dockerfile").write_text("FROM busybox\nRUN sleep 10 && echo two > /www/index.html")
        with node.begin("deploy", str(tmp_path)) as building:
            wait_until("the build runs", (node.home / "containers/builds/web/running").exists)
            assert "running build" in printed(node, "disk prune", "--all")["nodes"][0]["warnings"][0]
            said = building.communicate()
        assert (building.returncode, node.get("web")[2]) == (0, b"two\n"), said
        source.stop()
        assert kinds_of(node)["images"] > MIB
        (announced,) = printed(node, "disk")["nodes"]
        assert printed(node, "disk prune")["nodes"][0]["freed_bytes"] == announced["prunable_bytes"] > MIB
        run(node, "apps", "rollback", "web")
        wait_until("the first release serves", lambda: node.get("web")[2] == b"one\n")


@pytest.mark.nightly
def test_only_a_prune_with_all_deletes_the_images_of_older_releases(tmp_path: Path) -> None:
    if lack := images.missing():
        pytest.skip(lack)
    with cluster(tmp_path / "mesh") as mesh:
        (node,) = mesh.start(1)
        for number, app in enumerate(["gone", *["web"] * 7]):
            images.make_image(layout := tmp_path / str(number), files={"note": str(number)}, busybox=False)
            body = {"manifest": f"name: {app}\nimage: web\nreplicas: 0\n"}
            body["images"] = [image_homes.store_image(node, layout)]
            assert list(node.client.lines("POST", "/v1/apps", body=body))[-1]["outcome"] == "healthy"
            wait_until("no deploy claims it", lambda: "deploying" not in run(node, "images", "list"))
        run(node, "apps", "remove", "gone", "--yes")
        usage = printed(node, "disk")
        assert 0 < usage["prunable_image_bytes"] < usage["prunable_all_image_bytes"]
        assert printed(node, "disk prune")["image_bytes"] == usage["prunable_image_bytes"]
        run(node, "apps", "rollback", "web", "--to", "1")
        assert printed(node, "disk prune", "--all")["image_bytes"] > 0
        assert "is no longer stored" in node.run("apps", "rollback", "web", "--to", "2").err
