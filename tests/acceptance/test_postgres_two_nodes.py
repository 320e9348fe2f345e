"""The managed PostgreSQL server on two nodes with a main node, at the default timing. `-s` shows the interruptions."""

import os
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count, pairwise
from pathlib import Path
from threading import Event

import psycopg
import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.managed_postgres import COPIES_S, PATH, connect, wait_for_copies
from tests.e2e.mounts import can_mount, small_disk
from tests.e2e.namespaces import missing, network_cluster
from tests.e2e.postgres_clients import frozen, processes_of, send_signal, superuser_on
from tests.tools.postgres_mirror import mirror_environment

pytestmark = [pytest.mark.default_timing, pytest.mark.deadline(600)]

PAUSE_S_MAX = 10


class Client:
    """Commits one row after another through a node, and reconnects after an error."""

    def __init__(self, node):
        self.node, self.stopped, self.errors = node, Event(), []
        self.acknowledged, self.times = [], []

    def run(self, numbers):
        while not self.stopped.wait(0.05):
            try:
                with connect(self.node) as session:
                    while not self.stopped.wait(0.02):
                        session.execute("INSERT INTO rows VALUES (%s)", (number := next(numbers),))
                        self.acknowledged.append(number)
                        self.times.append(time.monotonic())
            except (psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction) as error:
                self.errors.append(str(error))

    def wait_for_commit(self):
        known = len(self.times) + 1
        wait_until(f"a commit through {self.node.name}", lambda: len(self.times) > known)

    @property
    def pause_s(self):
        return max(later - earlier for earlier, later in pairwise(self.times))


class Rows:
    def __init__(self, node):
        self._numbers, self.acknowledged = count(), set()
        with connect(node) as session:
            session.execute("CREATE TABLE rows (id bigint PRIMARY KEY)")

    @contextmanager
    def written_during(self, what, node):
        """Commit through a node from before the block until after it, and check the longest pause and all rows."""
        client = Client(node)
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(client.run, self._numbers)
            try:
                client.wait_for_commit()
                yield client
                client.wait_for_commit()
            finally:
                client.stopped.set()
        running.result()
        self.acknowledged.update(client.acknowledged)
        print(f"{what}: longest pause {client.pause_s:.1f} s, {len(client.errors)} errors")
        assert client.pause_s < PAUSE_S_MAX, client.errors
        self.check(node)

    def check(self, node):
        with connect(node) as session:
            assert self.acknowledged <= {row for (row,) in session.execute("TABLE rows")}


@contextmanager
def two_nodes(folder, start=network_cluster):
    if start is network_cluster and (lacking := missing()):
        pytest.skip(lacking)
    with start(folder) as mesh:
        mesh.environment |= mirror_environment()
        main, second = mesh.add(), mesh.add()
        mesh.settle()
        done = second.run("db", "postgres", "create", "first")
        assert done.status == 0, done.err
        assert wait_for_copies(mesh, 2) == [main, second]
        try:
            yield mesh, main, second, Rows(main)
        except AssertionError as error:
            for home in (Home(node.home) for node in mesh.nodes):
                for path in (home.daemon_log, *home.postgres.glob("server.log")):
                    error.add_note(f"{path} ends:\n{path.read_text(errors='replace')[-5000:]}")
            raise


def wait_until_alone(node):
    def read():
        status = node.client.get(PATH)
        is_alone = f"there is a single copy, on {node.name}" in status["guarantee"]
        return status if is_alone and status["in_sync"] else None

    return wait_until(f"PostgreSQL runs alone on {node.name}", read)


def wait_until_mirrored(mesh, main):
    def is_mirrored():
        return (
            f"{main.name} goes on alone" in main.client.get(PATH)["guarantee"] and wait_for_copies(mesh, 2)[0] is main
        )

    wait_until(f"both nodes have every commit, and {main.name} has the primary", is_mirrored, COPIES_S, 0.2)


def stop(node):
    node.signal_daemon(signal.SIGTERM)
    wait_until(f"{node.name} has stopped", lambda: node.pid is None)


def copies_of(node):
    return set(Home(node.home).postgres.glob("*/work/data"))


def test_commits_go_on_while_the_second_node_is_cut_off_and_while_each_node_restarts():
    with scratch() as folder, two_nodes(folder) as (mesh, main, second, rows):
        copies = copies_of(main), copies_of(second)
        assert "nodes main n2" in main.run("db", "postgres", "switchover").err
        with rows.written_during("the second is cut off", main) as client:
            mesh.cut([main], [second])
            status = wait_until_alone(main)
        assert not client.errors
        assert "the copy on n2 lacks the latest commits" in status["guarantee"]
        assert any("PostgreSQL has a single copy" in each for each in status["warnings"])
        with rows.written_during("the second returns", main) as client:
            mesh.heal()
            wait_until_mirrored(mesh, main)
        assert not client.errors

        for node, other in ((second, main), (main, second)):
            with rows.written_during(f"{node.name} stops", other):
                stop(node)
                wait_until_alone(other)
            with rows.written_during(f"{node.name} starts", other):
                assert node.up().status == 0
                wait_until_mirrored(mesh, main)
        assert (copies_of(main), copies_of(second)) == copies


