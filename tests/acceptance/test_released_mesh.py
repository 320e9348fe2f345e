"""A three-node mesh that the first release filled keeps its data through every upgrade, and can then shard it."""

from __future__ import annotations

import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL
from tests.e2e.canaries import found_on_disk
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.e2e.groups import get, put
from tests.e2e.shards import wait_placed
from tests.e2e.sql import ask
from tests.old_versions import LAST_RELEASE, RELEASED, SECOND_RELEASE, THIRD_RELEASE, NoHistory, unpack
from tests.tiers import missing_data
from tests.tools import homes, mesh_homes


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def use_released_version(mesh: Cluster, folder: Path, commit: str) -> None:
    try:
        mesh.environment = unpack(folder / commit, commit)
    except NoHistory as error:
        missing_data(str(error))


def stop(node: Daemon) -> None:
    """Stop the daemon with SIGTERM, which leaves its apps running."""
    node.signal_daemon(signal.SIGTERM)
    wait_until("the old daemon has exited", lambda: node.pid is None)


def start(node: Daemon, **variables: str) -> Done:
    """Start the daemon on the current version, or on the one that `variables` select."""
    node.environment = {name: value for name, value in node.environment.items() if not name.startswith("PYTHON")}
    node.environment |= variables
    done = node.up()
    assert done.status == 0, done.err
    return done


def upgrade(node: Daemon) -> None:
    stop(node)
    start(node)


def upgrade_all(mesh: Cluster, level: int = FEATURE_LEVEL, **variables: str) -> None:
    """Stop every node, start them on another version, and wait until the mesh has raised its level."""
    for node in mesh.nodes:
        stop(node)
    for node in mesh.nodes:
        start(node, **variables)
    wait_until("the feature level is raised", lambda: levels(mesh) == {level})


def levels(mesh: Cluster) -> set[int]:
    return {node.status()["mesh"]["feature_level"] for node in mesh.nodes}


@pytest.mark.nightly
@pytest.mark.deadline(900)
def test_a_mesh_that_ran_every_release_opens_whole(mesh: Cluster, tmp_path: Path) -> None:
    """No snapshot is taken, so each start replays the entries of all earlier releases."""
    use_released_version(mesh, tmp_path, RELEASED)
    mesh_homes.restore(mesh, RELEASED)
    first, written = mesh.nodes[0], {}
    ask(first, "CREATE TABLE steps (key text PRIMARY KEY)")
    for level, commit in ((21, SECOND_RELEASE), (29, THIRD_RELEASE), (30, LAST_RELEASE), (FEATURE_LEVEL, "")):
        variables = unpack(tmp_path / commit, commit) if commit else {}
        upgrade_all(mesh, level, **variables)
        mesh.wait_voters()
        key = f"at-level-{level}"
        written[key] = key.encode() + homes.noise(20_000)
        put(first, "files", key, written[key])
        ask(first, "INSERT INTO steps VALUES ($1)", key)
        assert first.run("apps", "restart", "whereami").status == 0
    for node in mesh.nodes:
        mesh_homes.check(node)
        assert {key: get(node, "files", key) for key in written} == written
        assert ask(node, "SELECT key FROM steps ORDER BY key", "--csv").split() == ["key", *sorted(written)]
        assert not list((node.home / "lost+found").iterdir())
        assert "Traceback" not in Home(node.home).daemon_log.read_text()


def test_the_stored_homes_of_a_released_mesh_open_whole_and_a_table_is_converted(mesh: Cluster) -> None:
    mesh_homes.restore(mesh, RELEASED)
    for node in mesh.nodes:
        mesh_homes.check(node)
        assert not list((node.home / "lost+found").iterdir())
    homes.convert_kept(mesh.nodes)
    first, canary = mesh.nodes[0], "a-drained-row-is-encrypted"
    ask(first, "INSERT INTO kept (name) VALUES ($1)", canary)
    wait_placed(first, mesh.nodes)
    assert [holder["rows"] for holder in first.client.get("/v1/db/shards")["holders"]] == [3, 3, 3]
    mesh.stop()
    for node in mesh.nodes:
        assert any(Home(node.home).shards.glob("rows-*.db"))
        assert not found_on_disk(node.home, {"the row": canary})
