"""A client's socket, with optional TLS and with reads that a server shutdown can interrupt."""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from math import inf

import trio

from mesh.http.reactor import Reactor, ReactorStream
from mesh.http.streams import BROKEN, ByteStream, SocketByteStream, endpoints_of, send_within
from mesh.http.tls import EncryptedReactorStream, EncryptedStream, TlsSession, accept_tls
from mesh.http.tls_choice import ChooseContext
from query.pgwire.framing import FatalError
from query.pgwire.login import Client
from query.pgwire.transport import Answer, ClientGone, ClientIdleTimeout, Stalled

logger = logging.getLogger(__name__)

RECEIVE_BYTES = 64 * 1024

LAST_WORD_S = 1.0
"""For a client to take the reason why its connection ends."""


class SocketTransport:
    """The socket transport of one client connection.

    Args:
        stalled_s: A client that reads nothing for this long counts as disconnected.
        listener_host: The address that the listening socket is bound to.

    Raises:
        OSError: The client has already disconnected.
    """

    def __init__(self, stream: trio.SocketStream, stalled_s: float, listener_host: str | None = None) -> None:
        endpoints = endpoints_of(stream.socket, "postgresql")
        address = endpoints.client[0] if endpoints.client is not None else ""
        uid = endpoints.peer.uid if endpoints.peer is not None else None
        self.client = Client(address, uid, is_from_listener=address == listener_host)
        self._socket = socket.socket(stream.socket.family, socket.SOCK_STREAM, fileno=stream.socket.detach())
        self._stream: ByteStream = SocketByteStream(self._socket)
        self._tls: TlsSession | None = None
        self._stalled_s = stalled_s
        self._waiting: trio.CancelScope | None = None
        self._is_ending = False
        self._why: FatalError | None = None
        self.is_receiving = False
        self.receives = 0  # how often that was begun
        self._on_gone: Callable[[], None] | None = None
        self._came = b""  # while the task slept
        self.closed = trio.Event()

    async def encrypt(self, choose: ChooseContext) -> None:
        """Run the TLS handshake, and encrypt everything from now on."""
        plain = SocketByteStream(self._socket)
        try:
            self._tls = await accept_tls(plain, choose)
        except BROKEN as error:
            raise ClientGone from error
        self._stream = EncryptedStream(plain, self._tls)
        self.client = replace(self.client, is_encrypted=True)

    def settle(self, reactor: Reactor | None) -> None:
        """Nothing but messages will come: wait for them in the cheapest way."""
        if reactor is None:
            return
        try:
            if self._tls is None:
                self._stream = ReactorStream(self._socket, reactor)
            else:
                self._stream = EncryptedReactorStream(self._socket, reactor, self._tls)
        except OSError as error:  # the kernel watches no more connections for this user
            raise ClientGone from error

    def reactor_stream(self) -> ReactorStream:
        """Return the stream, for a caller that serves it in callbacks. That caller must heed `ending`."""
        if not isinstance(self._stream, ReactorStream):
            raise FatalError("0A000", "this node cannot relay to a PostgreSQL server, because its system has no epoll")
        return self._stream

    @property
    def ending(self) -> FatalError | None:
        """The error for the client, once `end` has been called."""
        if not self._is_ending:
            return None
        return self._why or FatalError("57P01", "terminating connection due to administrator command")

    @contextmanager
    def while_connected(self) -> Iterator[None]:
        """Cancel a block that does not read from the client, and raise, if the client leaves or `end` is called."""
        stream = self.reactor_stream()

        def look() -> None:
            if stream.ending:  # a client that has only closed its sending side gets a moment
                scope.deadline = min(scope.deadline, trio.current_time() + LAST_WORD_S)

        if not self._is_ending:
            with trio.CancelScope() as scope:
                self._waiting, stream.on_ready = scope, look
                try:
                    look()
                    yield
                    return
                finally:
                    self._waiting = stream.on_ready = None
        raise self.ending or ClientGone

    def call_when_gone(self, on_gone: Callable[[], None]) -> None:
        """Have this called once if the client goes while nobody waits for it, where that can be noticed."""
        self._on_gone = on_gone

    def _look(self) -> None:
        if self._on_gone is not None and isinstance(self._stream, ReactorStream) and self._stream.ending:
            on_gone, self._on_gone = self._on_gone, None
            on_gone()

    async def send(self, block: bytes) -> None:
        try:
            in_time = await send_within(self._stream, block, self._stalled_s)
        except BROKEN as error:
            raise ClientGone from error
        if not in_time:
            raise Stalled

    async def give_way(self) -> None:
        await trio.lowlevel.checkpoint()

    async def receive(self, seconds: float = inf, answer: Answer | None = None) -> bytes:
        piece: bytes | None = None
        deadline = inf if seconds == inf else trio.current_time() + seconds
        self.is_receiving = True
        self.receives += 1
        try:
            if self._is_ending:
                piece = None
            elif isinstance(self._stream, ReactorStream):
                if answer is not None and not self._stream.readable:
                    await self._answer(self._stream, seconds, answer)
                piece = self._came
                if not piece:
                    is_over = self._is_ending  # since the wait for an answer
                    piece = None if is_over else await self._stream.receive_before(RECEIVE_BYTES, deadline)
                self._came = b""
                self._stream.on_ready = self._look
                self._look()  # it may have gone before that
            else:
                with trio.CancelScope(deadline=deadline) as self._waiting:
                    piece = bytes(await self._stream.receive_some(RECEIVE_BYTES))
        except BROKEN as error:
            raise ClientGone from error
        finally:
            self.is_receiving = False
        if piece is None:
            raise self.ending or ClientIdleTimeout
        if not piece:
            raise ClientGone
        return piece

    async def _answer(self, stream: ReactorStream, seconds: float, answer: Answer) -> None:
        """Sleep while what comes has an answer."""
        answering = _FastPathResponder(stream, seconds, answer, lambda: self._is_ending)
        await stream.park(answering.look, inf if seconds == inf else trio.current_time() + seconds)
        while answering.asked:  # the server ends, but not before this client has its answer
            await stream.park(answering.look, inf)
        self._came = answering.left

    def end(self, why: FatalError | None = None) -> None:
        """Whoever waits for the client, now or later, is told this, or that the server ends."""
        self._is_ending, self._why = True, why
        if isinstance(self._stream, ReactorStream):
            self._stream.interrupt()
        if self._waiting is not None:
            self._waiting.cancel()

    async def say_last(self, block: bytes) -> None:
        """Tell the client why it ends, if it listens."""
        with trio.CancelScope(shield=True):
            try:
                await send_within(self._stream, block, LAST_WORD_S)
            except BROKEN:
                return

    async def close(self) -> None:
        self.closed.set()
        await self._stream.aclose()


