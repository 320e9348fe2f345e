"""Mutual TLS 1.3 over any `Stream`, using `ssl.MemoryBIO` and coalesced writes.

`send_all` encrypts all its bytes and writes them together. trio's SSLStream writes each record separately, and was
measured at 2.2 times fewer round trips per second. The trust store decides which certificates are accepted, by
comparing their bytes.

Sessions are never resumed, because resumption would reuse an outdated trust decision.
"""

from __future__ import annotations

import errno
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from mesh.errors import ProtocolError, RefusedError, UnreachableError
from mesh.transports.stream import RECEIVE_BYTES, BulkStream, Losses, Stream

if TYPE_CHECKING:  # the SQL process needs no libsodium for its side link
    from mesh.security.identity import Identity
    from mesh.security.trust import TrustStore

ALPN_MESH = "freecloud-mesh/1"
ALPN_JOIN = "freecloud-join/1"
ALPN_BULK = "freecloud-bulk/2"
ALPN_SIDE = "freecloud-side/1"

_RECORD_BYTES = 16 * 1024

# X509_V_FLAG_NO_CHECK_TIME, which Python has no name for. A certificate's dates mean nothing, so that a
# machine whose clock starts in 1970, or is set an hour off, keeps its links.
_NO_CHECK_TIME = 0x200000

_ALERT_S = 1.0  # the timeout for sending a fatal alert; a peer that misses it sees the close

UNKNOWN_PEER = "link.stranger"
"""The error code when either end of a connection does not recognize the other's certificate as a member's."""

OTHER_HOST = "link.other-host"
"""The error code when a different machine responds at a member's address."""

REFUSALS = frozenset({"TLSV1_ALERT_UNKNOWN_CA", "SSLV3_ALERT_BAD_CERTIFICATE", "SSLV3_ALERT_CERTIFICATE_UNKNOWN"})
"""OpenSSL's names for the alerts with which a peer rejects this node's certificate."""


class TlsContexts:
    """Builds `SSLContext` objects from this node's identity and trust store, and follows membership changes."""

    def __init__(self, identity: Identity, trust: TrustStore) -> None:
        self._identity = identity
        self._trust = trust
        self._server: ssl.SSLContext | None = None
        self._known: frozenset[bytes] = frozenset()  # the certificates loaded into `_server`
        self._generation = -1

    def server(self) -> ssl.SSLContext:
        """Return the context for inbound connections. A client certificate is optional, because joiners have none.

        New certificates are added to the existing context. OpenSSL takes 0.5 ms to load each, so with a thousand
        members, rebuilding it on every join would stall all nodes for longer than the election timeout.
        """
        if self._server is None or self._generation != self._trust.generation:
            certificates = frozenset(self._trust.certificates())
            if self._server is None or self._known - certificates:  # a context cannot drop certificates
                self._server, self._known = self._new_server(), frozenset()
            if new := sorted(certificates - self._known):
                self._server.load_verify_locations(cadata=b"".join(new))
            self._known = certificates
            self._generation = self._trust.generation
        return self._server

    def _new_server(self) -> ssl.SSLContext:
        context = _context(ssl.PROTOCOL_TLS_SERVER)
        context.num_tickets = 0
        context.verify_mode = ssl.CERT_OPTIONAL
        self._load_own(context)
        context.set_alpn_protocols([ALPN_MESH, ALPN_JOIN, ALPN_BULK, ALPN_SIDE])
        return context

    def dial(self, certificate: bytes, *, protocol: str = ALPN_MESH) -> ssl.SSLContext:
        """Build a client context that accepts only this member's certificate.

        It takes a millisecond and is used for one dial. A shared context would hold a second copy of every certificate.
        """
        context = _context(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_mode = ssl.CERT_REQUIRED
        self._load_own(context)
        context.load_verify_locations(cadata=certificate)
        context.set_alpn_protocols([protocol])
        return context

    def _load_own(self, context: ssl.SSLContext) -> None:
        """Load this node's key and certificate from their file into the context.

        Raises:
            UnreachableError: No file descriptor is available. This fails only the connection, not the node.
        """
        try:
            context.load_cert_chain(self._identity.pem_path)
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE):
                raise
            raise UnreachableError(
                "no file descriptor is available for a new connection", why=str(error.strerror)
            ) from error


def join_context() -> ssl.SSLContext:
    """Build a joining node's client context. It verifies nothing, so the caller must check the server's certificate."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols([ALPN_JOIN])
    return context


def side_context(certificate: bytes) -> ssl.SSLContext:
    """Build the client context of a side link. It accepts only this member's certificate, and presents none."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=certificate)
    context.set_alpn_protocols([ALPN_SIDE])
    return context


def _context(protocol: ssl._SSLMethod) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.check_hostname = False  # names prove nothing here
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | ssl.VerifyFlags(_NO_CHECK_TIME)
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_COMPRESSION
    return context


class _EndedError(Exception):
    """Stops the receive loop when the peer has closed the TLS session."""


