"""The managed server with a part-time laptop: it leaves the laptop, and comes back there from its archive."""

import time
from contextlib import suppress
from datetime import datetime

import psycopg
import pytest

from bench.meshes import scratch
from daemon.config.home import Home
from tests.acceptance.test_part_time import ok, suspended
from tests.acceptance.test_part_time_files import wait_mirrored
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.managed_postgres import PATH, connect, postgres_cluster, wait_for_copies
from tests.e2e.postgres_clients import Writers, frozen, postmaster_of
from tests.tools.postgres_mirror import mirror_environment

pytestmark = [pytest.mark.nightly, pytest.mark.default_timing, pytest.mark.deadline(900)]


@pytest.mark.parametrize("count", [2, 3])
def test_the_primary_leaves_a_node_that_becomes_part_time_without_losing_a_commit(count):
    with scratch() as folder, postgres_cluster(folder, count) as mesh:
        laptop, server, *_ = wait_for_copies(mesh, count)
        writers = Writers(count)
        try:
            writers.add(server)
            wait_until("commits", lambda: all(writers.committing([server], 0)))
            role = ok(server, "nodes", "set", laptop.name, "--part-time", "--json").json
            assert any(("single copy" if count == 2 else "cannot fail over") in text for text in role["warnings"])
            with suspended(laptop):
                since = time.monotonic()
                wait_until("commits without the laptop", lambda: all(writers.committing([server], since)))
                status = server.client.get(PATH)
                assert laptop.name not in [each["node"] for each in status["members"]]
                assert len(status["members"]) == count - 1 and not status["warnings"]
                assert not writers.lost(server)
        finally:
            writers.close()
        wait_until("the laptop runs no PostgreSQL", lambda: not postmaster_of(laptop))


def is_archived(server, segment):
    return any(Home(server.home).postgres.glob(f"*/work/data/pg_wal/archive_status/{segment}.done"))


def archived_until(server, session):
    session.execute("SELECT pg_logical_emit_message(true, '', '')")  # an idle server archives nothing more
    return datetime.fromisoformat(server.client.get(PATH)["archive"]["archived_until"])


def chunks_on(node):
    """Return a node's chunk files, without those that are still being written."""
    return {path for path in (node.home / "chunks").glob("*/**/*") if path.is_file() and path.suffix != ".new"}


def rows_on(node):
    with suppress(psycopg.OperationalError), connect(node, connect_timeout=5) as session:
        return [row for (row,) in session.execute("SELECT id FROM notes ORDER BY id")]


def test_after_a_recovery_on_the_laptop_the_server_continues_from_its_archive():
    with scratch() as folder, cluster(folder) as mesh:
        mesh.environment |= mirror_environment()
        server, laptop = mesh.add(), mesh.add("--part-time")
        mesh.settle()
        ok(laptop, "db", "postgres", "create", "first")
        assert wait_for_copies(mesh, 1) == [server] and not postmaster_of(laptop)
        assert "`freecloud recover` on n2" in laptop.client.get(PATH)["guarantee"]
        wait_until("a base backup exists", lambda: server.client.get(PATH)["archive"]["base_backup_at"])
        with connect(laptop) as session:
            session.execute("CREATE TABLE notes AS SELECT 1 AS id")
            segment, at = session.execute("SELECT pg_walfile_name(pg_current_wal_lsn()), now()").fetchone()
            wait_until("the commit is archived", lambda: archived_until(server, session) > at, limit_s=120, poll_s=1)
        assert not is_archived(server, segment), "the segment did not have to end"
        wait_mirrored(server)
        mesh.wait_applied()
        copied = chunks_on(laptop)
        with connect(server) as session:
            session.execute("INSERT INTO notes VALUES (2)")
            (segment,) = session.execute("SELECT pg_walfile_name(pg_current_wal_lsn())").fetchone()
            session.execute("CREATE TABLE filler AS SELECT md5(n::text) FROM generate_series(1, 150000) AS n")
        wait_until("the full segment is archived", lambda: is_archived(server, segment))
        wait_mirrored(server)
        mesh.wait_applied()
        server.destroy()
        laptop.destroy()
        late = chunks_on(laptop) - copied
        assert late
        for chunk in late:  # as if the lid had closed after the index entry arrived, and before its chunks did
            chunk.unlink()
        assert laptop.up().status == 0

        wait_until("no quorum", lambda: not laptop.status()["quorum"]["has_quorum"])
        done = ok(laptop, "recover", "--yes", laptop.status()["mesh"]["id"])
        assert "PostgreSQL would continue from the part of its archive" in done.err
        assert "PostgreSQL is being rebuilt on n2 from its archive, with the commits up to about 20" in done.out
        assert wait_until("it is back", lambda: rows_on(laptop), limit_s=180) == [1]
        with connect(laptop) as session:
            session.execute("INSERT INTO notes VALUES (3)")

        assert server.up().status == 0
        assert wait_until("the old node answers", lambda: rows_on(server), limit_s=180) == [1, 3]
        assert wait_for_copies(mesh, 2) == [laptop, server]
        assert [each["node"] for each in laptop.client.get(PATH)["kept_copies"]] == ["n1"]
        ok(laptop, "nodes", "set", "n2", "--part-time")
        assert wait_for_copies(mesh, 1) == [server] and rows_on(server) == [1, 3]


def test_a_primary_that_was_only_suspended_during_the_recovery_stops_when_it_is_back_in_contact():
    with scratch() as folder, postgres_cluster(folder, 1) as mesh:
        server, laptop = mesh.nodes[0], mesh.add("--part-time")
        mesh.settle()
        with connect(server) as session:
            session.execute("CREATE TABLE notes AS SELECT 1 AS id")
            (segment,) = session.execute("SELECT pg_walfile_name(pg_current_wal_lsn())").fetchone()
            session.execute("CREATE TABLE filler AS SELECT md5(n::text) FROM generate_series(1, 150000) AS n")
            wait_until("the full segment is archived", lambda: is_archived(server, segment))
            wait_mirrored(server)
            mesh.wait_applied()
            (old_primary,) = postmaster_of(server)
            with suspended(server), frozen(server):
                wait_until("no quorum", lambda: not laptop.status()["quorum"]["has_quorum"])
                assert "being rebuilt" in ok(laptop, "recover", "--yes", laptop.status()["mesh"]["id"]).out
                assert wait_until("it is back", lambda: rows_on(laptop), limit_s=180) == [1]
            wait_until("the old primary stops", lambda: old_primary not in postmaster_of(server))
            with pytest.raises(psycopg.OperationalError):
                session.execute("INSERT INTO notes VALUES (2)")
        wait_until("the old node answers", lambda: rows_on(server), limit_s=180)
        with connect(server) as session:
            session.execute("INSERT INTO notes VALUES (3)")
        assert rows_on(laptop) == [1, 3]