@pytest.mark.nightly
def test_a_copy_that_has_missed_too_much_stays_until_its_replacement_is_complete():
    with scratch() as folder, two_nodes(folder, cluster) as (mesh, main, second, rows):
        assert main.run("db", "postgres", "set", "max_slot_wal_keep_size=16MB").status == 0
        (old,) = copies_of(second)
        done = second.run("down")
        assert done.status == 0 and "PostgreSQL has no standby" in done.err, done.err
        wait_until_alone(main)
        segments = {path.name for path in (old / "pg_wal").glob("0*")}

        def has_removed_them():
            with superuser_on(main, "first") as session:
                session.execute(
                    "SELECT pg_logical_emit_message(true, 'filler', 'x'); SELECT pg_switch_wal(); CHECKPOINT"
                )
                return segments.isdisjoint(name for (name,) in session.execute("SELECT name FROM pg_ls_waldir()"))

        wait_until("the primary has removed the WAL", has_removed_them, COPIES_S, 0.5)
        with rows.written_during("the second is copied again", main):
            assert second.up().status == 0
            wait_until("a new copy or none", lambda: copies_of(second) != {old}, COPIES_S, 0.01)
            assert copies_of(second)
            wait_until_mirrored(mesh, main)
        wait_until("the old copy is deleted", lambda: old not in copies_of(second))


@pytest.mark.nightly
def test_the_main_node_replaces_a_primary_on_the_second_which_has_stopped_by_then():
    with scratch() as folder:
        if not can_mount(folder / "probe"):
            pytest.skip("needs root to mount a file system")
        with small_disk(folder / "n1", 1500 << 20) as disk, two_nodes(folder) as (mesh, main, second, rows):
            stop(main)
            usage, ballast = shutil.disk_usage(disk), disk / "ballast"
            with ballast.open("wb") as file:  # a primary does not move to a full disk
                os.posix_fallocate(file.fileno(), 0, usage.free - usage.total * 9 // 100)
            assert main.up().status == 0
            wait_until("n1 is the main node", lambda: "n1 goes on alone" in main.client.get(PATH)["guarantee"])
            assert wait_for_copies(mesh, 2) == [second, main]
            with rows.written_during("the primary's node is cut off", main), connect(second) as session:
                mesh.cut([main], [second])
                ballast.unlink()
                wait_until("the promotion", lambda: main.client.get(PATH)["members"][0]["node"] == "n1")
                with pytest.raises(psycopg.OperationalError):
                    session.execute("TABLE rows")
            mesh.heal()
            wait_until_mirrored(mesh, main)
            assert [each["node"] for each in main.client.get(PATH)["kept_copies"]] == ["n2"]


@pytest.mark.nightly
@pytest.mark.parametrize("has_gone_on_alone", [False, True])
def test_a_primary_that_was_rolled_back_does_not_overwrite_the_newer_copy(has_gone_on_alone):
    with scratch() as folder, two_nodes(folder, cluster) as (mesh, main, second, rows):
        (data,), (newer,), snapshot = copies_of(main), copies_of(second), folder / "snapshot"
        with superuser_on(main, "first") as session:
            session.execute("CHECKPOINT")
        with frozen(main):
            subprocess.run(["cp", "-a", data, snapshot], check=True)
        with rows.written_during("after the snapshot", main):
            pass
        if has_gone_on_alone:
            stop(second)
        main.signal_daemon(signal.SIGSTOP)
        send_signal(processes_of(main), signal.SIGKILL)
        wait_until("the primary has ended", lambda: not processes_of(main))
        data.rename(folder / "lost")
        snapshot.rename(data)
        main.signal_daemon(signal.SIGCONT)
        if not has_gone_on_alone:
            wait_until("the old files are deleted", lambda: data not in copies_of(main), COPIES_S)
            wait_until_mirrored(mesh, main)
            rows.check(main)
            return
        wait_until_alone(main)
        with connect(main) as session:
            session.execute("CREATE TABLE other AS SELECT generate_series(1, 100000)")
        assert second.up().status == 0
        wait_until_mirrored(mesh, main)
        status = main.client.get(PATH)
        assert [Path(each["path"]) for each in status["kept_copies"]] == [newer]
        assert any("has gone back in time" in each for each in main.status()["warnings"])
