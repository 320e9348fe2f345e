"""A small PostgreSQL client for the daemon's API, for tools, and for tests of the server.

It sends all messages of a query together and streams the response, so a slow reader applies backpressure.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Mapping, Sequence

import trio

from mesh.http.streams import BROKEN, ByteStream
from query.errors import SqlError, SqlUnavailable
from query.pgwire import requests
from query.pgwire.client_protocol import (
    ClientProtocol,
    Columns,
    CopiedRow,
    CopyBegins,
    Done,
    Event,
    Failed,
    Ready,
    ServerNotice,
    TextRows,
)
from query.pgwire.scram import NONCE_BYTES

RECEIVE_BYTES = 64 * 1024

Piece = Columns | TextRows | Done | ServerNotice | CopiedRow


class PgClient:
    """An async client connection to a PostgreSQL-protocol server. One task uses it at a time."""

    def __init__(self, stream: ByteStream, protocol: ClientProtocol) -> None:
        self._stream = stream
        self._protocol = protocol
        self._is_answering = False
        self._is_extended = False
        self.is_in_transaction = False
        """As of the end of the last answer."""

    @classmethod
    async def log_in(
        cls,
        stream: ByteStream,
        user: str,
        database: str,
        *,
        password: str = "",
        options: Mapping[str, str] | None = None,
    ) -> PgClient:
        """Begin a session on a connection.

        Raises:
            SqlError: The server wants no such user; 08006: it is gone.
        """
        nonce = secrets.token_bytes(NONCE_BYTES)
        protocol = ClientProtocol(user, database, dict(options or {}), password=password, nonce=nonce)
        client = cls(stream, protocol)
        client._is_answering = True
        await client.finish()
        return client

    async def query(
        self, text: str, parameters: Sequence[str | None] = (), *, limit: int = 0, types: Sequence[int] = ()
    ) -> None:
        """Ask for one statement with parameters in text form, and at most so many rows (0: all); read with `next`."""
        await self.finish()
        values = [None if value is None else value.encode() for value in parameters]
        await self._ask(
            requests.parse("", text, types)
            + requests.bind("", "", values)
            + requests.describe("P", "")
            + requests.execute("", limit)
            + requests.SYNC
        )

    async def parameter_types(self, text: str, types: Sequence[int]) -> tuple[int, ...]:
        """Return the OIDs of a statement's parameters without running it. The server infers those given as 0."""
        await self.ask(requests.parse("", text, types) + requests.describe("S", "") + requests.SYNC)
        await self.finish()
        return self._protocol.parameter_types

    async def script(self, text: str) -> None:
        """Ask for any number of statements; read with `next`."""
        await self.finish()
        await self._ask(requests.query(text))

    async def ask(self, block: bytes) -> None:
        """Send messages that `requests` has made, and that end with Sync; read with `next`."""
        await self.finish()
        await self._ask(block)

    async def copy_in(self, text: str, payload: bytes) -> None:
        """COPY … FROM STDIN, with all there is to copy."""
        await self.finish()
        await self._ask(requests.query(text))
        event = await self._next_event()
        while isinstance(event, ServerNotice):
            event = await self._next_event()
        if isinstance(event, CopyBegins) and event.into:
            await self._send(requests.copy_data(payload) + requests.COPY_DONE)
        elif isinstance(event, Failed):
            await self._end_of_answer()
            raise event.error
        await self.finish()

    async def next(self) -> Piece | None:
        """The next piece of the answer; None: that was all.

        Raises:
            SqlError: The statement has failed. The session can be used on.
        """
        while self._is_answering:
            event = await self._next_event()
            if isinstance(event, Failed):
                await self._end_of_answer()
                raise event.error
            if isinstance(event, Ready):
                self._is_answering = False
            elif isinstance(event, CopyBegins):
                if event.into:  # who waits for rows has passed over the Sync that came with the statement
                    await self._send(
                        requests.copy_fail("this client cannot send COPY data") + requests.SYNC * self._is_extended
                    )
                    await self._end_of_answer()
                    hint = "connect with a PostgreSQL client, such as psql, and use \\copy"
                    raise SqlError("0A000", "COPY FROM STDIN is not supported here", hint=hint)
            else:
                return event
        return None

    async def finish(self) -> None:
        """Pass over what is left of an answer."""
        while await self.next() is not None:
            pass

    async def close(self) -> None:
        """Say farewell."""
        with trio.CancelScope(shield=True, deadline=trio.current_time() + 1):
            with contextlib.suppress(*BROKEN):  # it may have gone first
                await self._stream.send_all(requests.TERMINATE)
            await self._stream.aclose()

    def cancel_request(self) -> bytes:
        """What ends the statement that runs, if it is sent on a connection of its own, which is closed then."""
        return requests.cancel(self._protocol.process, self._protocol.key)

    @property
    def process(self) -> int:
        """The pid of the session's process on the server."""
        return self._protocol.process

    @property
    def parameters(self) -> Mapping[str, str]:
        """What the server has told of its settings."""
        return self._protocol.parameters

    async def _ask(self, block: bytes) -> None:
        self._is_answering = True
        self._is_extended = block.endswith(requests.SYNC)
        await self._send(block)

    async def _send(self, block: bytes) -> None:
        self._protocol.ask(block)
        with contextlib.suppress(*BROKEN):  # what the server has said before it went is still to be read
            await self._stream.send_all(self._protocol.take_output())

    async def _end_of_answer(self) -> None:
        """Up to ReadyForQuery; an error that ends the connection is the last word of all."""
        while self._is_answering:
            try:
                if isinstance(await self._next_event(), Ready):
                    self._is_answering = False
            except SqlError:
                self._is_answering = False

    async def _next_event(self) -> Event:
        while (event := self._protocol.next_event()) is None:
            try:
                if output := self._protocol.take_output():
                    await self._stream.send_all(output)
                piece = await self._stream.receive_some(RECEIVE_BYTES)
            except BROKEN as error:
                raise _gone() from error
            if not piece:
                raise _gone()
            self._protocol.receive(bytes(piece))
        if isinstance(event, Ready):
            self.is_in_transaction = event.standing.value != "I"
        return event


def _gone() -> SqlError:
    return SqlUnavailable("08006", "server closed the connection unexpectedly")
