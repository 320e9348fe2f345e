"""TLS for SQL clients, through memory buffers.

libpq and asyncpg use TLS whenever a server offers it, even on loopback. An encrypted connection therefore stays in the
reactor and keeps the fast path, which trio's `SSLStream` cannot do.
"""

from __future__ import annotations

import socket
import ssl
from contextlib import suppress

from mesh.http.client_hello import HELLO_BYTES_MAX, HelloReader
from mesh.http.limits import BATCHED_WRITE_BYTES_MAX
from mesh.http.reactor import Reactor, ReactorStream
from mesh.http.streams import BROKEN, COPY_BYTES, SocketByteStream
from mesh.http.tls_choice import ChooseContext

RECORD_BYTES = 16 * 1024


class TlsSession:
    """The server's side of one TLS connection. It does no I/O. Its errors are `ssl.SSLError`, a kind of `OSError`."""

    __slots__ = ("_incoming", "_outgoing", "_rest", "_tls", "has_more")

    def __init__(self, context: ssl.SSLContext) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._rest = b""
        self.has_more = False
        """Whether `decrypt` may return something without further input."""

    def receive(self, encrypted: bytes) -> None:
        """Add bytes from the client; b"" is its EOF."""
        self.has_more = True
        if encrypted:
            self._incoming.write(encrypted)
        else:
            self._incoming.write_eof()

    def advance_handshake(self) -> bool:
        """Return whether the handshake is complete. `take_output` has the reply, even after an error."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def decrypt(self, max_bytes: int) -> bytes | None:
        """Return data from the complete records, None if there are none, or b"" at EOF."""
        data, has_ended = self._rest, False
        try:
            # Each read takes a whole record, so OpenSSL never holds back data that `pending` does not count.
            while len(data) < max_bytes and not has_ended and (self._incoming.pending or not data):
                record = self._tls.read(RECORD_BYTES)
                data, has_ended = data + record, not record
        except ssl.SSLWantReadError:
            self._rest, self.has_more = b"", False
            return data or None
        except (ssl.SSLZeroReturnError, ssl.SSLEOFError):  # messages have lengths, so truncation is noticed
            has_ended = True
        self._rest = data[max_bytes:]
        self.has_more = has_ended or len(data) >= max_bytes or self._incoming.eof
        return data[:max_bytes]

    def encrypt(self, data: bytes) -> bytes:
        if len(data) > COPY_BYTES:  # the buffer never shrinks
            return b"".join(self.encrypt(data[at : at + COPY_BYTES]) for at in range(0, len(data), COPY_BYTES))
        while data:
            data = data[self._tls.write(data) :]
        return self._outgoing.read()

    def take_output(self) -> bytes:
        return self._outgoing.read()

    def close_notify(self) -> bytes:
        """Return the alert that ends the session. Without it, libpq reports an encrypted cancel request as failed."""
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
    """A `ReactorStream` with TLS. `unsent` holds encrypted bytes. `send_now` and `take_back` must not be used."""

    __slots__ = ("_session",)

    def __init__(self, sock: socket.socket, reactor: Reactor, session: TlsSession) -> None:
        super().__init__(sock, reactor)
        self._session = session

    def receive_now(self, max_bytes: int) -> bytes | None:
        session = self._session
        while not session.has_more or (piece := session.decrypt(max_bytes)) is None:
            if (encrypted := super().receive_now(COPY_BYTES)) is None:
                return None
            session.receive(encrypted)
        self.readable |= session.has_more
        return piece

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
        except ssl.SSLError:  # the caller's own send raises it again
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
    reader, hello = HelloReader(), None
    while hello is None:
        if not (piece := await stream.receive_some(HELLO_BYTES_MAX)):
            raise ConnectionResetError("the client disconnected before the TLS handshake")
        hello = reader.feed(piece)
    session = TlsSession(await choose(hello))
    session.receive(bytes(reader.received))
    try:
        while not session.advance_handshake():
            await stream.send_all(session.take_output())
            session.receive(await stream.receive_some(COPY_BYTES))
    except ssl.SSLError:
        await stream.send_nowait(session.take_output())  # the alert tells the client why
        raise
    await stream.send_all(session.take_output())
    return session
