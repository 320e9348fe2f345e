"""The server's side of TLS for HTTP and SQL clients, through memory buffers.

An encrypted connection stays in the reactor and so keeps the fast path, which trio's `SSLStream` cannot do.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Sequence
from contextlib import suppress

import trio

from mesh.http.limits import BATCHED_WRITE_BYTES_MAX
from mesh.http.reactor import OPERATIONS_PER_YIELD, Reactor, ReactorStream
from mesh.http.streams import BROKEN, COPY_BYTES, SocketByteStream
from mesh.http.tls_choice import ChooseContext, read_hello, refuse_plain_http

RECORD_BYTES = 16 * 1024

CONTROL_BYTES_MAX = 2 * RECORD_BYTES
"""The most bytes that a client may send without any data, or make the server hold as replies to such messages."""


class TlsSession:
    """The server's side of one TLS connection. It does no I/O.

    A failed handshake raises `ssl.SSLError`. Later errors are `ConnectionError`, like those of a socket.

    Args:
        sends_close_notify: HTTP sends none, because it would make a truncated response without a length look complete.
    """

    __slots__ = (
        "_has_eof",
        "_incoming",
        "_outgoing",
        "_rest",
        "_sends_close_notify",
        "_since_data",
        "_tls",
        "has_more",
    )

    def __init__(self, context: ssl.SSLContext, *, sends_close_notify: bool = True) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._sends_close_notify = sends_close_notify
        self._rest = b""
        self._since_data = 0  # bytes received since the last decrypted data
        self._has_eof = False  # OpenSSL is not told, because it would then refuse to encrypt the last response
        self.has_more = False
        """Whether `decrypt` may return something without further input."""

    def receive(self, encrypted: bytes) -> None:
        """Add bytes from the client; b"" is its EOF."""
        self.has_more = True
        if encrypted:
            self._since_data += self._incoming.write(encrypted)
        else:
            self._has_eof = True

    def advance_handshake(self) -> bool:
        """Return whether the handshake is complete. `take_output` has the reply, even after an error."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            if self._has_eof:
                raise ConnectionResetError("the client disconnected during the TLS handshake") from None
            return False
        self._since_data = 0
        return True

    def decrypt(self, max_bytes: int) -> bytes | None:
        """Return data from the complete records, None if there are none, or b"" at EOF."""
        data, has_ended = self._rest, False
        try:
            # Each read takes a whole record, so OpenSSL never holds back data that `pending` does not count.
            while len(data) < max_bytes and not has_ended and (not data or self._incoming.pending):
                record = self._tls.read(RECORD_BYTES)
                data, has_ended = data + record, not record
        except ssl.SSLWantReadError:
            has_ended = self._has_eof  # messages have lengths, so truncation is noticed
        except ssl.SSLZeroReturnError:
            has_ended = True
        except ssl.SSLError as error:
            raise ConnectionAbortedError(f"cannot decrypt the client's data: {error}") from error
        if data:
            self._since_data = 0
        if self._since_data > CONTROL_BYTES_MAX or self._outgoing.pending > CONTROL_BYTES_MAX:
            raise ConnectionAbortedError(f"the client sent more than {CONTROL_BYTES_MAX} bytes of TLS control messages")
        self._rest = data[max_bytes:]
        self.has_more = has_ended or len(data) >= max_bytes or self._has_eof
        return data[:max_bytes] if data or has_ended else None

    def encrypt(self, data: bytes) -> bytes:
        if len(data) > COPY_BYTES:  # the buffer never shrinks
            return b"".join(self.encrypt(data[at : at + COPY_BYTES]) for at in range(0, len(data), COPY_BYTES))
        try:
            while data:
                data = data[self._tls.write(data) :]
        except ssl.SSLError as error:
            raise ConnectionAbortedError(f"cannot encrypt data for the client: {error}") from error
        return self._outgoing.read()

    def take_output(self) -> bytes:
        return self._outgoing.read()

    def close_notify(self) -> bytes:
        """Return the alert that ends the session. Without it, libpq reports an encrypted cancel request as failed."""
        if self._sends_close_notify:
            with suppress(ssl.SSLError):  # the client's own alert is not awaited, and a broken session has none to send
                self._tls.unwrap()
        return self._outgoing.read()


