"""Streams a query result in Arrow format, using one child process per response.

The daemon never imports pyarrow: the import holds the GIL, even in a thread, and its memory is never released.
`daemon.sql.arrow_writer` describes the protocol.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import trio

from daemon.base.children import Child, spawn
from daemon.documents.database import QueryResult
from daemon.sql.queries import Query, carry_out
from mesh.errors import ExhaustedError
from query.errors import SqlError
from query.prepared import ResultColumn

PROGRAM = (sys.executable, "-P", "-m", "daemon.sql.arrow_writer")
WRITERS_MAX = 4
TURN_S = 30.0

STYLES = (("DateStyle", "ISO"), ("IntervalStyle", "postgres"), ("bytea_output", "hex"), ("extra_float_digits", "1"))
"""As the writer reads values, whatever the role likes."""

_turns = trio.Semaphore(WRITERS_MAX)


async def answer_in_arrow(socket: Path, query: Query, give: Callable[[bytes], Awaitable[None]]) -> None:
    """A batch for each part of the result.

    Raises:
        UsageError: There is no pyarrow; the statement was not begun.
        SqlError: It has failed, or Arrow has no form for one of its values.
    """
    columns: list[ResultColumn] = []
    async with _writer() as writer:
        await writer.send({})
        await writer.wait_ready()

        async def take(part: QueryResult) -> None:
            told = [(a["name"], a["type"], b.typmod) for a, b in zip(part["columns"] or (), columns, strict=False)]
            await writer.send((part["columns"] and told, part["rows"], part["tag"] is not None))
            reply = await writer.receive()
            if "invalid" in reply:
                hint = "cast the column to text; the statement's changes may have been committed"
                raise SqlError("22000", reply["invalid"], hint=hint)
            await give(await writer.receive_bytes(reply["bytes"]))

        await carry_out(socket, replace(query, settings=(*query.settings, *STYLES)), take, {}, columns.extend)


@asynccontextmanager
async def _writer() -> AsyncIterator[Child]:
    with trio.move_on_after(TURN_S) as waited:
        await _turns.acquire()
    if waited.cancelled_caught:
        raise ExhaustedError(f"too many Arrow queries in progress (the limit is {WRITERS_MAX})", hint="try again later")
    try:
        async with spawn(PROGRAM, "the Arrow writer process", stderr=None) as child:
            yield child
    finally:
        _turns.release()
