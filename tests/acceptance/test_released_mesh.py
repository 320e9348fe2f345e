"""A three-node mesh that the first release filled keeps its data through an upgrade, and can then shard it."""

from __future__ import annotations

import shutil
import signal
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from daemon.config.home import Home
from daemon.config.limits import NodeLimits
from tests.e2e.canaries import found_on_disk
from tests.e2e.cluster import Cluster, Daemon, cluster, freecloud, wait_until
from tests.e2e.groups import get, put
from tests.e2e.partitions import WHEREAMI
from tests.e2e.receivers import webhook_double
from tests.e2e.shards import wait_placed
from tests.e2e.sql import ask
from tests.old_versions import RELEASED, NoHistory, unpack
from tests.tiers import missing_data
from tests.tools import homes, mesh_homes

SHARDING = (
    "CREATE TABLE sharded (id int PRIMARY KEY) WITH (shard_key = id)",
    "ALTER TABLE steps SET (shard_key = key)",
)

AUTOSCALED = "name: scaled\nruntime: static\nautoscale: {min: 0, max: 2, requests: 20, cooldown: 2s}\n"


@pytest.fixture
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        yield made
    shutil.rmtree(folder, ignore_errors=True)


def use_released_version(mesh: Cluster, folder: Path, commit: str = RELEASED) -> None:
    try:
        mesh.environment = unpack(folder / "released", commit)
    except NoHistory as error:
        missing_data(str(error))


def autoscaled_app(folder: Path) -> str:
    """Write an app that scales to zero, and return its path."""
    (app := folder / "scaled").mkdir(exist_ok=True)
    (app / "app.yaml").write_text(AUTOSCALED)
    (app / "index.html").write_text("awake")
    return str(app)


def upgrade(node: Daemon, **variables: str) -> None:
    """Restart the daemon on the current version. SIGTERM leaves its apps running."""
    node.signal_daemon(signal.SIGTERM)
    wait_until("the old daemon has exited", lambda: node.pid is None)
    node.environment = {name: value for name, value in node.environment.items() if not name.startswith("PYTHON")}
    node.environment |= variables
    done = node.up()
    assert done.status == 0, done.err


def check_only_whole_tables_work(new: Daemon, old: Daemon) -> None:
    """Check that an upgraded node changes whole tables in a way that a released node reads, and shards nothing."""
    for statement in SHARDING:
        done = new.run("db", "query", statement)
        assert done.status != 0 and "sharded tables" in done.err and "upgrade the older nodes" in done.err, done
    done = new.run("db", "attach", "engine", "--database", stdin="postgres://tenant:secret@127.0.0.1:9/postgres")
    assert (done.status, "upgrade the older nodes" in done.err) == (4, True), done.err
    assert new.client.get("/v1/db/shards")["shards"] == new.client.get("/v1/db/instances")["instances"] == []
    ask(new, "CREATE TABLE whole (id int PRIMARY KEY, step text REFERENCES steps); INSERT INTO whole VALUES (1)")
    ask(new, "ALTER TABLE whole ADD COLUMN size int DEFAULT 7; CREATE UNIQUE INDEX ON whole (size)")
    assert ask(old, "SELECT * FROM whole WHERE size = 7", "--csv") == "id,step,size\n1,,7\n"
    ask(new, "TRUNCATE whole; DROP TABLE whole")


def check_telemetry_and_autoscaling_are_refused(new: Daemon, old: Daemon, folder: Path) -> None:
    for words in (("telemetry", "add", "webhook"), ("alerts",)):
        done = new.run(*words, stdin=homes.CLOSED_ORIGIN)
        assert (done.status, f"an older version runs on {old.name}" in done.err) == (4, True), done.err
    done = new.run("deploy", autoscaled_app(folder))
    assert (done.status, "`autoscale` needs a newer version" in done.err) == (4, True), done.err
    assert new.client.get("/v1/telemetry")["destinations"] == new.status()["alerts"] == []
    assert [app["name"] for app in old.client.get("/v1/apps")["apps"]] == ["whereami"]


