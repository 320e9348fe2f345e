"""A compose project keeps its data and its images: mounted files, seeds, tags and mounts that would start empty."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesh.errors import UsageError
from tests.acceptance.test_projects import MISSING, SERVE, deploy, inside, projects, succeeded, write
from tests.e2e import images, registry
from tests.e2e.cluster import Cluster, Daemon, cluster, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

Setting = tuple[Cluster, registry.Registry]

BOARD = f"""
services:
  web:
    image: box:1
    user: app
    command: [sh, -c, "{SERVE}"]
    volumes: [data:/data, ./settings.json:/etc/settings.json]
  seed:
    image: box:1
    command: [sh, -c, "echo row >> /data/rows"]
    volumes: [data:/data]
    depends_on: [web]
volumes:
  data:
"""


@pytest.fixture
def setting() -> Iterator[Setting]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with registry.registry(folder / "registry", password=False) as server, cluster(folder) as made:
            images.make_image(folder / "box")
            server.push(folder / "box", "library/box:1")
            made.environment |= server.environment
            made.start(1)
            yield made, server
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def wait_healthy(node: Daemon, count: int) -> None:
    wait_until("the services are healthy", lambda: projects(node, "show", "board")["healthy"] == count)


def state(node: Daemon) -> list[str]:
    return inside(node, "board-web", "cat", "/etc/settings.json", "/data/rows").split()


@pytest.mark.integration
def test_a_changed_file_survives_and_a_seed_runs_once(setting: Setting, tmp_path: Path) -> None:
    node, board = setting[0].nodes[0], write(tmp_path / "board", {"compose.yaml": BOARD, "settings.json": "shipped\n"})
    assert deploy(node, board) == {"web": "healthy", "seed": "completed"}
    inside(node, "board-web", "sh", "-c", "echo changed > /etc/settings.json")
    succeeded(node.run("down"))
    succeeded(node.up())
    wait_healthy(node, 2)
    assert state(node) == ["changed", "row"]

    write(board, {"settings.json": "edited\n"})
    assert "its version stays in the volume" in succeeded(node.run("deploy", str(board), "--compose")).err
    assert state(node) == ["edited", "row"]
    assert "volume.file-replaced" in succeeded(node.run("events", "--json")).out
    succeeded(node.run("apps", "rollback", "board-web"))
    succeeded(node.run("apps", "restart", "board-seed"))
    assert state(node) == ["changed", "row", "row"]


def test_a_changed_file_and_a_completion_survive_a_drain_and_a_backup(setting: Setting, tmp_path: Path) -> None:
    mesh, files = setting[0], {"compose.yaml": BOARD, "settings.json": "shipped\n", "key": "a long passphrase"}
    node, board = mesh.nodes[0], write(tmp_path / "board", files)
    deploy(node, board)
    inside(node, "board-web", "sh", "-c", "echo changed > /etc/settings.json")
    other = mesh.add()
    mesh.settle()
    succeeded(node.run("nodes", "drain", node.name, "--wait"))
    wait_healthy(node, 2)
    for app in ("board-web", "board-seed"):
        assert [each["node"] for each in node.client.get(f"/v1/apps/{app}")["placed"]] == [other.name]
    assert state(other) == ["changed", "row"]
    key, archive = ("--passphrase-file", str(board / "key")), str(tmp_path / "mesh.backup")
    succeeded(node.run("backup", "create", archive, *key))
    (folder := mesh.folder / "restored").mkdir(mode=0o711)
    with cluster(folder) as second:
        second.environment |= mesh.environment
        [restored] = second.start(1)
        succeeded(restored.run("backup", "restore", archive, *key))
        wait_healthy(restored, 2)
        assert state(restored) == ["changed", "row"]


def test_a_server_that_exits_with_0_returns_with_its_node(setting: Setting, tmp_path: Path) -> None:
    text = f'services: {{db: {{image: "box:1", command: [sh, -c, "{SERVE}"]}}}}'
    node = setting[0].nodes[0]
    deploy(node, write(tmp_path / "board", {"compose.yaml": text}))
    wait_until("it is known as a server", lambda: list(node.home.rglob("board-db-*/server")))
    node.run("apps", "exec", "board-db", "--", "kill", "1")  # the command may end with its container
    wait_until("it has exited", lambda: projects(node, "show", "board")["services"][0]["completes"])
    succeeded(node.run("down"))
    succeeded(node.up())
    wait_healthy(node, 1)
    assert inside(node, "board-db", "pidof", "httpd")


@pytest.mark.integration
def test_no_deploy_swaps_an_image_or_a_mount_unasked(setting: Setting, tmp_path: Path) -> None:
    node, server = setting[0].nodes[0], setting[1]
    text = "services: {db: {image: 'box:1', environment: {A: a}, volumes: [/srv/db:/db, old:/old]}}\n"
    text += "volumes: {old: {external: true}}"
    board = write(tmp_path / "board", {"compose.yaml": text})
    refused = node.run("deploy", str(board), "--compose")
    assert (refused.status, "`--start-empty /srv/db --start-empty volume:old`" in refused.err) == (2, True), refused.err
    with pytest.raises(UsageError, match="/srv/db would become the new, empty volume"):
        list(node.client.lines("POST", "/v1/projects", body={"name": "board", "texts": {"compose.yaml": text}}))
    assert deploy(node, board, "--start-empty", "/srv/db", "--start-empty", "old") == {"db": "healthy"}
    plain = write(tmp_path / "plain", {"app.yaml": "name: plain\nimage: box:1\nvolumes: {data: /data}\n"})
    succeeded(node.run("deploy", str(plain)))

    def pages() -> list[str]:
        return [inside(node, app, "cat", "/www/index.html") for app in ("board-db", "plain")]

    images.make_image(tmp_path / "newer", files={"www/index.html": "newer"})
    server.push(tmp_path / "newer", "library/box:1")
    assert deploy(node, write(board, {"compose.yaml": text.replace("A: a", "A: b")})) == {"db": "healthy"}
    assert "--pull updates it" in succeeded(node.run("deploy", str(plain))).err
    assert pages() == [images.PAGE] * 2
    assert deploy(node, board, "--pull") == {"db": "healthy"}
    succeeded(node.run("deploy", str(plain), "--pull"))
    assert pages() == ["newer"] * 2


def test_an_image_that_moves_its_volume_needs_consent(setting: Setting, tmp_path: Path) -> None:
    node, text = setting[0].nodes[0], "services: {db: {build: .}}"
    board = write(tmp_path / "board", {"compose.yaml": text, "Dockerfile": "FROM box:1\nVOLUME /old\n"})
    deploy(node, board)
    inside(node, "board-db", "sh", "-c", "echo row > /old/rows")
    write(board, {"Dockerfile": "FROM box:1\nVOLUME /new\n"})
    refused = node.run("deploy", str(board), "--compose")
    assert (refused.status != 0, "--detach-data" in refused.err) == (True, True), refused.err
    assert inside(node, "board-db", "cat", "/old/rows") == "row\n"
    assert deploy(node, board, "--detach-data") == {"db": "healthy"}