class TlsStream:
    """A `Stream` encrypted with TLS. Call `handshake` before using it."""

    def __init__(self, stream: Stream, context: ssl.SSLContext, *, server_side: bool, host: str | None = None) -> None:
        self._stream = stream
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server_side, server_hostname=host)
        self._has_unread = True  # a record may be partly read; tracked here because asking OpenSSL releases the GIL
        self.refused = False  # the peer has sent an alert that rejects this node's certificate

    async def handshake(self) -> None:
        """Run the TLS handshake. The caller sets the timeout.

        Raises:
            RefusedError: A certificate was rejected. The code is `UNKNOWN_PEER` or `OTHER_HOST`.
            UnreachableError: The connection ended.
            ProtocolError: The peer does not speak TLS 1.3.
        """
        try:
            while not self._step():
                await self._flush()
                received = await self._stream.receive_some(RECEIVE_BYTES)
                if not received:
                    raise UnreachableError("the peer closed the connection during the handshake")
                self._incoming.write(received)
            await self._flush()
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise UnreachableError("the connection failed during the handshake", why=str(error)) from error
        except ssl.SSLError as error:
            with trio.move_on_after(_ALERT_S), suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                await self._flush()
            raise _translated(error, server_side=self._tls.server_side) from error

    def _step(self) -> bool:
        """Advance the handshake with the bytes received so far, and return whether it is complete."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def peer_certificate(self) -> bytes | None:
        """Return the peer's DER certificate, or None. The handshake has proved that the peer holds its key."""
        return self._tls.getpeercert(binary_form=True)

    def protocol(self) -> str | None:
        """Return the negotiated ALPN protocol."""
        return self._tls.selected_alpn_protocol()

    async def send_all(self, payload: bytes) -> None:
        self.encrypt(payload)
        # Send even if the payload is empty, to flush what `try_send` left in the stream.
        await self._stream.send_all(self._outgoing.read())

    def encrypt(self, payload: bytes | memoryview) -> None:
        """Encrypt data and buffer it without sending. The next `send_all` call flushes it, even `send_all(b"")`."""
        try:
            self._encrypt(payload)
        except ssl.SSLError as error:
            raise trio.BrokenResourceError(f"TLS failed: {error.reason}") from error

    def losses(self) -> Losses:
        return self._stream.losses()

    def try_send(self, payload: bytes) -> bool:
        try:
            if 0 < len(payload) <= _RECORD_BYTES:
                self._tls.write(payload)
            else:
                self._encrypt(payload)
        except ssl.SSLError:
            return False  # the next `send_all` hits the same error and raises it
        return self._stream.try_send(self._outgoing.read())

    def _encrypt(self, payload: bytes | memoryview) -> None:
        written = self._tls.write(payload) if payload else 0
        while written < len(payload):  # a record holds `_RECORD_BYTES`
            with memoryview(payload) as view:
                written += self._tls.write(view[written:])

    async def receive_some(self, bytes_max: int) -> bytes:
        """Return at least one decrypted byte, or b"" at EOF.

        This never writes, so a peer that does not read cannot block it. TLS replies, such as a key update, are sent
        with the next `send_all`.
        """
        while True:
            if self._incoming.pending or self._incoming.eof or self._has_unread:
                received = self._decrypt(bytes_max)
                if received is not None:
                    return received
            if ciphertext := await self._stream.receive_some(RECEIVE_BYTES):
                self._incoming.write(ciphertext)
            else:
                self._incoming.write_eof()

    async def receive_each(self, callback: Callable[[bytes], None]) -> None:
        def on_ciphertext(ciphertext: bytes = b"") -> None:
            self._incoming.write(ciphertext)
            while (received := self._decrypt(RECEIVE_BYTES)) is not None:
                if not received:
                    raise _EndedError
                callback(received)
                if not self._incoming.pending and not self._has_unread:
                    return

        with suppress(_EndedError):
            on_ciphertext()
            await self._stream.receive_each(on_ciphertext)

    def _decrypt(self, bytes_max: int) -> bytes | None:
        """Decrypt buffered input. Return None if the next TLS record is incomplete, or b"" at EOF."""
        try:
            received = self._tls.read(bytes_max)
        except ssl.SSLWantReadError:
            self._has_unread = False
            return None
        except ssl.SSLZeroReturnError, ssl.SSLEOFError:
            return b""
        except ssl.SSLError as error:
            raise self._broken(error) from error
        self._has_unread = len(received) == bytes_max
        return received

    def _broken(self, error: ssl.SSLError) -> trio.BrokenResourceError:
        self.refused = error.reason in REFUSALS
        return trio.BrokenResourceError(f"TLS failed: {error.reason}")

    def as_bulk_stream(self) -> BulkStream | None:
        """Return the raw stream underneath TLS, tuned for throughput, or None if it cannot carry bulk transfers.

        Connections for large RPCs (`mesh.link.bulk_conn`) use TLS only for the handshake, and then send over the raw
        stream with their own encryption.
        """
        return self._stream.as_bulk_stream()

    async def aclose(self) -> None:
        await self._stream.aclose()

    async def _flush(self) -> None:
        if self._outgoing.pending:
            await self._stream.send_all(self._outgoing.read())


def _translated(error: ssl.SSLError, *, server_side: bool) -> RefusedError | ProtocolError:
    if isinstance(error, ssl.SSLCertVerificationError):
        code = UNKNOWN_PEER if server_side else OTHER_HOST
        return RefusedError("the peer is not a known member of this mesh", why=error.verify_message, code=code)
    if error.reason in REFUSALS and server_side:
        # The client pins one certificate. It dialled another node that has the same private address as this one.
        return RefusedError("the client expected another node at this address", code=OTHER_HOST)
    if error.reason in REFUSALS:
        return RefusedError("the peer does not recognize this node as a member", code=UNKNOWN_PEER)
    return ProtocolError("the TLS handshake failed", why=str(error.reason or error))
