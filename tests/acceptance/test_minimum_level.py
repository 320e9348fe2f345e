"""A mesh below the minimum feature level serves nothing until every trusted node is upgraded or removed."""

from __future__ import annotations

from pathlib import Path

import pytest

from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL
from tests.acceptance.test_released_mesh import mesh as mesh
from tests.acceptance.test_released_mesh import start, stop, use_released_version
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.groups import get, put
from tests.e2e.partitions import WHEREAMI
from tests.e2e.sql import ask
from tests.old_versions import THIRD_RELEASE
from tests.tools import homes

CONTENT = homes.noise(20_000)


def server_without_its_laptop(mesh: Cluster, folder: Path) -> tuple[Daemon, Daemon]:
    """Fill a mesh of 0.2.0, switch its laptop off, and upgrade its server by hand."""
    use_released_version(mesh, folder, THIRD_RELEASE)
    server, laptop = mesh.add(), mesh.add("--part-time")
    mesh.settle()
    assert server.run("deploy", "--manifest", str(WHEREAMI)).status == 0
    ask(server, "CREATE TABLE birds AS SELECT 'heron' AS name")
    server.client.call("PUT", "/v1/buckets/files")
    put(server, "files", "noise", CONTENT)
    laptop.destroy()
    stop(server)
    assert "install it on n2" in start(server).out
    return server, laptop


def check_serves(server: Daemon) -> None:
    wait_until("the feature level is raised", lambda: server.status()["mesh"]["feature_level"] == FEATURE_LEVEL)
    assert ask(server, "TABLE birds", "--csv") == "name\nheron\n"
    assert get(server, "files", "noise") == CONTENT
    wait_until("the app responds", lambda: server.get("whereami")[0] == 200)
    assert "every trusted node" not in " ".join(server.status()["warnings"])
    assert "Traceback" not in Home(server.home).daemon_log.read_text()


@pytest.mark.nightly
def test_status_names_a_laptop_that_is_off_and_its_removal_lets_the_mesh_serve(mesh: Cluster, tmp_path: Path) -> None:
    server, _ = server_without_its_laptop(mesh, tmp_path)
    shown = server.run("status")
    assert "`freecloud nodes remove n2`" in shown.out + shown.err, shown
    refused = server.run("db", "query", "TABLE birds")
    assert refused.status != 0 and "see `freecloud status`" in refused.err, refused
    assert server.run("health", "--ready").status != 0
    removed = server.run("nodes", "remove", "n2")
    assert removed.status == 0, removed.err
    check_serves(server)


@pytest.mark.nightly
def test_a_laptop_that_returns_gets_no_link_until_it_is_upgraded(mesh: Cluster, tmp_path: Path) -> None:
    server, laptop = server_without_its_laptop(mesh, tmp_path)
    assert laptop.up().status == 0
    wait_until("the laptop is refused", lambda: "too old" in server.run("nodes", "why", "n2").out)
    assert server.status()["links"] == 0
    assert server.run("down").status == 0
    stop(laptop)
    start(laptop)
    assert "once it has a quorum" not in laptop.status()["warnings"][0], "the server's version is still unknown"
    start(server)
    check_serves(server)
    assert get(laptop, "files", "noise") == CONTENT
