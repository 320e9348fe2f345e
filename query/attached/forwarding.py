"""Forwards the bytes of one logged-in session between a client and a PostgreSQL server.

Callbacks of the reactor forward each chunk as it arrives. The task of a direction wakes only for what a callback cannot
do: waiting for a slow reader or for the standby, sharing the process during a bulk transfer, and ending the session.
Each direction buffers one chunk at most, so the slower side sets the pace.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from math import inf

import trio

from mesh.errors import FreecloudError
from mesh.http.reactor import ReactorStream
from query.attached.boundaries import Boundaries
from query.attached.managed import Gate
from query.pgwire.framing import FatalError
from query.pgwire.socket_transport import SocketTransport
from query.pgwire.transport import ClientGone

CHUNK_BYTES = 64 * 1024

GONE_S = 10.0
"""A statement whose client has left is cancelled after this long."""


class Forwarder:
    """Both directions of one session. It takes over the server's socket, and the caller must `close` it.

    Args:
        executed: Its only element counts the completed statements.
        lost: The error for the client if the server disconnects without one.
        gate: Must let each answer pass, if the server is the managed primary on this node.
    """

    def __init__(
        self, line: SocketTransport, server: socket.socket, executed: memoryview, lost: FatalError, gate: Gate | None
    ) -> None:
        self._line, self._executed, self._lost, self._gate = line, executed, lost, gate
        self._client, self._server_socket = line.reactor_stream(), server
        try:
            self._server = ReactorStream(server, self._client.reactor)
        except OSError as error:
            raise FatalError("53000", f"cannot watch another connection: {error.strerror}") from error
        self._boundaries = Boundaries()
        self._answer = b""  # received, but not yet past the gate
        self._scope = trio.CancelScope()
        self._ending: Exception | None = None
        self._answered: trio.Event | None = None
        self._is_busy = self._is_held = self._has_client_left = self._has_server_left = False
        self._is_server_reading = True

    @property
    def may_be_running(self) -> bool:
        """Whether the server may still be running a statement of this session."""
        return self._is_busy and not self._has_server_left

    async def run(self, request: bytes, answer: bytes) -> None:
        """Forward until the session ends, beginning with what the login has read ahead. Raises the reason."""
        self._answer = answer
        if request:
            self._send_request(request)
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._carry_requests)
                nursery.start_soon(self._carry_answers)
        self._client.on_ready = None
        assert self._ending is not None, "only `end` and `_let_client_go` stop both directions"
        is_amid_message = bool(self._client.unsent) or not self._boundaries.is_between_messages
        if is_amid_message and not isinstance(self._ending, ClientGone):
            raise ClientGone  # an error in the middle of a message would be read as part of it
        raise self._ending

    def end(self, why: Exception) -> None:
        """End the session now. The first reason counts."""
        self._ending = self._ending or why
        self._scope.cancel()

    def close(self) -> None:
        self._server.close()

    # --- from the client to the server ----------------------------------------------------------------------------

    def _on_request(self) -> None:
        client = self._client
        try:
            chunk = client.receive_now(CHUNK_BYTES)
        except OSError:
            chunk = b""
        if chunk:
            if self._send_request(chunk) and not client.readable:
                return
        elif chunk is None:
            return
        else:
            self._has_client_left = True
        client.unpark()

    def _send_request(self, chunk: bytes) -> bool:
        """Return whether the server's socket took all of it."""
        self._is_busy = True
        try:
            return self._server.push(chunk)
        except OSError:
            self._is_server_reading = False
            return False

    async def _carry_requests(self) -> None:
        client, server = self._client, self._server
        while self._is_server_reading and not self._has_client_left:
            if server.unsent:
                self._watch_client()
                try:
                    await server.send_all(b"")
                except OSError:
                    break
            elif (stopping := self._line.ending) is not None:
                while self._is_busy:  # the node is stopping: let the statement finish, until the server's deadline
                    self._answered = trio.Event()
                    await self._answered.wait()
                self.end(stopping)
                return
            elif client.readable:
                self._on_request()
                await trio.lowlevel.checkpoint()
            else:
                await client.park(self._on_request, inf)
        if self._has_client_left:
            with suppress(OSError):  # the server has closed already
                socket.socket.shutdown(self._server_socket, socket.SHUT_WR)  # `SSLSocket.shutdown` stops decrypting
            self._let_client_go()
        else:  # the other direction forwards the server's last error, and ends the session
            self._watch_client()

    def _watch_client(self) -> None:
        """Notice the client's departure while its socket is not read."""
        self._client.on_ready = self._watch_client
        if self._client.ending:
            self._let_client_go()

    def _let_client_go(self) -> None:
        self._ending = self._ending or ClientGone()
        self._scope.deadline = min(self._scope.deadline, trio.current_time() + (0 if self._is_held else GONE_S))

    # --- from the server to the client ----------------------------------------------------------------------------

    def _on_answer(self) -> None:
        if self._receive_answer():
            self._server.reactor.send_soon(self)
        elif self._has_server_left:
            self._server.unpark()

    def _receive_answer(self) -> bool:
        try:
            chunk = self._server.receive_now(CHUNK_BYTES)
        except OSError:
            chunk = b""
        if not chunk:
            self._has_server_left = chunk is not None
            return False
        self._answer = chunk
        if self._gate is not None:
            self._gate.cleared.clear()
        return True

    def flush(self) -> None:
        """Forward the answer. The reactor calls this after it has read all ready sockets, so they share one check."""
        gate = self._gate
        is_open = gate is None or gate.database in gate.cleared or gate.is_open()
        if not (is_open and self._send_answer()) or self._server.readable:
            self._server.unpark()

    def _send_answer(self) -> bool:
        """Return whether the client's socket took all of it."""
        boundaries, chunk, self._answer = self._boundaries, self._answer, b""
        try:
            is_sent = self._client.push(boundaries.feed(chunk))
        except (OSError, FatalError) as error:
            self.end(ClientGone() if isinstance(error, OSError) else error)
            return False
        self._executed[0] += boundaries.completed
        self._is_busy = not (is_sent and boundaries.is_ready)
        if self._answered is not None:
            self._answered.set()
        return is_sent

    async def _carry_answers(self) -> None:
        client, server = self._client, self._server
        try:
            while not self._has_server_left:
                await trio.lowlevel.checkpoint()
                if self._answer or (server.readable and not client.unsent and self._receive_answer()):
                    await self._pass_gate()
                    self._send_answer()
                elif client.unsent:
                    await self._wait_for_reader()
                elif not server.readable:
                    await server.park(self._on_answer, inf)
        except (ClientGone, FreecloudError) as error:
            self.end(error)
        else:
            self.end(ClientGone() if self._boundaries.is_after_error else self._lost)

    async def _pass_gate(self) -> None:
        if self._gate is not None and not self._gate.is_open():
            self._is_held = True
            await self._gate.wait()
            self._is_held = False

    async def _wait_for_reader(self) -> None:
        await self._line.send(b"")
        self._is_busy = not self._boundaries.is_ready
        if self._answered is not None:
            self._answered.set()
