"""The managed server follows its mesh through growth, stops, power cuts and full disks, and loses no row."""

import shutil
import signal
import threading
from contextlib import ExitStack, contextmanager, suppress
from itertools import count
from pathlib import Path

import psycopg
import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from daemon.postgres.archive_spool import Spool
from tests.acceptance.postgres.test_operations import printed
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import COPIES_S, PATH, connect, postgres_cluster, wait_for_copies
from tests.e2e.mounts import PowerDisk, can_mount, fill, small_disk
from tests.e2e.postgres_clients import frozen, processes_of, send_signal

pytestmark = pytest.mark.nightly


@pytest.fixture
def folder():
    with scratch() as made:
        yield made


def with_quick_alerts(folder):
    for name in ("n1", "n2", "n3"):
        (folder / name).mkdir(mode=0o711, exist_ok=True)
        (folder / name / "freecloud.toml").write_text("[limits]\nalert_after_s = 2\nalert_resolve_s = 2\n")
    return folder


def succeed(node, *words):
    done = node.run(*words)
    assert done.status == 0, done.err
    return done


def refused(node, *words):
    done = node.run(*words)
    assert done.status == 4, done
    return done.err


def alerts(node):
    return {(each["code"], each["subject"]) for each in node.status()["alerts"] if each["code"].startswith("postgres")}


def wait_for_alert(node, code, subject):
    wait_until(f"the alert {code} {subject}", lambda: (code, subject) in alerts(node), COPIES_S, 0.5)


def wait_until_healed(mesh, node):
    wait_until("no alert is open", lambda: not alerts(node), 2 * COPIES_S, 0.5)
    return wait_for_copies(mesh, 3)


def data_of(node):
    return list(Home(node.home).postgres.glob("*/work/data"))


def segments(data):
    return sorted(path.name for path in (data / "pg_wal").glob("?" * 24))


class Writer:
    """Inserts numbered rows through the running nodes, and remembers which were acknowledged."""

    def __init__(self, mesh):
        self._mesh, self.acknowledged, self.stopped = mesh, set(), threading.Event()

    def run(self):
        numbers = count()
        for attempt in count():
            node = self._mesh.nodes[attempt % len(self._mesh.nodes)]
            with suppress(psycopg.Error), connect(node) as session:  # the row may or may not exist then
                while not self.stopped.wait(0.05):
                    session.execute("INSERT INTO written VALUES (%s)", (number := next(numbers),))
                    self.acknowledged.add(number)
            if self.stopped.wait(0.2):
                return

    def check(self, node):
        """Wait for more commits, and check that every acknowledged row exists."""
        before = len(self.acknowledged)
        wait_until("more rows are acknowledged", lambda: len(self.acknowledged) > before + 5, COPIES_S)
        expected = set(self.acknowledged)
        with connect(node) as session:
            assert expected <= {row for (row,) in session.execute("SELECT id FROM written")}


@contextmanager
def writing(mesh):
    with connect(mesh.nodes[0]) as session:
        session.execute("CREATE TABLE written (id int PRIMARY KEY)")
    writer = Writer(mesh)
    thread = threading.Thread(target=writer.run, daemon=True)
    thread.start()
    try:
        writer.check(mesh.nodes[0])
        yield writer
    finally:
        writer.stopped.set()
        thread.join(30)