@pytest.mark.nightly
def test_a_rolling_upgrade_keeps_apps_rows_and_files_and_accepts_writes(mesh: Cluster, tmp_path: Path) -> None:
    use_released_version(mesh, tmp_path)
    mesh_homes.fill(mesh, tmp_path)
    nodes = mesh.nodes
    for words in (("vault", "list"), ("nodes", "wake", "n1"), ("telemetry", "list"), ("alerts",)):
        done = freecloud(*words, home=nodes[0].home)
        assert (done.status, "upgrade freecloud" in done.err) == (4, True), done.err
    ask(nodes[0], "CREATE TABLE steps (key text PRIMARY KEY)")
    written = {}
    for node, other in zip(nodes, [*nodes[1:], nodes[0]], strict=True):
        upgrade(node)
        wait_until("all nodes see each other", lambda: all(mesh.alive(each) == 3 for each in nodes))
        mesh.wait_voters()
        for writer in (node, other):
            key = f"after-{node.name}-through-{writer.name}"
            written[key] = key.encode() + homes.noise(20_000)
            put(writer, "files", key, written[key])
            ask(writer, "INSERT INTO steps VALUES ($1)", key)
        mesh_homes.check(node)
        if node is nodes[-2]:
            check_only_whole_tables_work(node, nodes[-1])
            check_telemetry_and_autoscaling_are_refused(node, nodes[-1], tmp_path)
    for statement in SHARDING:
        homes.ask_once_upgraded(nodes[0], statement)
    for node in nodes:
        assert {key: get(node, "files", key) for key in written} == written
        assert ask(node, "SELECT key FROM steps ORDER BY key", "--csv").split() == ["key", *sorted(written)]
        assert not list((node.home / "lost+found").iterdir())


@pytest.mark.nightly
def test_a_released_node_keeps_the_quorum_through_an_outage_and_then_gains_alerts_and_autoscaling(
    mesh: Cluster, tmp_path: Path
) -> None:
    use_released_version(mesh, tmp_path)
    *new, old = mesh.start(3)
    mesh.wait_voters()
    assert old.run("deploy", "--manifest", str(WHEREAMI)).status == 0
    for node in new:
        (node.home / "freecloud.toml").write_text("[limits]\nrebalance_after_s = 2\n")
        upgrade(node)
        wait_until("all nodes see each other", lambda: all(mesh.alive(each) == 3 for each in mesh.nodes))
    while (leader := mesh.leader()) is old:  # only an upgraded leader could write what the old node cannot read
        old.kill_daemon()
        mesh.leader()
        assert old.up().status == 0
    (lost,) = [node for node in new if node is not leader]
    lost.destroy()
    wait_until("the node is down", lambda: leader.client.get(f"/v1/nodes/{lost.name}")["state"] == "down")
    time.sleep(NodeLimits().alert_after_s + 15)  # an upgraded mesh would open an alert meanwhile
    check_telemetry_and_autoscaling_are_refused(leader, old, tmp_path)
    ask(old, "CREATE TABLE written (id int PRIMARY KEY)")
    wait_until("the replica is replaced", lambda: old.client.get("/v1/apps/whereami")["healthy"] == 3)
    assert old.get("whereami")[0] == leader.get("whereami")[0] == 200
    assert lost.up().status == 0
    wait_until("a replica moves back", lambda: hosts_of_whereami(old) == ["n1", "n2", "n3"], limit_s=120)
    assert old.status()["refused"]["frame"] == 0
    upgrade(old)
    wait_until("the feature level is raised", lambda: old.run("alerts").status == 0)
    with webhook_double() as hook:
        done = old.run("telemetry", "add", "webhook", stdin=hook.url)
        assert done.status == 0, done.err
        done = old.run("deploy", autoscaled_app(tmp_path))
        assert done.status == 0, done.err
        wait_until("the app is idle", lambda: old.client.get("/v1/apps/scaled")["idle"])
        assert old.get("scaled", timeout=60)[2] == b"awake"
        lost.destroy()
        wait_until("an alert is sent", lambda: hook.alerts(code="node-down", subject=lost.name), limit_s=180)
    for node in mesh.nodes:
        assert "Traceback" not in Home(node.home).daemon_log.read_text()


def hosts_of_whereami(node: Daemon) -> list[str]:
    return sorted(replica["node"] for replica in node.client.get("/v1/apps/whereami")["placed"])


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
