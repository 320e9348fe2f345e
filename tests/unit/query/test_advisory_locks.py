"""Advisory locks exclude sessions of different nodes, and a session that has lost its locks cannot commit."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest
import trio

from query.channel.messages import Closed
from query.errors import SqlError
from query.session.session import SqlSession
from query.store.entries import SQL
from query.store.lock_leases import SetLeases
from tests.unit.query.clients import ask, refusal, say, sessions_at
from tests.unit.query.test_mesh_locks import ADD, do, places, three, waiting  # noqa: F401

LOCK, TRY = "SELECT pg_advisory_lock(1)", "SELECT pg_try_advisory_lock(1)"
COUNT = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'"
DONE = [("",)]


def endings(session: SqlSession) -> list[SqlError | None]:
    """Collect the reasons for which the session's client would be disconnected."""
    reasons: list[SqlError | None] = []
    session.end_by(reasons.append)
    return reasons


async def test_a_waiter_gets_the_lock_and_sees_the_holders_rows(tmp_path: Path, places: Sequence[int]) -> None:  # noqa: F811
    nodes = await three(tmp_path)
    first, second = [await nodes.at(place) for place in places]
    await do(first, LOCK, ADD + "1")
    assert await say(second, TRY) == [(0,)]
    async with waiting(second, "SELECT pg_advisory_lock(1), n FROM t WHERE id = 1", [("", 12)]):
        listed = "SELECT granted, pid = pg_backend_pid() FROM pg_locks WHERE locktype = 'advisory' ORDER BY 1"
        while len(rows := await say(first, listed)) < 2:
            await trio.lowlevel.checkpoint()
        assert rows == [(0, 0), (1, 1)]
        await do(first, ADD + "1")
        await first.close()
    assert await say(second, "SELECT pg_advisory_unlock(1), pg_advisory_unlock(1)") == [(1, 0)]
    await do(second)
    assert not nodes.ends[0].keeps_any


@pytest.mark.parametrize(
    ("held", "wanted"), [(ADD + "1", ADD + "1"), ("SELECT pg_advisory_lock(2)",) * 2, ("LOCK TABLE t", ADD + "2")]
)
async def test_a_cycle_is_a_deadlock(tmp_path: Path, places: Sequence[int], held: str, wanted: str) -> None:  # noqa: F811
    nodes = await three(tmp_path)
    first, second = [await nodes.at(place) for place in places]
    await do(first, LOCK, "BEGIN")
    await do(second, "BEGIN", held)
    async with waiting(second, LOCK, DONE):
        assert await refusal(first, wanted) == "40P01"
        await do(first, "ROLLBACK", "SELECT pg_advisory_unlock_all()")
    await do(first, "SELECT pg_advisory_lock(3)")
    async with waiting(first, wanted, DONE if "advisory" in wanted else ()):
        assert await refusal(second, "SELECT pg_advisory_lock_shared(3)") == "40P01"
        await do(second, "ROLLBACK", "DISCARD ALL")


async def test_each_worker_locks_only_the_job_that_it_claims(tmp_path: Path) -> None:
    workers = await sessions_at(tmp_path, 2)
    fill = "INSERT INTO jobs SELECT n, 'ready' FROM generate_series(1, 1000) n"
    await do(workers[0], "CREATE TABLE jobs (id int PRIMARY KEY, state text)", fill, "ANALYZE jobs")
    claim = "SELECT id FROM jobs WHERE state = 'ready' AND pg_try_advisory_lock(id) ORDER BY id LIMIT 1"
    for number, worker in enumerate(workers, 1):
        assert await say(worker, claim) == await say(worker, COUNT) == [(number,)]


async def test_two_sessions_that_upgrade_a_shared_lock_deadlock(tmp_path: Path) -> None:
    first, second = await sessions_at(tmp_path, 2)
    for session in (first, second):
        await do(session, "SELECT pg_advisory_lock_shared(1)")
    async with waiting(first, LOCK, DONE):
        assert await refusal(second, LOCK) == "40P01"
        await do(second, "SELECT pg_advisory_unlock_shared(1)")


@pytest.mark.parametrize(("setting", "sqlstate"), [("lock_timeout", "55P03"), ("statement_timeout", "57014")])
async def test_a_wait_that_times_out_leaves_no_request(tmp_path: Path, setting: str, sqlstate: str) -> None:
    nodes = await three(tmp_path)
    first, second = await nodes.at(1), await nodes.at(2)
    await do(first, LOCK)
    await do(second, f"SET {setting} = 20")
    assert await refusal(second, LOCK) == sqlstate
    await do(first, "DISCARD ALL")
    assert await say(first, COUNT) == [(0,)]