def test_the_server_follows_a_mesh_from_one_node_to_three_and_back(folder):
    with postgres_cluster(folder, 1) as mesh, writing(mesh) as writer:
        (first,) = mesh.nodes
        assert "there is a single copy" in printed(first, "status")["guarantee"]
        assert "the server has no standby" in refused(first, "db", "postgres", "switchover")
        second = mesh.add()
        wait_for_copies(mesh, 2)
        assert "n1 goes on alone if n2 fails" in printed(first, "status")["guarantee"]
        assert "it has the only standby" in refused(first, "nodes", "remove", "n2")
        succeed(first, "nodes", "main", "n2")
        wait_until("the primary follows", lambda: wait_for_copies(mesh, 2) == [second, first])
        writer.check(first)
        third = mesh.add()
        mesh.settle()
        assert wait_for_copies(mesh, 3) == [second, first, third]

        stopped = succeed(second, "down")
        assert "PostgreSQL cannot fail over until this node returns" in stopped.err
        status = printed(third, "status")
        assert (status["reason"], status["writable"]) == ("n2 is stopping", True)
        writer.check(third)
        assert second.up().status == 0
        assert wait_for_copies(mesh, 3) == [first, third, second]

        assert "without n1, PostgreSQL cannot fail over" in succeed(second, "nodes", "drain", "n1", "--wait").err
        wait_until("the primary is on the main node", lambda: wait_for_copies(mesh, 2) == [second, third], COPIES_S)
        assert "without n3, PostgreSQL has a single copy" in succeed(second, "nodes", "drain", "n3", "--wait").err
        writer.check(second)
        for node, voters in ((first, ["n2", "n3"]), (third, ["n2"])):
            succeed(second, "nodes", "remove", node.name)
            wait_until("its vote is gone", lambda most=voters: set(second.status()["quorum"]["voters"]) <= set(most))
            node.destroy()
        assert wait_for_copies(mesh, 1) == [second]
        writer.check(second)


def test_the_server_returns_after_all_nodes_lose_power_and_after_restarts_for_settings(folder):
    with postgres_cluster(folder, 3) as mesh, writing(mesh) as writer:
        first = mesh.nodes[0]
        for limit in (200, 20):
            assert "PostgreSQL was restarted" in printed(first, "set", f"max_connections={limit}")["text"]
            with connect(first) as session:
                assert session.execute("SHOW max_connections").fetchone() == (str(limit + 20),)
            wait_for_copies(mesh, 3)
            writer.check(first)
        for node in mesh.nodes:
            node.destroy()
        assert first.up().status == 0
        alone = printed(first, "status")
        assert (alone["writable"], alone["archive"]["restorable"]) == (False, None)
        assert "needs a quorum" in alone["guarantee"]
        for node in mesh.nodes[1:]:
            assert node.up().status == 0
        wait_for_copies(mesh, 3)
        writer.check(first)


def test_the_nodes_own_sessions_take_none_of_the_clients_connections(folder):
    with postgres_cluster(folder, 1) as mesh, ExitStack() as pool:
        (node,) = mesh.nodes
        printed(node, "set", "max_connections=10")
        first, *_ = [pool.enter_context(connect(node)) for _ in range(10)]
        limit = "SELECT rolconnlimit FROM pg_roles WHERE rolname = current_user"
        wait_until("the role has its limit", lambda: first.execute(limit).fetchone() == (10,))
        with pytest.raises(psycopg.OperationalError, match="too many connections"):
            connect(node)
        assert printed(node, "create", "second")["created"]
        assert "of 10, at most 8 for each database" in succeed(node, "db", "postgres").out


@pytest.mark.parametrize("role", ["primary", "standby"])
def test_a_full_disk_opens_an_alert_and_loses_nothing(folder, role):
    if not can_mount(folder / "probe"):
        pytest.skip("needs root to mount a file system")
    home = folder / ("n1" if role == "primary" else "n2")
    with small_disk(home, 900 << 20), postgres_cluster(with_quick_alerts(folder), 2) as mesh:
        third = mesh.add()
        mesh.settle()
        assert wait_for_copies(mesh, 3) == mesh.nodes
        with writing(mesh) as writer:
            filler = fill(home)
            wait_for_alert(third, "postgres-disk-full", home.name)
            with suppress(psycopg.Error), connect(third, options="-c statement_timeout=20s") as session:
                session.execute("SET default_transaction_read_only = off")  # so that PostgreSQL meets ENOSPC
                session.execute("CREATE TABLE large AS SELECT repeat('x', 500) FROM generate_series(1, 100000)")
            filler.unlink()
            wait_until_healed(mesh, third)
            writer.check(third)


