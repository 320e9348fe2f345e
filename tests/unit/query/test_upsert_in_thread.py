"""An upsert on the leader is computed in a thread, and other transactions commit before it has its locks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from query.execution.writing.row_evaluator import Outcome, RowEvaluator
from query.session.session import SqlSession
from tests.unit.query.clients import refusal, say
from tests.unit.query.test_mesh_locks import ADD, READ, UPSERT, do, three, waiting

Step = Callable[[], Awaitable[None]]

COUNT = "SELECT n FROM t WHERE id = 9"
REMOVE = "DELETE FROM t WHERE id = 9"


def overtake(session: SqlSession, monkeypatch: pytest.MonkeyPatch, *steps: Step) -> list[Step]:
    """Each time that it has computed a change, in a thread, one of the steps comes first. Returns those left."""
    runner, left = session.state.tools.runner, list(steps)
    run = runner.run

    async def aside(job: Callable[[], object], **how: Any) -> object:
        if "again" not in how or not left:
            return await run(job, **how)
        found = await run(job, again=how["again"], is_long=True)
        await left.pop(0)()
        return found

    monkeypatch.setattr(runner, "run", aside)
    monkeypatch.setattr(type(session), "done_now", lambda *_: None)
    return left


@pytest.mark.parametrize("node", [0, 1])
@pytest.mark.parametrize(("text", "then"), [(UPSERT, 2), ("INSERT INTO t VALUES (9, 5) ON CONFLICT DO NOTHING", 1)])
async def test_it_finds_the_row_that_has_come(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, node: int, text: str, then: int
) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(node)
    overtake(one, monkeypatch, partial(do, other, UPSERT))
    await do(one, "BEGIN", text, "COMMIT")
    assert await say(one, COUNT) == [(then,)]


async def test_the_row_may_come_and_go_and_come_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(0)
    await do(other, "SET lock_timeout = 1")
    overtake(one, monkeypatch, *(partial(do, other, text) for text in (UPSERT, REMOVE, UPSERT)))
    await do(one, "BEGIN", UPSERT, "COMMIT")
    assert await say(one, COUNT) == [(2,)]


async def test_it_waits_for_the_row_without_the_key_and_with_all_that_it_had_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = await three(tmp_path)
    one, other, third = [await nodes.at(0) for _ in range(3)]

    async def insert_and_lock() -> None:
        for text in (UPSERT, "BEGIN", ADD + "9"):
            await say(other, text)

    await do(one, "BEGIN", ADD + "1", "INSERT INTO t VALUES (4, 0)")
    await do(third, "SET lock_timeout = 1")
    overtake(one, monkeypatch, insert_and_lock)
    async with waiting(one, UPSERT):
        assert [await refusal(third, text) for text in (READ, "INSERT INTO t VALUES (4, 0)")] == ["55P03"] * 2
        await do(other, UPSERT, "COMMIT")
    await do(one, "COMMIT")
    assert await say(one, COUNT) == [(4,)]


async def test_it_is_not_computed_anew_for_another_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(0)
    left = overtake(one, monkeypatch, partial(do, other, "INSERT INTO t VALUES (4, 0)"), partial(do, other))
    await do(one, "BEGIN", "SAVEPOINT s", UPSERT)
    assert len(left) == 1
    async with waiting(other, UPSERT):
        await do(one, "ROLLBACK TO s")


async def test_the_same_key_may_come_twice_just_when_it_was_looked_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = await three(tmp_path)
    one, other = await nodes.at(0), await nodes.at(0)
    find, left = RowEvaluator.find, [UPSERT, UPSERT]

    def overtaken(changing: RowEvaluator, *given: Any) -> Outcome:
        if not left or changing._connection is not one.state.tools.connection:
            return find(changing, *given)
        trio.from_thread.run(say, other, REMOVE)
        found = find(changing, *given)
        trio.from_thread.run(say, other, left.pop())
        return found

    monkeypatch.setattr(RowEvaluator, "find", overtaken)
    overtake(one, monkeypatch, partial(do, other))
    await do(one, "BEGIN", UPSERT, "COMMIT")
    assert await say(one, COUNT) == [(2,)]
