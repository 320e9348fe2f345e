"""The server side of bulk connections, which carry large RPCs beside a peer's link (`mesh.link.bulk_conn`)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from mesh.errors import ProtocolError, RefusedError
from mesh.link.bulk_conn import ACCEPTED, CALL_BYTES_MAX, BulkConnection, DecryptionError, read_call, read_handshake
from mesh.link.bulk_pool import BULK_CONNECTIONS_MAX
from mesh.link.link import Link
from mesh.link.link_table import LinkTable
from mesh.link.methods import deadline_in
from mesh.link.priorities import Priority
from mesh.link.unary import UnaryRequest
from mesh.security.tls import UNKNOWN_PEER, TlsStream
from mesh.security.trust import TrustStore

SERVED_MAX = 2 * BULK_CONNECTIONS_MAX
"""The most bulk connections served for one peer. It is twice the peer's own limit, because a close may arrive late."""

REQUEST_TIMEOUT_S = 360.0
"""The time allowed to receive the next request. It exceeds the longest call plus the caller's idle timeout."""

NO_LINK = "line.no-link"

Handler = Callable[[Link, UnaryRequest], Awaitable[bytes]]


class BulkServer:
    """Serves the bulk connections that peers open for large RPCs. Each one ends with that peer's main link.

    Args:
        trust: The current members.
        links: The open links. A linked peer was authorized when it connected, and loses its link if that changes.
        handler: Handles a call and returns the encoded response or error. It must not raise.
    """

    def __init__(self, trust: TrustStore, links: LinkTable, handler: Handler) -> None:
        self._trust = trust
        self._links = links
        self._handler = handler
        self.faults: Counter[str] = Counter()
        """The number of bulk connections closed for a protocol violation, by error code."""

    async def admit(self, tls: TlsStream) -> tuple[Link, BulkConnection]:
        """Authorize a peer's extra connection for large RPCs. Return the peer's main connection (link) and the new one.

        The caller sets the timeout.

        Raises:
            RefusedError: `UNKNOWN_PEER` if the peer is not a member. `NO_LINK` if the peer's process has no link to
                this node, or has too many bulk connections.
            UnreachableError, ProtocolError: See `read_handshake`.
        """
        peer = self._trust.by_certificate(tls.peer_certificate() or b"")
        if peer is None:
            raise RefusedError("the peer is not a known member of this mesh", code=UNKNOWN_PEER)
        nonce, peer_key, own_key = await read_handshake(tls)
        link = self._links.get(peer.node_id)
        if link is None or link.certificate != peer.certificate or link.hello.boot_nonce != nonce:
            raise RefusedError("a bulk connection requires an open mesh connection", code=NO_LINK)
        stream = tls.as_bulk_stream()
        if link.bulk_connections_served >= SERVED_MAX or stream is None:
            raise RefusedError("too many bulk connections", code=NO_LINK)
        return link, BulkConnection(stream, own_key, peer_key)

    async def serve(self, tls: TlsStream, link: Link, connection: BulkConnection) -> None:
        """Confirm a peer's extra connection for large RPCs, and serve it until it or the main connection closes.

        The main connection, `link`, must be open.
        """
        ended = trio.Event()
        link.bulk_connections_served += 1
        try:
            link.spawn(self._serve, tls, link, connection, ended)
            await ended.wait()
        finally:
            link.bulk_connections_served -= 1

    async def _serve(self, tls: TlsStream, link: Link, connection: BulkConnection, ended: trio.Event) -> None:
        try:
            async with trio.open_nursery() as nursery:
                with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                    await tls.send_all(ACCEPTED)
                    try:
                        await self._read(link, connection, nursery)
                    except ProtocolError as error:
                        self.faults[error.stable_code] += 1
                    except DecryptionError:
                        self.faults[ProtocolError.code] += 1
                nursery.cancel_scope.cancel()  # the caller has disconnected or cancelled its call
        finally:
            ended.set()

    async def _read(self, link: Link, connection: BulkConnection, nursery: trio.Nursery) -> None:
        """Read requests from a connection for large RPCs, and run their handlers one at a time.

        While a handler runs, reading continues for at most one more request, to detect that the caller disconnects.
        """
        answered = trio.Event()
        answered.set()
        while (call := await self._next_request(connection, answered)) is not None:
            answered = trio.Event()
            nursery.start_soon(self._reply, link, connection, call, answered, nursery.cancel_scope)

    async def _next_request(self, connection: BulkConnection, answered: trio.Event) -> UnaryRequest | None:
        """Read the next RPC request, and return it once the previous one has been answered.

        Return None on EOF or timeout.
        """
        with trio.move_on_after(REQUEST_TIMEOUT_S):
            length = await connection.next_length()
            if length is None:
                return None
            if length > CALL_BYTES_MAX:
                raise ProtocolError(
                    f"request too large ({length} bytes)", why=f"the limit is {CALL_BYTES_MAX}", code="limit.frame"
                )
            message = await connection.message(length)
            if message is None:
                return None
            remaining_ms, method, request = read_call(message)
            await answered.wait()
            return UnaryRequest(0, Priority.BULK, deadline_in(remaining_ms), method, request)
        return None

    async def _reply(
        self,
        link: Link,
        connection: BulkConnection,
        call: UnaryRequest,
        answered: trio.Event,
        connection_scope: trio.CancelScope,
    ) -> None:
        reply = await self._handler(link, call)
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError), trio.move_on_after(REQUEST_TIMEOUT_S):
            await connection.send(b"", reply)
            answered.set()
            return
        connection_scope.cancel()