def test_a_standby_that_misses_its_wal_opens_an_alert_and_is_copied_again(folder):
    with postgres_cluster(with_quick_alerts(folder), 3) as mesh, writing(mesh) as writer:
        primary, standby, spare = wait_for_copies(mesh, 3)
        printed(primary, "set", "max_slot_wal_keep_size=16MB", "max_wal_size=32MB")
        (old,) = data_of(standby)
        standby.destroy()
        wait_for_alert(primary, "postgres-standby", "spare")
        assert "PostgreSQL cannot fail over" in succeed(primary, "status").err

        def is_wal_gone():
            with connect(primary) as session:
                for _ in range(8):  # a larger commit would leave the running standby too far behind as well
                    session.execute("SELECT pg_logical_emit_message(true, 'filler', repeat('x', 2000000))")
            return all(segments(old)[-1] < segments(*data_of(node))[0] for node in (primary, spare))

        wait_until("its WAL is gone", is_wal_gone, 5 * COPIES_S, 1.0)
        assert standby.up().status == 0
        wait_until("it is copied again", lambda: data_of(standby) not in ([], [old]), COPIES_S, 0.5)
        wait_until_healed(mesh, primary)
        writer.check(standby)


def test_a_new_copy_succeeds_although_its_first_checkpoint_invalidates_its_slot(folder):
    with postgres_cluster(folder, 1) as mesh:
        printed(mesh.nodes[0], "set", "max_slot_wal_keep_size=16MB")
        with connect(mesh.nodes[0]) as session:
            wait_until(
                "a base backup exists", lambda: mesh.nodes[0].client.get(PATH)["archive"]["restorable"], COPIES_S
            )
            session.execute("SELECT pg_logical_emit_message(true, 'filler', repeat('x', 40000000))")
        mesh.add()
        wait_for_copies(mesh, 2)
        assert any("invalidating obsolete" in line for line in printed(mesh.nodes[0], "logs")["lines"])


def test_a_recovery_continues_from_the_best_copy_and_keeps_the_others(folder):
    with postgres_cluster(with_quick_alerts(folder), 2) as mesh, writing(mesh) as writer:
        primary, standby = wait_for_copies(mesh, 2)
        succeed(primary, "nodes", "main", "--wait-for-both")
        writer.check(primary)
        early = set(writer.acknowledged)
        with frozen(standby):
            wait_for_alert(primary, "postgres-down", "writes")
            explanation = refused(primary, "db", "postgres", "recover")
            assert f"would continue from the primary on {primary.name}" in explanation
            printed(primary, "recover", "--accept-loss")
        writer.check(primary)
        writer.stopped.set()
        (kept,) = printed(primary, "status")["kept_copies"]
        assert Path(kept["path"]) in data_of(standby)
        assert "it has a kept copy" in refused(primary, "nodes", "remove", standby.name)

        wait_for_copies(mesh, 2)
        for node in (primary, standby):
            node.destroy()
        for data in {*data_of(primary), *data_of(standby)} - {Path(kept["path"])}:
            shutil.rmtree(data)
        for node in (primary, standby):
            assert node.up().status == 0
        wait_until("both are broken", lambda: {e["state"] for e in primary.client.get(PATH)["members"]} == {"broken"})
        assert f"the former copy on {standby.name}" in printed(primary, "recover", "--accept-loss")["text"]
        wait_for_copies(mesh, 2)
        with connect(primary) as session:
            assert early <= {row for (row,) in session.execute("SELECT id FROM written")}

        ids = [each["id"] for each in printed(primary, "status")["kept_copies"]]
        assert "pass --yes" in refused(primary, "db", "postgres", "discard", *ids)
        assert len(printed(primary, "discard", "--yes", *ids)["copies"]) == 2
        wait_until("they are deleted", lambda: not [path for each in ids for path in folder.glob(f"*/postgres/{each}")])


