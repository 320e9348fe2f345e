"""`now()` is when the transaction began, whatever began it."""

from __future__ import annotations

from pathlib import Path

import pytest

from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore


async def ask(session: SqlSession, text: str) -> object:
    execution = await session.execute(await session.prepare(text, ()), ())
    rows = await execution.fetch(1)
    await session.finish()
    return rows[0][0] if rows else None


@pytest.mark.parametrize("end", ["commit", "rollback", "commit and chain"])
async def test_each_transaction_has_a_time_of_its_own_and_its_statements_share_it(tmp_path: Path, end: str) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    before = await ask(session, "select now()")
    await ask(session, "begin")
    first = await ask(session, "select now()")
    assert await ask(session, "select pg_sleep(0.001), now() = transaction_timestamp()") is not None
    assert await ask(session, "select now()") == first
    await ask(session, end)
    if "chain" not in end:
        await ask(session, "begin")
    assert before < first < await ask(session, "select now()")  # type: ignore[operator]
    await session.close()
