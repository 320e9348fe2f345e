"""Point-in-time recovery of the managed server across failovers, interruptions and the loss of every copy."""

import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from mesh.errors import FreecloudError
from scheduler.postgres.archive import segment_name
from scheduler.runtimes.shim_memory import descendants
from tests.acceptance.postgres.test_restore import leftovers, names, now, restore
from tests.e2e.cluster import wait_until
from tests.e2e.managed_postgres import COPIES_S, PATH, connect, postgres_cluster, wait_for_copies

pytestmark = pytest.mark.nightly

FILL = "CREATE TABLE {} AS SELECT id, repeat('x', 500) FROM generate_series(1, {}) id"


@pytest.fixture
def folder():
    with scratch() as made:
        yield made


def data_of(node):
    (data,) = Home(node.home).postgres.glob("*/work/data")
    return data


def waiting(node):
    return sorted(
        path.stem for path in data_of(node).glob("pg_wal/archive_status/*.ready") if "backup" not in path.name
    )


def block_archiving(node):
    """Put a damaged segment in front of all others."""
    name, wal = segment_name(1, 0), data_of(node) / "pg_wal"
    (wal / name).write_bytes(b"damaged")
    (wal / "archive_status" / f"{name}.ready").touch()


def add_note(node, text, *, fills_segment=False):
    """Commit a row, and return a time after that."""
    with connect(node) as session:
        session.execute("CREATE TABLE IF NOT EXISTS notes (id serial, note text)")
        session.execute("INSERT INTO notes (note) VALUES (%s)", (text,))
        at = now(session)
        if fills_segment:
            session.execute(FILL.format("filler", 40_000) + "; DROP TABLE filler")
    return at


def notes(node, database="first"):
    with connect(node, database) as session:
        return [note for (note,) in session.execute("SELECT note FROM notes ORDER BY id")]


def notes_at(node, at, name):
    done = restore(node, "first", at, name)
    assert done.status == 0, done.err
    return notes(node, name)


def window(node):
    return node.client.get(PATH)["archive"]["restorable"]


def test_a_failover_leaves_no_gap_even_on_a_copy_made_after_archiving_stopped(folder):
    with postgres_cluster(folder, 1) as mesh:
        (old,) = mesh.nodes
        block_archiving(old)
        before_copies = add_note(old, "alone", fills_segment=True)
        wait_until("status reports it", lambda: "not a valid WAL file" in str(old.status()["warnings"]), COPIES_S, 0.5)
        mesh.add(), mesh.add()
        mesh.settle()
        _, standby, spare = wait_for_copies(mesh, 3)
        replicated = add_note(old, "replicated", fills_segment=True)
        last_words = add_note(old, "in the open segment")
        backlog = waiting(old)[1:]
        wait_until("the spare has caught up", lambda: backlog[-1] in waiting(spare))
        # The last segment of a copy from the primary gets its mark only before a deletion or after a promotion.
        assert set(backlog) <= {path.name for path in spare.home.glob("postgres/*/work/data/pg_wal/*")}
        assert len(backlog) >= 4

        old.destroy()
        assert wait_until("a failover", lambda: standby.client.get(PATH)["members"][0]["node"] != old.name, COPIES_S)
        promoted = add_note(spare, "promoted")
        wait_until("it is confirmed", lambda: (now := standby.client.get(PATH))["in_sync"] and now["writable"])
        assert standby.run("db", "postgres", "switchover").status == 0
        add_note(spare, "switched over")

        expected = ["alone", "replicated", "in the open segment", "promoted", "switched over"]
        for count, at in enumerate((before_copies, replicated, last_words, promoted, "now"), 1):
            assert notes_at(spare, at, f"copy{count}") == expected[:count]
        assert len(window(spare)) == 1
        wait_until("every member has released its WAL", lambda: not waiting(standby) and not waiting(spare))


def test_the_server_returns_from_the_archive_alone(folder):
    with postgres_cluster(folder, 1) as mesh:
        (node,) = mesh.nodes
        early = add_note(node, "early")
        with connect(node) as session:
            session.execute("SELECT pg_sleep(1)")  # the end of the window is rounded down to a second
        assert node.run("db", "postgres", "create", "dropped").status == 0
        add_note(node, "archived", fills_segment=True)
        wait_until("the WAL is archived", lambda: not waiting(node))
        block_archiving(node)
        assert node.run("db", "postgres", "create", "late", "--extension", "vector").status == 0
        assert node.run("db", "postgres", "drop", "dropped", "--yes").status == 0
        lost = add_note(node, "lost")
        node.destroy()
        shutil.rmtree(data_of(node))

        assert node.up().status == 0
        wait_until("it is broken", lambda: node.client.get(PATH)["members"][0]["state"] == "broken")
        done = node.run("db", "postgres", "recover", "--accept-loss")
        assert done.status == 0, done.err
        assert notes(node) == ["early", "archived"]
        wait_until("a lost database is replaced", lambda: "postgres.database-lost" in node.run("events").out)
        with connect(node, "late") as session:
            assert session.execute("SELECT vector_dims('[1,2]'::vector)").fetchall() == [(2,)]
            assert session.execute("SELECT FROM pg_database WHERE datname = 'dropped'").fetchall() == []

        wait_until("the new generation has a base backup", lambda: len(window(node)) == 2, COPIES_S, 0.5)
        assert notes_at(node, add_note(node, "recovered"), "after") == ["early", "archived", "recovered"]
        assert notes_at(node, early, "before") == ["early"]
        assert notes_at(node, window(node)[0]["end"], "at_the_end")[0] == "early"
        assert " and from " in restore(node, "first", lost, "in_the_gap").err


