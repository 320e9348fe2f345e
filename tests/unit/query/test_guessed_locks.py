"""A follower guesses a statement's locks from its stale copy. A wrong guess changes no result and blocks nobody."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

from mesh.errors import NoQuorumError
from query.channel.messages import Passed
from query.errors import SqlError
from query.locking.messages import LOCKS, Ask, Basis, Granted, Want
from tests.unit.query.clients import ask, refusal, say
from tests.unit.query.test_mesh_locks import ADD, READ, UPSERT, do, three, waiting

pytestmark = pytest.mark.deadline(60)

BOTH_PATHS = pytest.mark.parametrize("tail", ["", " RETURNING 1"], ids=["fast path", "general path"])


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """A busy machine must not cut a trial run short."""
    monkeypatch.setattr("query.execution.runner.ON_THE_LOOP_S", 10.0)


@pytest.fixture
def start(tmp_path):
    async def start(*schema):
        nodes = await three(tmp_path)
        leader, follower = await nodes.at(0), await nodes.at(1)
        await do(leader, *schema)
        await do(follower, "SELECT 1 FROM t")
        nodes.said.clear()
        return nodes, leader, follower

    return start


async def run(session, text):
    return await ask(session, await session.prepare(text, ()))


def sent(nodes, kind):
    messages = (LOCKS.decode(each.payload) for each in nodes.said if isinstance(each, Passed))
    return [each for each in messages if isinstance(each, kind)]


@asynccontextmanager
async def guessing(nodes, session, text):
    """Run a statement whose guess is answered when the block begins, and whose barrier passes only after the block."""
    replica, may_pass, rows = nodes.log.replicas[1], trio.Event(), []
    barrier = replica.read_barrier

    async def late_barrier(*, deadline):
        await may_pass.wait()
        await barrier(deadline=deadline)

    async def execute():
        try:
            rows.extend(await ask(session, prepared))
        except SqlError as error:
            rows.append(error.sqlstate)

    prepared = await session.prepare(text, ())
    replica.read_barrier, nodes.log.replicas[0].may_lease = late_barrier, False
    session.state.tools.locks.keeper.leased_at = float("-inf")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(execute)
        await trio.testing.wait_all_tasks_blocked()
        replica.read_barrier, nodes.log.replicas[0].may_lease = barrier, True
        assert sent(nodes, Ask)[-1].basis is not None
        yield rows
        may_pass.set()


@pytest.mark.parametrize(
    ("change", "text"),
    [
        (ADD + "1", "UPDATE t SET n = 0 WHERE n = 10"),
        (ADD + "1", "UPDATE t SET n = 0 WHERE n = 10 RETURNING 1"),
        (ADD + "1", "SELECT 1 FROM t WHERE n = 10 FOR UPDATE"),
        ("INSERT INTO t VALUES (0, 0)", "SELECT 1 FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED"),
        ("DELETE FROM u", "UPDATE t SET n = 0 WHERE id IN (SELECT id FROM u)"),
        ("CREATE OR REPLACE VIEW v AS SELECT * FROM t WHERE id = 2", "SELECT 1 FROM v FOR UPDATE"),
    ],
)
async def test_a_stale_guess_never_holds_a_row(start, change, text):
    nodes, leader, follower = await start(
        "CREATE TABLE u AS SELECT 1 AS id", "CREATE VIEW v AS SELECT * FROM t WHERE id = 1"
    )
    await do(follower, "BEGIN")
    await do(leader, change)
    async with guessing(nodes, follower, text):
        assert await refusal(leader, READ + " NOWAIT") == ""
    assert await say(leader, READ + " NOWAIT") != [(0,)]


@BOTH_PATHS
async def test_a_statement_also_changes_and_locks_the_rows_that_its_guess_missed(start, tail):
    _, leader, follower = await start()
    await do(leader, "UPDATE t SET n = 10 WHERE id = 3")
    await do(follower, "BEGIN")
    await run(follower, "UPDATE t SET n = n + 1 WHERE n = 10" + tail)
    assert await say(leader, "SELECT id FROM t FOR UPDATE SKIP LOCKED") == [(2,)]
    await do(follower, "COMMIT")
    assert await say(leader, "SELECT n FROM t ORDER BY id") == [(11,), (20,), (11,)]


@pytest.mark.parametrize("text", [UPSERT, "INSERT INTO t VALUES (9, 1)"])
async def test_a_statement_does_not_wait_with_a_guessed_key(start, text):
    _, leader, follower = await start()
    await do(follower, "BEGIN")
    await do(leader, "INSERT INTO t VALUES (9, 0)", "BEGIN", "UPDATE t SET id = 8 WHERE id = 9")
    async with waiting(follower, text, () if text == UPSERT else "23505"):
        await do(leader, "UPDATE t SET id = 9 WHERE id = 8", "COMMIT")


@BOTH_PATHS
async def test_a_refused_guess_keeps_the_locks_of_earlier_statements(start, tail):
    _, leader, follower = await start()
    await do(follower, "BEGIN", ADD + "1", "SAVEPOINT s")
    await do(leader, ADD + "2")
    await run(follower, ADD + "2" + tail)
    assert await say(leader, "SELECT id FROM t FOR UPDATE SKIP LOCKED") == [(3,)]
    await do(follower, "ROLLBACK TO s")
    assert await say(leader, "SELECT id FROM t ORDER BY id FOR UPDATE SKIP LOCKED") == [(2,), (3,)]


@BOTH_PATHS
async def test_a_cancelled_statement_releases_its_guess(start, tail):
    nodes, leader, follower = await start()
    await do(follower, "BEGIN", ADD + "2", "SAVEPOINT s")
    async with guessing(nodes, follower, ADD + "1" + tail) as outcome:
        assert await refusal(leader, READ + " NOWAIT") == "55P03"
        follower.cancel()
        await trio.testing.wait_all_tasks_blocked()
    assert outcome == ["57014"]
    assert await say(leader, "SELECT id FROM t ORDER BY id FOR UPDATE SKIP LOCKED") == [(1,), (3,)]


@BOTH_PATHS
@pytest.mark.parametrize("new_leader", [1, 2])
async def test_a_statement_runs_once_if_the_leader_changes_after_its_guess(start, tail, new_leader):
    nodes, other, follower = await start()
    async with guessing(nodes, follower, ADD + "1" + tail):
        nodes.elect(new_leader)
        await do(other, ADD + ("2" if new_leader == 1 else "1"))  # a new leader keeps its own sessions' locks
    assert await say(other, "SELECT sum(n) FROM t") == [(62,)]


@BOTH_PATHS
async def test_without_a_lease_a_granted_guess_does_not_replace_the_barrier(start, tail):
    nodes, _, follower = await start()
    await do(follower, "BEGIN")
    await run(follower, ADD + "1" + tail)
    nodes.log.replicas[0].may_lease, nodes.log.fault = False, 1
    with pytest.raises(NoQuorumError):
        await run(follower, ADD + "2" + tail)


async def test_at_the_quorum_level_a_lease_does_not_replace_the_barrier(start):
    nodes, _, follower = await start()
    await do(follower, "SET freecloud.read_level = quorum", "BEGIN", ADD + "1")
    nodes.log.fault = 1
    with pytest.raises(NoQuorumError):
        await run(follower, ADD + "2")


async def test_a_trial_wastes_no_sequence_value_and_other_sessions_stay_in_order(start):
    nodes, _, follower = await start("CREATE TABLE s (id serial PRIMARY KEY, before bigint)")
    other, insert = await nodes.at(1), "INSERT INTO s (before) VALUES (NULL) RETURNING id"
    assert await say(follower, insert) == [(1,)]
    await do(follower, "BEGIN")
    async with guessing(nodes, follower, insert) as rows:
        assert await say(other, insert) == [(3,)]
    assert rows == [(2,)]
    assert await say(other, insert) == [(4,)]
    text = "INSERT INTO s (before, id) VALUES (currval('s_id_seq'), 99) RETURNING before, nextval('s_id_seq')"
    assert await say(follower, text) == [(2, 5)]


async def test_a_guess_gives_up_a_predicted_value_that_another_session_has_reserved(start):
    nodes, leader, follower = await start("CREATE TABLE s (id serial PRIMARY KEY)")
    insert = "INSERT INTO s DEFAULT VALUES RETURNING id"
    await do(leader, "BEGIN ISOLATION LEVEL REPEATABLE READ")
    async with trio.open_nursery() as nursery, guessing(nodes, follower, insert) as rows:
        nursery.start_soon(say, leader, insert)
        while not leader.state.tools.runner.waits_for:
            await trio.testing.wait_all_tasks_blocked()
    assert rows == [(2,)]
    await do(leader, "COMMIT")
    assert await say(follower, "SELECT id FROM s ORDER BY id") == [(1,), (2,)]


async def test_a_value_from_a_trial_is_not_used_after_setval(start):
    _, leader, follower = await start("CREATE TABLE s (id serial PRIMARY KEY)")
    insert = "INSERT INTO s DEFAULT VALUES RETURNING id"
    await do(follower, insert)
    await do(leader, "SELECT setval('s_id_seq', 500)")
    assert await say(follower, insert) == [(501,)]


async def test_an_error_on_the_stale_copy_is_not_reported(start):
    _, leader, follower = await start()
    await do(leader, "DELETE FROM t WHERE id = 1")
    assert await say(follower, "INSERT INTO t VALUES (1, 5) RETURNING n") == [(5,)]


async def test_a_snapshot_begins_after_the_barrier(start):
    _, leader, follower = await start()
    await do(follower, "BEGIN ISOLATION LEVEL REPEATABLE READ")
    await do(leader, ADD + "2")
    await do(follower, ADD + "1")
    assert await say(follower, "SELECT n FROM t ORDER BY id") == [(11,), (21,), (30,)]


@pytest.mark.parametrize(
    "value", ["random()", "pg_try_advisory_lock(1)::int", "set_config('a.b', '1', false)::int", "nextval('q')", "f()"]
)
async def test_a_statement_with_side_effects_gets_no_trial(start, value):
    function = "CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'"
    nodes, _, follower = await start("CREATE SEQUENCE q", function)
    await do(follower, "SELECT nextval('q')", f"UPDATE t SET n = {value} WHERE id = 1")
    assert {each.basis for each in sent(nodes, Ask)} == {None}


async def test_a_guess_for_an_unknown_table_is_refused(start):
    nodes, *_ = await start()
    guess = Ask(
        900, 900, 0, 0, (Want(77, strength=3, numbers=(1,)),), False, False, Basis(nodes.log.replicas[0].index - 1, ())
    )
    nodes.ends[0].take(Passed(1, LOCKS.encode(guess)))
    assert [each.count for each in sent(nodes, Granted)] == [0]