class EncryptedStream:
    """A `ByteStream` with TLS over a socket. One task may read while another writes."""

    def __init__(self, stream: SocketByteStream, session: TlsSession) -> None:
        self._stream = stream
        self._session = session

    async def send_all(self, data: bytes, /) -> None:
        await self._stream.send_all(self._session.encrypt(data))

    async def receive_some(self, max_bytes: int, /) -> bytes:
        session = self._session
        while not session.has_more or (piece := session.decrypt(max_bytes)) is None:
            session.receive(await self._stream.receive_some(COPY_BYTES))
        return piece

    async def send_eof(self) -> None:
        await self._stream.send_all(self._session.close_notify())
        await self._stream.send_eof()

    async def aclose(self) -> None:
        try:
            with suppress(*BROKEN):  # the client has gone
                await self._stream.send_nowait(self._session.close_notify())
        finally:
            await self._stream.aclose()


class EncryptedReactorStream(ReactorStream):
    """A `ReactorStream` with TLS. `unsent` holds encrypted bytes."""

    __slots__ = ("_session",)
    is_encrypted = True

    def __init__(self, sock: socket.socket, reactor: Reactor, session: TlsSession) -> None:
        super().__init__(sock, reactor)
        self._session = session

    def receive_now(self, max_bytes: int) -> bytes | None:
        session = self._session
        while not session.has_more or (piece := session.decrypt(max_bytes)) is None:
            if (encrypted := super().receive_now(COPY_BYTES)) is None:
                return None
            if len(encrypted) > RECORD_BYTES:  # it may hold thousands of tiny records, so other tasks run next
                self._operations = OPERATIONS_PER_YIELD
            session.receive(encrypted)
        self.readable |= session.has_more
        return piece

    def set_low_watermark(self, size_bytes: int) -> None:
        """Ignore the watermark: the session may hold part of a record, so that fewer bytes are still to come."""

    def send_now(self, blocks: Sequence[bytes | memoryview]) -> int:
        raise AssertionError("an encrypted stream cannot write its caller's buffers to the socket")

    async def send_before(self, data: bytes, deadline: float) -> bool:
        self.unsent += self._session.encrypt(data)  # before any checkpoint, because no record may be lost
        return await super().send_before(b"", deadline)

    def push(self, block: bytes) -> bool:
        return super().push(self._session.encrypt(block))

    def send_soon(self, block: bytes) -> bool:
        if len(block) > BATCHED_WRITE_BYTES_MAX or not super().send_soon(b""):
            return False
        try:
            self.unsent = self._session.encrypt(block)
        except ConnectionError:  # the caller's own send raises it again
            return False
        return True

    def close(self) -> None:
        self.unsent += self._session.close_notify()
        super().close()


async def accept_tls(stream: SocketByteStream, choose: ChooseContext) -> TlsSession:
    """Run the server's side of the handshake. The caller sets the deadline.

    Raises:
        OSError: The client disconnected, or the handshake failed.
    """
    hello, received = await read_hello(stream)
    return await _shake_hands(stream, TlsSession(await choose(hello)), received)


async def accept_https(stream: SocketByteStream, tls: ssl.SSLContext | ChooseContext) -> TlsSession:
    """Run the handshake like `accept_tls`. A server that chooses its context also explains itself to plain HTTP."""
    if isinstance(tls, ssl.SSLContext):
        received = await stream.receive_some(COPY_BYTES)
    else:
        hello, received = await read_hello(stream)
        await refuse_plain_http(stream, received)
        tls = await tls(hello)
    return await _shake_hands(stream, TlsSession(tls, sends_close_notify=False), received)


async def _shake_hands(stream: SocketByteStream, session: TlsSession, received: bytes) -> TlsSession:
    session.receive(received)
    try:
        while not session.advance_handshake():
            await stream.send_all(session.take_output())
            await trio.lowlevel.checkpoint()  # a step costs as much as many requests
            session.receive(await stream.receive_some(COPY_BYTES))
    except ssl.SSLError:
        await stream.send_nowait(session.take_output())  # the alert tells the client why
        raise
    await stream.send_all(session.take_output())
    return session
