"""ON CONFLICT, while another node takes the same key."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import trio

from query.errors import SqlError
from query.execution.writing.constraints import ConstraintChecker
from query.session.sessions import Sessions
from tests.unit.query.clients import ask, say, sessions_at
from tests.unit.query.store.script import Script

TABLE = "CREATE TABLE t (i int PRIMARY KEY, n int)"
UPSERT = "INSERT INTO t VALUES ({}, 1) ON CONFLICT (i) DO UPDATE SET n = t.n + 1"


async def test_a_block_is_told_to_begin_again(tmp_path: Path) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    for text in (TABLE, "BEGIN", UPSERT.format(1)):
        await say(here, text)
    await say(there, UPSERT.format(1))
    with pytest.raises(SqlError, match="could not serialize"):
        await ask(here, await here.prepare("COMMIT", ()))


async def test_a_statement_by_itself_is_tried_again(tmp_path: Path) -> None:
    sessions = await sessions_at(tmp_path, 1, 1, 1)
    await say(sessions[0], TABLE)
    for key in range(10):
        async with trio.open_nursery() as nursery:
            for session in sessions:
                nursery.start_soon(say, session, UPSERT.format(key))
    assert await say(sessions[0], "SELECT n FROM t") == [(3,)] * 10


async def test_so_it_is_with_a_unique_index_on_an_expression(tmp_path: Path) -> None:
    here, there = await sessions_at(tmp_path, 1, 1)
    upsert = "INSERT INTO t VALUES ({}, 1) ON CONFLICT (abs(i)) DO NOTHING"
    for text in (TABLE, "CREATE UNIQUE INDEX ON t (abs(i))", "BEGIN", upsert.format(1)):
        await say(here, text)
    await say(there, upsert.format(-1))
    with pytest.raises(SqlError, match="could not serialize"):
        await say(here, "COMMIT")


@pytest.mark.parametrize("begin", ["SELECT", "BEGIN"])
async def test_a_row_that_is_applied_amid_an_upsert_is_met_as_any_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, begin: str
) -> None:
    """The daemon applies entries at any moment: here behind the look for a conflict, and before that at all keys."""
    script = Script(tmp_path)
    session = await Sessions(script.store).begin("freecloud", "freecloud", {})
    await say(session, "CREATE TABLE t (id int PRIMARY KEY, n int)")
    ((oid,),) = await say(session, "SELECT 't'::regclass::oid")
    assert isinstance(oid, int)
    coming, check = [script.insert(session.state.catalog.table(oid), [1, 10])], ConstraintChecker.check_unique

    def check_later(*arguments: Any) -> None:
        if coming:
            script.commit(coming.pop())
        check(*arguments)

    monkeypatch.setattr(ConstraintChecker, "check_unique", check_later)
    for text in (begin, "INSERT INTO t VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = t.n + 1", "COMMIT"):
        await say(session, text)
    assert await say(session, "TABLE t") == [(1, 11)]
