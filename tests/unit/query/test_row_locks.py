"""Who locks rows has them until his transaction ends: others wait, or are refused where no keeper joins them."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest
import trio

from query.execution.concurrency.holders import Holder
from query.execution.concurrency.locks import RowLocks
from query.session.session import SqlSession
from tests.unit.query.clients import refusal, say, sessions_at

READ = "SELECT n FROM t WHERE id = 1 FOR UPDATE"


async def two(folder: Path, *nodes: int) -> tuple[SqlSession, SqlSession]:
    one, other = await sessions_at(folder, *nodes)
    await say(one, "CREATE TABLE t (id int PRIMARY KEY, n int)")
    await say(one, "INSERT INTO t VALUES (1, 10), (2, 20), (3, 30)")
    return one, other


async def test_whoever_wants_a_locked_row_waits_and_sees_what_has_become_of_it(tmp_path: Path) -> None:
    one, other = await two(tmp_path, 2)
    await say(one, "BEGIN")
    assert await say(one, READ) == [(10,)]
    async with trio.open_nursery() as nursery:

        async def wait() -> None:
            await say(other, "BEGIN")
            assert await say(other, READ) == [(11,)]
            await say(other, "COMMIT")

        nursery.start_soon(wait)
        await trio.testing.wait_all_tasks_blocked()
        await say(one, "UPDATE t SET n = 11 WHERE id = 1")
        await say(one, "COMMIT")


async def test_a_row_that_was_only_locked_is_certified_with_what_else_was_changed(tmp_path: Path) -> None:
    one, other = await two(tmp_path, 1, 1)
    for session in (one, other):
        await say(session, "BEGIN")
        assert await say(session, READ) == [(10,)]
    await say(one, "UPDATE t SET n = 0 WHERE id = 2")
    await say(other, "UPDATE t SET n = 0 WHERE id = 3")
    assert [await refusal(session, "COMMIT") for session in (one, other)] == ["", "40001"]
    assert await say(other, "SELECT n FROM t ORDER BY id") == [(10,), (0,), (30,)]


async def test_a_locked_row_that_another_node_has_changed_cannot_be_changed(tmp_path: Path) -> None:
    one, other = await two(tmp_path, 1, 1)
    await say(one, "BEGIN")
    assert await say(one, READ) == [(10,)]
    await say(other, "UPDATE t SET n = n + 5 WHERE id = 1")
    assert await refusal(one, "UPDATE t SET n = 11 WHERE id = 1") == "40001"
    await say(one, "ROLLBACK")
    assert await say(one, "SELECT n FROM t WHERE id = 1") == [(15,)]


async def test_rows_that_nobody_else_sees_are_locked_for_nobody(tmp_path: Path) -> None:
    one, other = await two(tmp_path, 1, 1)
    await say(one, "CREATE TEMP TABLE own (id int)")
    await say(one, "INSERT INTO own VALUES (1)")
    await say(one, "BEGIN")
    await say(one, "INSERT INTO t VALUES (4, 40)")
    assert await say(one, "SELECT own.id, t.id FROM own, t WHERE n = 40 FOR UPDATE") == [(1, 4)]
    assert await refusal(one, "COMMIT") == ""
    assert await say(other, "SELECT count(*) FROM t") == [(4,)]


async def test_nowait_and_skip_locked_do_not_wait(tmp_path: Path) -> None:
    one, other = await two(tmp_path, 2)
    await say(one, "BEGIN")
    await say(one, READ)
    assert await refusal(other, READ + " NOWAIT") == "55P03"
    assert await say(other, "SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED") == [(2,)]
    taken = "UPDATE t SET n = 0 WHERE id = (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id"
    assert await say(other, taken) == [(2,)]


@pytest.mark.parametrize(
    ("limit", "sqlstate"), [("lock_timeout", "55P03"), ("statement_timeout", "57014"), ("", "57014")]
)
async def test_a_wait_ends_when_its_time_is_up_or_when_it_is_cancelled(
    tmp_path: Path, limit: str, sqlstate: str
) -> None:
    one, other = await two(tmp_path, 2)
    await say(one, "BEGIN")
    await say(one, "UPDATE t SET n = 0")
    if limit:
        await say(other, f"SET {limit} = '50ms'")
    async with trio.open_nursery() as nursery:

        async def wait() -> None:
            assert await refusal(other, "DELETE FROM t") == sqlstate

        nursery.start_soon(wait)
        await trio.testing.wait_all_tasks_blocked()
        if not limit:
            other.cancel()
    await say(one, "COMMIT")
    assert await say(other, "SELECT sum(n) FROM t") == [(0,)]


async def test_a_deadlock_ends_with_40p01_at_once(tmp_path: Path) -> None:
    one, other = await two(tmp_path, 2)
    for session, row in ((one, 1), (other, 2)):
        await say(session, "BEGIN")
        await say(session, f"UPDATE t SET n = 0 WHERE id = {row}")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(say, one, "UPDATE t SET n = 1 WHERE id = 2")
        await trio.testing.wait_all_tasks_blocked()
        assert await refusal(other, "UPDATE t SET n = 1 WHERE id = 1") == "40P01"
        await say(other, "ROLLBACK")
    await say(one, "COMMIT")


async def test_who_waited_for_somebody_that_gave_up_goes_on_at_every_level(tmp_path: Path) -> None:
    one, other = await two(tmp_path, 2)
    await say(one, "BEGIN")
    await say(one, "UPDATE t SET n = 1 WHERE id = 1")
    async with trio.open_nursery() as nursery:

        async def wait() -> None:
            await say(other, "BEGIN ISOLATION LEVEL REPEATABLE READ")
            await say(other, "UPDATE t SET n = n + 1 WHERE id = 1")
            await say(other, "COMMIT")

        nursery.start_soon(wait)
        await trio.testing.wait_all_tasks_blocked()
        await say(one, "ROLLBACK")
    assert await say(one, "SELECT n FROM t WHERE id = 1") == [(11,)]


async def test_a_statement_alone_is_tried_again_where_its_level_refuses_what_it_waited_for(tmp_path: Path) -> None:
    one, other = await two(tmp_path, 2)
    await say(other, "SET default_transaction_isolation = 'repeatable read'")
    await say(one, "BEGIN")
    await say(one, "UPDATE t SET n = 1 WHERE id = 1")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(say, other, "UPDATE t SET n = n + 1 WHERE id = 1")
        await trio.testing.wait_all_tasks_blocked()
        await say(one, "COMMIT")
    assert await say(one, "SELECT n FROM t WHERE id = 1") == [(2,)]


async def test_a_row_that_changes_while_a_statement_is_computed_aside_is_changed_anew(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    one, other = await two(tmp_path, 2)
    await say(one, "BEGIN")

    async def instead_of_sleeping(seconds: float) -> None:
        monkeypatch.undo()
        await say(other, "UPDATE t SET n = 100 WHERE id = 1")

    monkeypatch.setattr(one.state.tools.runner, "_wait", instead_of_sleeping)
    await say(one, "UPDATE t SET n = n + 1 WHERE id = 1 AND pg_sleep(0.001) IS NOT NULL")
    await say(one, "COMMIT")
    assert await say(other, "SELECT n FROM t WHERE id = 1") == [(101,)]


async def test_who_was_refused_by_somebody_that_has_let_go_since_does_not_wait_for_him() -> None:
    """A statement that is computed in a thread hears of that when the loop may have been further for a while."""
    locks, one, other = RowLocks(), Holder(), Holder()
    for let_go in (partial(locks.release, one), partial(locks.release, one, kept=one.save())):
        assert locks.take(one, {1: {1}}) is None
        assert locks.take(other, {1: {1}}) is one
        let_go()
        await locks.wait(other, one)
    assert locks.take_table(one, 1, "exclusive") is None
    assert locks.take_table(other, 1, "exclusive") is one
    locks.release(one)
    await locks.wait(other, one)
