"""The daemon's own SQL sessions on a PostgreSQL server."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from mesh.errors import DeadlineError, UnavailableError
from mesh.http.streams import ByteStream, SocketByteStream
from query.pgwire.client import PgClient
from query.pgwire.client_protocol import TextRow, TextRows
from scheduler.postgres.settings import SUPERUSER

LOGIN_S = 15.0

OPTIONS = {
    "application_name": "freecloud",
    "client_encoding": "UTF8",
    # These override the user's settings, and what the owner of a database has set for it.
    "search_path": "pg_catalog",
    "role": "none",
    "default_transaction_read_only": "off",
    "synchronous_commit": "on",
    "standard_conforming_strings": "on",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "transaction_timeout": "0",
    "idle_session_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "log_min_duration_statement": "-1",
}


class Session:
    """A superuser's session. One task uses it at a time and sets the deadlines; after a cancellation it is unusable."""

    def __init__(self, client: PgClient) -> None:
        self.client = client

    async def rows(self, statement: str, *parameters: str | None) -> list[TextRow]:
        """Run one statement with $1, $2 …, and return its rows as text. Raises SqlError."""
        await self.client.query(statement, parameters)
        rows: list[TextRow] = []
        while (piece := await self.client.next()) is not None:
            if isinstance(piece, TextRows):
                rows += piece.rows
        return rows

    async def value(self, statement: str, *parameters: str | None) -> str:
        """Return the first value of the first row, or "" if it is NULL or there is none."""
        rows = await self.rows(statement, *parameters)
        return (rows[0][0] or "") if rows else ""

    async def script(self, statements: str) -> None:
        await self.client.script(statements)
        await self.client.finish()


@asynccontextmanager
async def superuser_session(stream: ByteStream, password: str, database: str) -> AsyncIterator[Session]:
    """Log in on a connection to the server, and close it at the end."""
    client = None
    try:
        with trio.move_on_after(LOGIN_S):
            client = await PgClient.log_in(stream, SUPERUSER, database, password=password, options=OPTIONS)
        if client is None:
            raise DeadlineError("cannot log in to PostgreSQL", why=f"timed out after {LOGIN_S:g} s")
        yield Session(client)
    finally:
        with trio.CancelScope(shield=True):
            await (stream.aclose() if client is None else client.close())


async def connect_port(port: int) -> trio.SocketStream:
    """Connect to a server on this machine."""
    try:
        return await trio.open_tcp_stream("127.0.0.1", port)
    except OSError as error:
        raise UnavailableError("cannot connect to PostgreSQL", why=str(error.__cause__ or error)) from error


@asynccontextmanager
async def local_session(port: int, password: str, database: str = "postgres") -> AsyncIterator[Session]:
    """Log in to a server on this machine. Its answers may show commits that the standby lacks."""
    async with superuser_session(SocketByteStream.over(await connect_port(port)), password, database) as session:
        yield session


def quote_name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