@pytest.mark.parametrize("place", [0, 1, 2])
async def test_a_new_leader_ends_the_holder_and_serves_the_waiter(tmp_path: Path, place: int) -> None:
    nodes = await three(tmp_path)
    holder, waiter = await nodes.at(place), await nodes.at(2)
    ended, waiter_ended = endings(holder), endings(waiter)
    await do(holder, LOCK, "BEGIN", "INSERT INTO t VALUES (4, 40)")
    async with waiting(waiter, LOCK, DONE):
        nodes.elect(1)
    assert [why and why.sqlstate for why in ended] == ["57P01"]
    assert not waiter_ended
    assert await refusal(holder, "COMMIT") == "57P01"
    assert await say(waiter, "SELECT count(*) FROM t") == [(3,)]


@pytest.mark.parametrize("statement", ["INSERT INTO t VALUES (4, 40)", "CREATE TABLE u (id int)"])
async def test_a_commit_that_is_under_way_is_refused_once_another_session_has_the_lock(
    tmp_path: Path, statement: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = await three(tmp_path)
    holder, other, bystander = await nodes.at(1), await nodes.at(2), await nodes.at(0)
    await do(bystander, "SELECT pg_advisory_lock(2)")
    await do(holder, LOCK, "BEGIN", statement)
    access = holder.state.shared.access
    propose = access.propose

    async def overtaken(entry: bytes, **how: object) -> str:
        nodes.ends[0].take(Closed(1))  # only the leader has noticed
        assert await say(other, TRY) == [(1,)]
        return await propose(entry, **how)

    monkeypatch.setattr(access, "propose", overtaken)
    monkeypatch.setattr("query.execution.commit.proposal.TRIES_MAX", 1)
    with pytest.raises(SqlError) as refused:
        await ask(holder, await holder.prepare("COMMIT", ()))
    assert (refused.value.sqlstate, refused.value.detail) == ("40001", "The session's advisory locks were lost.")
    await do(bystander, ADD + "1")
    assert await say(other, "SELECT count(*), to_regclass('u') FROM t") == [(3, None)]


async def test_a_late_entry_of_a_former_leader_restores_no_lease(tmp_path: Path) -> None:
    holder, other = await sessions_at(tmp_path, 2)
    ended = endings(holder)
    await do(holder, "CREATE TABLE t (id int)", LOCK)
    assert holder.state.advisory is not None
    for entry in (SetLeases((), (7,), 0), SetLeases((holder.state.advisory.lease,), (), 0)):
        await holder.state.shared.access.propose(SQL.encode(entry), deadline=trio.current_time() + 10)
    assert await refusal(holder, "INSERT INTO t VALUES (1)") == "57P01"
    assert ended
    await do(other, LOCK, "INSERT INTO t VALUES (2)")


async def test_a_node_without_a_lock_manager_grants_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = await three(tmp_path)
    session = await nodes.at(1)
    nodes.cut_off(1)
    with monkeypatch.context() as patch:
        patch.setattr("query.locking.advisory.session.REACH_S", 0.01)
        assert await refusal(session, TRY) == "57P03"
    nodes.link(1)
    assert await say(session, TRY) == [(1,)]


async def test_a_restart_releases_the_locks_of_rows_that_it_does_not_find_again(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    first, second = await nodes.at(1), await nodes.at(2)
    await do(first, "SELECT pg_advisory_lock(3)")
    async with waiting(second, "SELECT pg_advisory_lock(id), pg_advisory_xact_lock(-id) FROM t", [("", "")]):
        await do(first, "DELETE FROM t WHERE id <> 2", "SELECT pg_advisory_unlock(3)")
    assert await say(second, "SELECT objid FROM pg_locks WHERE locktype = 'advisory'") == [(2,)]
    assert await say(second, "SELECT pg_advisory_unlock(2), pg_advisory_unlock(2)") == [(1, 0)]


async def test_locks_belong_to_a_database(tmp_path: Path) -> None:
    (first,) = await sessions_at(tmp_path, 1)
    await do(first, "CREATE DATABASE other", LOCK)
    assert await say(await first.state.shared.begin("freecloud", "other", {}), TRY) == [(1,)]


@pytest.mark.parametrize("limit", ["session.SESSION_LOCKS_MAX", "manager.LOCKS_MAX"])
async def test_the_number_of_locks_is_bounded(tmp_path: Path, limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(f"query.locking.advisory.{limit}", 5)
    monkeypatch.setattr("query.locking.advisory.node.BATCH", 2)
    session = await (await three(tmp_path)).at(1)
    assert await refusal(session, "SELECT pg_advisory_lock(k) FROM generate_series(1, 6) k") == "53200"
    assert await say(session, COUNT) == [(5,)]
    await do(session, "SELECT pg_advisory_unlock(5)", "SELECT pg_advisory_lock(6)")


async def test_transaction_ids_grow_across_nodes_and_leaders(tmp_path: Path) -> None:
    nodes = await three(tmp_path)
    sessions, ids = [await nodes.at(place) for place in range(3)], []
    for leader in (1, 2):
        ids += [(await say(session, "SELECT txid_current()"))[0] for session in sessions]
        nodes.elect(leader)
    assert ids == sorted(set(ids))


async def test_pg_locks_shows_the_table_locks_of_other_nodes(tmp_path: Path, places: Sequence[int]) -> None:  # noqa: F811
    nodes = await three(tmp_path)
    first, second = [await nodes.at(place) for place in places]
    await do(first, "BEGIN", "LOCK TABLE t IN SHARE MODE")
    listed = "SELECT mode, granted, pid = pg_backend_pid() FROM pg_locks WHERE relation = 't'::regclass ORDER BY 1"
    assert await say(second, listed) == [("ShareLock", 1, 0)]
    async with waiting(second, ADD + "1"):
        assert await say(first, listed) == [("RowExclusiveLock", 0, 0), ("ShareLock", 1, 1)]
        await do(first, "COMMIT")


@pytest.mark.parametrize(
    ("text", "refused"),
    [
        ("SELECT txid_status(5)", "function txid_status"),
        ("SELECT pg_notify('a', 'b')", "function pg_notify"),
        ("SELECT * FROM pg_ls_dir('.')", "function pg_ls_dir"),
        ("SELECT pg_read_file('a', 0, 1)", "function pg_read_file"),
        ("INSERT INTO t VALUES (1) RETURNING xmax", 'the system column "xmax"'),
        ("INSERT INTO t VALUES (1) RETURNING xmax = 0, xmax = 1", 'the system column "xmax"'),
        ("UPDATE t SET id = 1 RETURNING xmax = 0", 'the system column "xmax"'),
        ("SET transaction_timeout = 5", "transaction_timeout = 5"),
        ("SET default_with_oids = true", "default_with_oids = on"),
    ],
)
async def test_a_refusal_uses_the_statements_words(tmp_path: Path, text: str, refused: str) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    await do(session, "CREATE TABLE t (id int)", "SET transaction_timeout = 0")
    with pytest.raises(SqlError) as raised:
        await say(session, text)
    assert (raised.value.sqlstate, raised.value.what) == ("0A000", f"{refused} is not supported")


@pytest.mark.parametrize(
    "text",
    [
        "DO $$ BEGIN PERFORM pg_advisory_lock(2); PERFORM pg_advisory_lock(1); END $$",
        "SELECT pg_advisory_lock(2), waits()",
        "SELECT pg_advisory_lock(2) IS NULL OR waits() > 0",
        "SELECT takes(2), pg_advisory_lock(1)",
        "INSERT INTO t VALUES (4, length(pg_advisory_lock(2)::text))",
    ],
)
async def test_procedural_code_takes_each_lock_once(tmp_path: Path, text: str) -> None:
    nodes = await three(tmp_path)
    first, second = await nodes.at(1), await nodes.at(2)
    await do(
        first,
        "CREATE FUNCTION takes(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_lock($1); RETURN 1;END'",
        "CREATE FUNCTION waits() RETURNS int LANGUAGE sql AS 'SELECT takes(1)'",
        "CREATE FUNCTION fires() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM waits(); RETURN NEW; END'",
        "CREATE TRIGGER fires BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fires()",
        LOCK,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(say, second, text)
        while await say(first, f"{COUNT} AND NOT granted") != [(1,)]:
            await trio.lowlevel.checkpoint()
        await do(first, "DISCARD ALL")
    unlocks = "SELECT pg_advisory_unlock(k) FROM unnest(ARRAY[1, 1, 2, 2]) k"
    assert await say(second, unlocks) == [(1,), (0,), (1,), (0,)]


async def test_a_caught_exception_releases_the_transaction_locks_of_its_block(tmp_path: Path) -> None:
    (session,) = await sessions_at(tmp_path, 1)
    inner = "BEGIN PERFORM pg_advisory_xact_lock(2); PERFORM 1 / 0; EXCEPTION WHEN division_by_zero THEN NULL; END"
    await do(session, "BEGIN", f"DO $$ BEGIN PERFORM pg_advisory_xact_lock(1); {inner}; END $$")
    assert await say(session, "SELECT objid FROM pg_locks WHERE locktype = 'advisory'") == [(1,)]