def test_the_archive_has_the_current_segment_of_a_new_timeline(folder):
    with postgres_cluster(folder, 3) as mesh:
        old, *_ = wait_for_copies(mesh, 3)
        wait_until("a base backup exists", lambda: window(old), COPIES_S, 0.5)
        add_note(old, "in an unfinished segment")
        with connect(old) as session:
            (at,) = session.execute("SELECT clock_timestamp()").fetchone()
            session.execute("SELECT pg_sleep(1)")
        old.destroy()
        others = [node for node in mesh.nodes if node is not old]

        def is_archived():
            return datetime.fromisoformat(others[0].client.get(PATH)["archive"]["archived_until"]) > at

        wait_until("the new primary has archived its first part", is_archived, COPIES_S, 0.5)
        for node in others:
            node.destroy()
        for node in mesh.nodes:
            shutil.rmtree(data_of(node))
        with ThreadPoolExecutor() as pool:
            assert [done.status for done in pool.map(lambda node: node.up(), mesh.nodes)] == [0, 0, 0]
        wait_until("it recovers", lambda: not old.run("db", "postgres", "recover", "--accept-loss").status, COPIES_S, 1)
        assert notes(old) == ["in an unfinished segment"]


def test_a_copy_that_goes_back_in_time_begins_a_new_archive(folder):
    with postgres_cluster(folder, 1) as mesh:
        (node,) = mesh.nodes
        add_note(node, "shared")
        node.destroy()
        data = data_of(node)
        shutil.copytree(data, folder / "snapshot")
        assert node.up().status == 0
        abandoned = add_note(node, "abandoned", fills_segment=True)
        wait_until("the WAL is archived", lambda: not waiting(node))
        node.destroy()
        shutil.rmtree(data.parent)
        data.parent.mkdir()
        (folder / "snapshot").rename(data)

        assert node.up().status == 0
        add_note(node, "continued", fills_segment=True)
        wait_until("a second archive begins", lambda: len(window(node)) == 2, COPIES_S, 0.5)
        assert notes_at(node, "now", "present") == ["shared", "continued"]
        assert notes_at(node, abandoned, "former") == ["shared", "abandoned"]


def test_a_database_can_be_restored_from_its_creation_to_its_drop(folder):
    with postgres_cluster(folder, 1) as mesh:
        (node,) = mesh.nodes
        with connect(node) as session:
            created = now(session)
        assert node.run("db", "postgres", "create", "younger").status == 0
        last = add_note(node, "last")
        assert node.run("db", "postgres", "drop", "first", "--yes").status == 0

        assert notes_at(node, last, "revived") == ["last"]
        assert restore(node, "first", created, "empty").status == 0
        for database, at in (("younger", created), ("first", "now")):
            assert "did not exist at" in restore(node, database, at, "never").err
        assert (names(node), leftovers(node)) == (["empty", "revived", "younger"], [])


def scratch_processes(node):
    lines = []
    for pid in descendants(node.pid):
        with suppress(OSError):  # it has just exited
            lines.append(Path(f"/proc/{pid}/cmdline").read_bytes())
    return [line for line in lines if b"/jobs/" in line or b"pg_dump" in line]


@pytest.mark.parametrize("victim", ["client", "daemon"])
def test_an_interrupted_restore_leaves_nothing(folder, victim):
    with postgres_cluster(folder, 1) as mesh:
        (node,) = mesh.nodes
        with connect(node) as session:
            session.execute(FILL.format("large", 300_000))
        command = node.begin("db", "postgres", "restore", "first", "--at", "now", "--as", "half")
        wait_until("the copy has begun", lambda: "half" in names(node), COPIES_S)
        with pytest.raises(FreecloudError, match="already restoring half"):
            another_restore(node)
        if victim == "client":
            command.send_signal(signal.SIGINT)
        else:
            node.kill_daemon()
            assert node.up().status == 0
        command.communicate()
        assert command.returncode != 0
        wait_until("nothing is left", lambda: not (leftovers(node) or scratch_processes(node)), COPIES_S)
        assert names(node) == ["first"]
        assert restore(node, "first", "now", "half").status == 0
        with connect(node, "half") as session:
            assert session.execute("SELECT count(*) FROM large").fetchall() == [(300_000,)]


def another_restore(node):
    return list(node.client.lines("POST", f"{PATH}/restore", body={"database": "first", "at": "now", "name": "other"}))
