"""The server side of bulk connections, which carry large RPCs beside a peer's link (`mesh.link.bulk_conn`)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from mesh.errors import ProtocolError, RefusedError
from mesh.link.bulk_conn import CALL_BYTES_MAX, SERVED, AlteredError, BulkConnection, read_call, read_opening
from mesh.link.bulk_pool import LINES_MAX
from mesh.link.link import Link
from mesh.link.link_table import LinkTable
from mesh.link.methods import deadline_in
from mesh.link.priorities import Priority
from mesh.link.unary import UnaryRequest
from mesh.security.tls import STRANGER, TlsStream
from mesh.security.trust import TrustStore

SERVED_MAX = 2 * LINES_MAX
"""The most bulk connections served for one peer. It is twice the peer's own limit, because a close may arrive late."""

SILENT_S = 360.0
"""The time allowed to receive the next request. It exceeds the longest call plus the caller's idle timeout."""

NO_LINK = "line.no-link"

Answer = Callable[[Link, UnaryRequest], Awaitable[bytes]]


class BulkServer:
    """Serves the bulk connections that peers open for large RPCs. Each one ends with that peer's main link.

    Args:
        trust: The current members.
        links: The open links. A linked peer was authorized when it connected, and loses its link if that changes.
        answer: Handles a call and returns the encoded response or error. It must not raise.
    """

    def __init__(self, trust: TrustStore, links: LinkTable, answer: Answer) -> None:
        self._trust = trust
        self._links = links
        self._answer = answer
        self.faults: Counter[str] = Counter()
        """The number of bulk connections closed for a protocol violation, by error code."""

    async def admit(self, tls: TlsStream) -> tuple[Link, BulkConnection]:
        """Authorize a peer's extra connection for large RPCs. Return the peer's main connection (link) and the new one.

        The caller sets the timeout.

        Raises:
            RefusedError: `STRANGER` if the peer is not a member. `NO_LINK` if the peer's process has no link to this
                node, or has too many bulk connections.
            UnreachableError, ProtocolError: See `read_opening`.
        """
        peer = self._trust.by_certificate(tls.peer_certificate() or b"")
        if peer is None:
            raise RefusedError("the peer is not a known member of this mesh", code=STRANGER)
        nonce, theirs, mine = await read_opening(tls)
        link = self._links.get(peer.node_id)
        if link is None or link.certificate != peer.certificate or link.hello.boot_nonce != nonce:
            raise RefusedError("a bulk connection requires an open mesh connection", code=NO_LINK)
        stream = tls.carry_bulk()
        if link.lines_served >= SERVED_MAX or stream is None:
            raise RefusedError("too many bulk connections", code=NO_LINK)
        return link, BulkConnection(stream, mine, theirs)

    async def serve(self, tls: TlsStream, link: Link, line: BulkConnection) -> None:
        """Confirm a peer's extra connection for large RPCs, and serve it until it or the main connection closes.

        The main connection, `link`, must be open.
        """
        ended = trio.Event()
        link.lines_served += 1
        try:
            link.spawn(self._serve, tls, link, line, ended)
            await ended.wait()
        finally:
            link.lines_served -= 1

    async def _serve(self, tls: TlsStream, link: Link, line: BulkConnection, ended: trio.Event) -> None:
        try:
            async with trio.open_nursery() as nursery:
                with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                    await tls.send_all(SERVED)
                    try:
                        await self._read(link, line, nursery)
                    except ProtocolError as error:
                        self.faults[error.stable_code] += 1
                    except AlteredError:
                        self.faults[ProtocolError.code] += 1
                nursery.cancel_scope.cancel()  # the caller has disconnected or cancelled its call
        finally:
            ended.set()

    async def _read(self, link: Link, line: BulkConnection, nursery: trio.Nursery) -> None:
        """Read requests from a connection for large RPCs, and run their handlers one at a time.

        While a handler runs, reading continues for at most one more request, to detect that the caller disconnects.
        """
        answered = trio.Event()
        answered.set()
        while (question := await self._next_question(line, answered)) is not None:
            answered = trio.Event()
            nursery.start_soon(self._reply, link, line, question, answered, nursery.cancel_scope)

    async def _next_question(self, line: BulkConnection, answered: trio.Event) -> UnaryRequest | None:
        """Read the next RPC request ("question"), and return it once the previous one has been answered.

        Return None on EOF or timeout.
        """
        with trio.move_on_after(SILENT_S):
            length = await line.next_length()
            if length is None:
                return None
            if length > CALL_BYTES_MAX:
                raise ProtocolError(
                    f"request too large ({length} bytes)", why=f"the limit is {CALL_BYTES_MAX}", code="limit.frame"
                )
            message = await line.message(length)
            if message is None:
                return None
            remaining_ms, method, request = read_call(message)
            await answered.wait()
            return UnaryRequest(0, Priority.BULK, deadline_in(remaining_ms), method, request)
        return None

    async def _reply(
        self,
        link: Link,
        line: BulkConnection,
        question: UnaryRequest,
        answered: trio.Event,
        line_scope: trio.CancelScope,
    ) -> None:
        reply = await self._answer(link, question)
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError), trio.move_on_after(SILENT_S):
            await line.send(b"", reply)
            answered.set()
            return
        line_scope.cancel()
