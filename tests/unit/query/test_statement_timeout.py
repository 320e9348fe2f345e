"""`statement_timeout` ends what computes and what waits, and says which of the two reasons there was."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest
import trio

from query.errors import SqlError
from query.prepared import Row
from query.session.session import SqlSession
from query.session.sessions import Sessions
from tests.standalone_store import StandaloneStore

LONG = "select count(*) from generate_series(1, 100000) a, generate_series(1, 100000) b"


async def rows(session: SqlSession, text: str) -> Sequence[Row]:
    execution = await session.execute(await session.prepare(text, ()), ())
    return await execution.fetch(10)


@pytest.mark.parametrize("text", [LONG, "select pg_sleep(1000)"])
async def test_a_statement_ends_when_its_time_is_up_or_when_it_is_cancelled(tmp_path: Path, text: str) -> None:
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {"statement_timeout": "50ms"})
    with pytest.raises(SqlError, match="canceling statement due to statement timeout") as ended:
        await rows(session, text)
    assert ended.value.sqlstate == "57014"
    session.fail()
    assert await rows(session, "select 1") == [(1,)]
    await rows(session, "set statement_timeout = 0")
    async with trio.open_nursery() as nursery:

        async def cancel() -> None:
            await trio.sleep(0.1)
            session.cancel()

        nursery.start_soon(cancel)
        with pytest.raises(SqlError, match="canceling statement due to user request"):
            await rows(session, text)
    await session.close()


async def test_the_time_of_the_last_statement_does_not_end_the_commit_behind_it(tmp_path: Path) -> None:
    """SQLite looks at the clock in whatever is done on the connection; a client may think between two statements."""
    session = await Sessions(StandaloneStore(tmp_path)).begin("freecloud", "freecloud", {})
    for text in (
        "create table t (n int)",
        "begin",
        "insert into t select generate_series(1, 5000)",
        "set statement_timeout = '2s'",
        "select 1",
    ):
        await rows(session, text)
        await session.finish()
    await trio.sleep(2.05)
    await rows(session, "commit")
    await rows(session, "set statement_timeout = 0")
    assert await rows(session, "select count(*) from t") == [(5000,)]