def test_no_failover_passes_over_a_replica_and_a_recovery_takes_the_one_that_is_furthest(folder):
    with postgres_cluster(folder, 3) as mesh:
        primary, standby, spare = wait_for_copies(mesh, 3)
        (receiver,) = (pid for pid, title in processes_of(standby).items() if "walreceiver" in title)
        send_signal([receiver], signal.SIGSTOP)
        with connect(primary) as session:
            session.execute("CREATE TABLE orders AS SELECT 7 AS id")
            (flushed,) = session.execute("SELECT pg_current_wal_flush_lsn() - '0/0'").fetchone()
        primary.destroy()
        assert Spool(*data_of(standby), None).end() < (1, flushed)
        wait_until("a cut-off", lambda: "stopped responding" in spare.client.get(PATH)["reason"], COPIES_S)
        assert spare.client.get(PATH)["members"][0]["node"] == primary.name
        assert "a failover needs both replicas" in spare.client.get(PATH)["guarantee"]
        assert "the better copy is the spare" in refused(spare, "db", "postgres", "recover", "--on", standby.name)
        assert f"the spare on {spare.name}" in printed(spare, "recover", "--accept-loss")["text"]
        with connect(spare) as session:
            assert session.execute("TABLE orders").fetchall() == [(7,)]


def test_a_primary_whose_disk_hangs_is_replaced(folder):
    if not PowerDisk.works():
        pytest.skip("needs root and loop devices")
    disk = PowerDisk(folder / "n1")
    disk.make(3 << 30)
    try:
        with postgres_cluster(folder, 3) as mesh, writing(mesh) as writer:
            primary, standby, _ = wait_for_copies(mesh, 3)
            assert primary.home == disk.folder
            disk.freeze()
            try:
                wait_until("a failover", lambda: standby.client.get(PATH)["members"][0]["node"] != "n1", COPIES_S)
                with connect(standby) as session:
                    session.execute("CREATE TABLE after AS SELECT 1 AS id")
            finally:
                disk.thaw()
            wait_for_copies(mesh, 3)
            writer.check(primary)
    finally:
        disk.remove()


def test_a_lost_single_copy_returns_from_the_archive_and_an_empty_server_can_be_destroyed(folder):
    with postgres_cluster(folder, 1) as mesh:
        (node,) = mesh.nodes
        assert printed(node, "upgrade")["text"].endswith("is up to date")
        wait_until("a base backup exists", lambda: node.client.get(PATH)["archive"]["restorable"], COPIES_S, 1.0)
        with connect(node) as session:
            session.execute("CREATE TABLE saved AS SELECT 7 AS id")
            session.execute("CREATE TABLE large AS SELECT repeat('x', 500) FROM generate_series(1, 40000)")
        (marks,) = (data / "pg_wal" / "archive_status" for data in data_of(node))
        wait_until("the row is archived", lambda: not list(marks.glob("*.ready")), COPIES_S)
        node.destroy()
        shutil.rmtree(*data_of(node))
        assert node.up().status == 0
        wait_until("it is broken", lambda: node.client.get(PATH)["members"][0]["state"] == "broken")
        assert "from the archive, restored on n1" in refused(node, "db", "postgres", "recover")
        printed(node, "recover", "--accept-loss")
        with connect(node) as session:
            assert session.execute("SELECT id FROM saved").fetchall() == [(7,)]

        succeed(node, "db", "postgres", "drop", "first", "--yes")
        assert "pass --yes" in refused(node, "db", "postgres", "destroy")
        assert printed(node, "destroy", "--yes")["nodes"] == ["n1"]
        wait_until("the data is deleted", lambda: not data_of(node))
        assert "no PostgreSQL server" in node.run("db", "postgres").err
        assert "postgres" not in node.status()
        succeed(node, "db", "postgres", "create", "again")