class _FastPathResponder:
    """Answers repeated executions of prepared statements from a socket callback, without waking the connection's task.

    The socket polling loop (the reactor) sends the replies after it has served all ready sockets.

    Args:
        seconds: The client's idle timeout.
        answer: Computes the reply to received bytes.
        is_ending: Returns whether the task must wake up regardless.
    """

    __slots__ = ("_answer", "_is_ending", "_seconds", "_stream", "asked", "left")

    def __init__(self, stream: ReactorStream, seconds: float, answer: Answer, is_ending: Callable[[], bool]) -> None:
        self._stream = stream
        self._seconds = seconds
        self._answer = answer
        self._is_ending = is_ending
        self.asked = b""
        """What is still to be answered; whatever comes meanwhile waits."""
        self.left = b""
        """What has no answer here."""

    def look(self) -> None:
        """Something may have come."""
        if self.asked:
            return
        stream = self._stream
        if stream.unsent:  # the client does not read what it was told: from now on it is answered at its own pace
            stream.unpark()
            return
        try:
            piece = stream.receive_now(RECEIVE_BYTES)
        except OSError:
            stream.unpark()  # the task meets the same, and says so
            return
        if not piece:
            if piece is not None:
                stream.unpark()
            return
        try:
            said = self._answer(piece, self.tell)
        except Exception:  # here it would end all connections; the task is told by the same mistake
            logger.exception("SQL fast path failed with an internal error")
            said = None
        if said == b"":
            self.asked = piece
            stream.set_deadline(inf)
        else:
            self._say(piece, said)

    def tell(self, said: bytes | None) -> None:
        """The answer to what was `asked`."""
        piece, self.asked = self.asked, b""
        self._say(piece, said)
        if self._is_ending():
            self._stream.unpark()
        elif self._stream.is_parked and self._stream.readable:
            self.look()

    def _say(self, piece: bytes, said: bytes | None) -> None:
        stream = self._stream
        if said is None or not stream.send_soon(said):  # what changes something has a short answer
            self.left = piece
            stream.unpark()
        elif self._seconds < inf:
            stream.set_deadline(trio.current_time() + self._seconds)
