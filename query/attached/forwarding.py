"""Forwards the bytes of one logged-in session between a client and a PostgreSQL server.

Callbacks of the reactor forward each chunk as it arrives. The task of a direction wakes only for what a callback cannot
do: waiting for a slow reader or for the standby, sharing the process during a bulk transfer, and ending the session.
Each direction buffers one chunk at most, so the slower side sets the pace.
"""

from __future__ import annotations

import socket
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING

import trio

from mesh.errors import FreecloudError
from mesh.http.reactor import ReactorStream
from mesh.http.streams import BROKEN
from query.attached.boundaries import Boundaries
from query.attached.managed import Gate
from query.attached.stalls import StallWatch, drop_read_write, explain_errors
from query.pgwire.framing import FatalError
from query.pgwire.socket_transport import SocketTransport
from query.pgwire.transport import ClientGone

if TYPE_CHECKING:
    from mesh.rpc.tunnel import RemoteTunnel

CHUNK_BYTES = 64 * 1024

GONE_S = 10.0
"""A statement whose client has left is cancelled after this long."""

Lost = Callable[[], FatalError]


class Forwarder(ABC):
    """Both directions of one session. A subclass reaches the server. The caller must `close` it.

    Args:
        executed: Its only element counts the completed statements.
        lost: Returns the error for the client if the server disconnects without one.
    """

    def __init__(self, line: SocketTransport, executed: memoryview, lost: Lost) -> None:
        self._line, self._executed, self._lost = line, executed, lost
        self._client = line.reactor_stream()
        self._boundaries = Boundaries()
        self._answer = b""  # received, but not yet past the gate
        self._scope = trio.CancelScope()
        self._ending: Exception | None = None
        self._answered: trio.Event | None = None
        self._is_busy = self._is_held = self._has_client_left = self._has_server_left = False
        self._is_server_reading = True
        self.stalls: StallWatch | None = None
        """Is set for a session on the managed server."""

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

    @abstractmethod
    def close(self) -> None: ...

    @abstractmethod
    def _send_request(self, chunk: bytes) -> bool:
        """Return whether the server's connection took all of it. Clear `_is_server_reading` if that is broken."""

    @abstractmethod
    def _has_unsent_request(self) -> bool: ...

    @abstractmethod
    async def _send_rest(self) -> None:
        """Send what `_send_request` has left."""

    @abstractmethod
    async def _send_eof(self) -> None: ...

    @abstractmethod
    async def _forward_answers(self) -> None:
        """Forward until the server has left."""

    # --- from the client to the server ----------------------------------------------------------------------------

    def _on_request(self) -> None:
        client = self._client
        try:
            chunk = client.receive_now(CHUNK_BYTES)
        except OSError:
            chunk = b""
        if chunk:
            if self.stalls is not None and self.stalls.reason and not self._is_busy:
                chunk = drop_read_write(chunk)
            if self._send_request(chunk) and not client.readable:
                return
        elif chunk is None:
            return
        else:
            self._has_client_left = True
        client.unpark()

    async def _carry_requests(self) -> None:
        client = self._client
        while self._is_server_reading and not self._has_client_left:
            if self._has_unsent_request():
                self._watch_client()
                try:
                    await self._send_rest()
                except BROKEN:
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
            self._let_client_go()
            with suppress(*BROKEN):  # the server has closed already
                await self._send_eof()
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

    def _send_answer(self) -> bool:
        """Return whether the client's socket took all of it."""
        boundaries, chunk, self._answer = self._boundaries, self._answer, b""
        try:
            if self.stalls is not None and self.stalls.reason:
                start = boundaries.missing
                is_sent = self._client.push(explain_errors(boundaries.feed(chunk), start, self.stalls.reason))
            else:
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
        try:
            await self._forward_answers()
        except (ClientGone, FreecloudError) as error:
            self.end(error)
        else:
            self.end(ClientGone() if self._boundaries.is_after_error else self._lost())

    async def _wait_for_reader(self) -> None:
        await self._line.send(b"")
        self._is_busy = not self._boundaries.is_ready
        if self._answered is not None:
            self._answered.set()


class SocketForwarder(Forwarder):
    """A session with a socket to the server, which it takes over.

    Args:
        gate: Must let each answer pass, if the server is the managed primary on this node.
    """

    def __init__(
        self, line: SocketTransport, server: socket.socket, executed: memoryview, lost: Lost, gate: Gate | None
    ) -> None:
        super().__init__(line, executed, lost)
        self._server_socket, self._gate = server, gate
        try:
            self._server = ReactorStream(server, self._client.reactor)
        except OSError as error:
            raise FatalError("53000", f"cannot watch another connection: {error.strerror}") from error

    def close(self) -> None:
        self._server.close()

    def _send_request(self, chunk: bytes) -> bool:
        self._is_busy = True
        try:
            return self._server.push(chunk)
        except OSError:
            self._is_server_reading = False
            return False

    def _has_unsent_request(self) -> bool:
        return bool(self._server.unsent)

    async def _send_rest(self) -> None:
        await self._server.send_all(b"")

    async def _send_eof(self) -> None:
        socket.socket.shutdown(self._server_socket, socket.SHUT_WR)  # `SSLSocket.shutdown` stops decrypting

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

    async def _forward_answers(self) -> None:
        client, server = self._client, self._server
        while not self._has_server_left:
            await trio.lowlevel.checkpoint()
            if self._answer or (server.readable and not client.unsent and self._receive_answer()):
                await self._pass_gate()
                self._send_answer()
            elif client.unsent:
                await self._wait_for_reader()
            elif not server.readable:
                await server.park(self._on_answer, inf)

    async def _pass_gate(self) -> None:
        if self._gate is not None and not self._gate.is_open():
            self._is_held = True
            await self._gate.wait()
            self._is_held = False


class TunnelForwarder(Forwarder):
    """A session with a tunnel to the daemon of the primary's node, which has checked each answer."""

    def __init__(self, line: SocketTransport, tunnel: RemoteTunnel, executed: memoryview, lost: Lost) -> None:
        super().__init__(line, executed, lost)
        self._tunnel = tunnel
        self._unsent = b""
        self._is_passed = False  # the answer that woke the task is in the client's buffer already

    def close(self) -> None:
        self._tunnel.abort()

    def _send_request(self, chunk: bytes) -> bool:
        self._is_busy = True
        if (link := self._tunnel.queue(chunk)) is None:
            self._unsent = chunk
            return False
        self._client.reactor.send_soon(link)
        return True

    def _has_unsent_request(self) -> bool:
        return bool(self._unsent)

    async def _send_rest(self) -> None:
        chunk, self._unsent = self._unsent, b""
        await self._tunnel.send_all(chunk)

    async def _send_eof(self) -> None:
        await self._tunnel.send_eof()

    def _on_answer(self, chunk: bytes) -> bool:
        self._answer = chunk
        self._is_passed = not self._send_answer()
        return not self._is_passed

    async def _forward_answers(self) -> None:
        while not self._has_server_left:
            await trio.lowlevel.checkpoint()
            if self._answer:
                self._send_answer()
            elif self._client.unsent:
                await self._wait_for_reader()
            else:
                try:
                    chunk = await self._tunnel.receive_declined(self._on_answer, CHUNK_BYTES)
                except BROKEN:
                    chunk = b""
                self._has_server_left = not chunk
                self._answer, self._is_passed = b"" if self._is_passed else chunk, False
