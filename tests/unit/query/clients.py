"""Sessions as clients have them: each statement is a query by itself."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import trio

from mesh.errors import FreecloudError
from query.backend import TransactionStatus
from query.errors import SqlError
from query.pgwire.replies import sqlstate_of
from query.prepared import Prepared, Row
from query.session.session import SqlSession
from query.session.sessions import Sessions
from query.types import Value
from tests.standalone_store import StandaloneStore


async def sessions_at(folder: Path, *nodes: int) -> list[SqlSession]:
    """So many sessions at each node; the nodes have the same tables, and nothing else in common."""
    store = StandaloneStore(folder)
    made = []
    for count in nodes:
        node = Sessions(store)
        made += [await node.begin("freecloud", "freecloud", {}) for _ in range(count)]
    return made


async def say(session: SqlSession, text: str) -> Sequence[Row]:
    """The rows of a statement. After an error the session is as after an answer to that."""
    try:
        execution = await session.execute(await session.prepare(text, ()), (), is_last=True)
        rows = await execution.fetch(1000)
        await session.finish()
    except FreecloudError:
        session.fail()
        raise
    return rows


async def ask(session: SqlSession, prepared: Prepared, *parameters: Value) -> Sequence[Row]:
    """The rows of a prepared statement: at once where that can be, as the wire has what comes in one packet."""
    tell, told = trio.open_memory_channel[str | None](1)
    with suppress(SqlError):
        if session.standing is not TransactionStatus.FAILED and prepared.columns is None:
            tag = session.done_now(prepared, parameters, tell.send_nowait)
            if (await told.receive() if tag == "" else tag) is not None:
                return []
        elif (
            session.standing is not TransactionStatus.FAILED
            and (found := session.rows_now(prepared, parameters)) is not None
        ):
            return found
    try:
        execution = await session.execute(prepared, parameters, is_last=True)
        rows = await execution.fetch(1000)
        await session.finish()
    except FreecloudError:
        session.fail()
        raise
    return rows


async def refusal(session: SqlSession, text: str) -> str:
    """The SQLSTATE that a statement ends with; "": it was carried out."""
    try:
        await say(session, text)
    except FreecloudError as error:
        return sqlstate_of(error)
    return ""
