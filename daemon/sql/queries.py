"""Runs the API's SQL statements as an ordinary client of the database's unix socket.

The database thus has a single entry point, and the SQL process bears each statement's cost.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from daemon.documents.database import QueryResult
from daemon.sql.query_parameters import declared_types
from daemon.sql.query_parts import READERS, Readers, ResultBatcher
from mesh.dataclass import dataclass
from mesh.errors import UnavailableError
from mesh.http.streams import SocketByteStream
from query.errors import SqlError, SqlUnavailable
from query.pgwire.client import PgClient
from query.pgwire.client_protocol import Columns
from query.prepared import ResultColumn

CONNECT_S = 30.0
"""For the process to start on a busy machine; it takes half a second."""

CANCEL_S = 2.0

_PROCEDURE = re.compile(r"(?is)(?:[\s;]|--[^\n]*|/\*.*?\*/)*+(?:call|do)\b")
"""Matches a statement that can commit before it ends."""


@dataclass(frozen=True, slots=True)
class Query:
    """A SQL request and the session to run it in.

    Args:
        text: One statement, or several if `parameters` is None.
        parameters: The values of $1, $2 … in PostgreSQL's text format, or None for the simple query protocol.
        role: The role to log in as.
        settings: Session settings, as (name, value).
        types: The names of the parameters' types, with None where the statement decides.
        read_only: Run it within a read-only transaction, which a procedure cannot end.
        tagged: Gets the command tag of each statement that has run.
    """

    text: str
    parameters: tuple[str | None, ...] | None
    role: str
    database: str
    settings: tuple[tuple[str, str], ...] = ()
    types: tuple[str | None, ...] = ()
    read_only: bool = False
    tagged: Callable[[str], None] | None = None


async def carry_out(
    socket: Path,
    query: Query,
    emit: Callable[[QueryResult], Awaitable[None]],
    readers: Readers | None = None,
    described: Callable[[tuple[ResultColumn, ...]], None] = lambda columns: None,
) -> None:
    """Emit what its statements give, in parts; a slow `emit` holds the database back. `described` hears first.

    Raises:
        SqlError: A statement has failed; nothing of a series that is no transaction of its own was done.
            25001: a transaction was left open, and so is undone.
        UnavailableError: The database does not answer.
    """
    async with _connected(socket, query) as client:
        if query.read_only:
            await client.script("BEGIN READ ONLY")
        if query.parameters is None:
            await client.script(query.text)
        else:
            await client.query(
                query.text, query.parameters, types=await declared_types(client, query.text, query.types)
            )
        parts = ResultBatcher(READERS if readers is None else readers)
        last = None
        while (piece := await client.next()) is not None:
            if isinstance(piece, Columns):
                described(piece.columns)
            if (part := parts.take(piece)) is None:
                continue
            if query.tagged is not None and part["tag"] is not None:
                query.tagged(part["tag"])
            if query.parameters is not None and part["tag"] is not None:
                last = part  # its commit is still to come, and may fail
            else:
                await emit(part)
        if query.read_only:
            await client.script("COMMIT")
            await client.finish()
        if client.is_in_transaction:
            detail, hint = "none of its changes were saved", "end it with COMMIT in the same request"
            raise SqlError("25001", "the transaction was left open and has been rolled back", detail=detail, hint=hint)
        if last is not None:
            await emit(last)


@asynccontextmanager
async def _connected(socket: Path, query: Query) -> AsyncGenerator[PgClient]:
    """A session for one query. Who gives up in the middle has the statement cancelled: else it would go on."""
    client: PgClient | None = None
    with trio.move_on_after(CONNECT_S):
        stream = SocketByteStream.over(await trio.open_unix_socket(str(socket)))
        try:
            client = await PgClient.log_in(stream, query.role, query.database, options=dict(query.settings))
        finally:
            if client is None:
                await stream.aclose()
    if client is None:
        raise UnavailableError(
            "the database is not responding", why=f"timed out after {CONNECT_S:g} s", hint="see `freecloud events`"
        )
    try:
        yield client
    except SqlUnavailable as error:
        if error.sqlstate != "57P03" or query.read_only or not _PROCEDURE.match(query.text):
            raise
        raise SqlUnavailable("08007", error.what, detail="the procedure may have committed some changes") from error
    except trio.Cancelled:
        with trio.CancelScope(shield=True, deadline=trio.current_time() + CANCEL_S):
            other = await trio.open_unix_socket(str(socket))
            await other.send_all(client.cancel_request())
            await other.aclose()
        raise
    finally:
        await client.close()
