"""Byte tunnels to a handler on another node, each over one stream of a link. Ingress and `apps exec` use them.

The target is named by a kind and an opaque header, never by an address, so a tunnel cannot be pointed at an arbitrary
host. The handler accepts the tunnel by using it. An error that it raises before then is sent to the opener.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import trio

from mesh.link.carrier import Carrier
from mesh.link.framing import PAYLOAD_BYTES_MAX
from mesh.link.link_streams import MuxStream
from mesh.link.mux_events import ResetReason

_PIPE_CHUNKS = 8  # the number of writes that a local tunnel buffers


class Tunnel(Protocol):
    """A bidirectional byte stream that supports half-close."""

    on_closed: Callable[[], None] | None
    """Called once, when this end is closed or aborted."""

    async def send_all(self, payload: bytes) -> None: ...

    async def receive_some(self, bytes_max: int) -> bytes: ...

    async def send_eof(self) -> None:
        """Close the sending direction. Receiving continues."""

    def minimize_buffering(self) -> None:
        """Make this end of the tunnel buffer as little as possible.

        Use this when the tunnel relays a connection between two nodes, because buffered data would delay that
        connection's urgent frames.
        """

    async def aclose(self) -> None: ...


class RemoteTunnel:
    """One end of a byte tunnel to another node.

    Args:
        stream: The multiplexed stream that carries the tunnel.
        acceptance: The message that the serving end sends before its first use; b"" at the opening end.
    """

    def __init__(self, stream: MuxStream, acceptance: bytes = b"") -> None:
        self._stream = stream
        self._acceptance = acceptance
        self.accepted = not acceptance
        self.closed = False
        self.on_closed: Callable[[], None] | None = None
        self.opening: trio.CancelScope | None = None  # its deadline holds until the tunnel is accepted

    async def accept(self) -> None:
        """Confirm to the opener that the tunnel is open. The first send or receive does this implicitly."""
        if not self.accepted:
            self.accepted = True
            if self.opening is not None:
                self.opening.deadline = float("inf")
            await self._stream.send(self._acceptance)

    async def send_all(self, payload: bytes) -> None:
        await self.accept()
        with memoryview(payload) as view:
            for start in range(0, len(view), PAYLOAD_BYTES_MAX):
                # Copied: the caller may use its buffer again once this returns, and the queue outlives the call.
                await self._stream.send_paced(bytes(view[start : start + PAYLOAD_BYTES_MAX]))

    async def receive_some(self, bytes_max: int = 64 * 1024) -> bytes:
        await self.accept()
        return await self._stream.receive_some(bytes_max)

    def queue(self, payload: bytes) -> Carrier | None:
        """Queue bytes from a callback, and return the link to flush. Return None if `send_all` is needed instead."""
        return self._stream.queue(payload) if self.accepted else None

    @property
    def is_at_eof(self) -> bool:
        """Whether the peer has finished sending, and everything was read."""
        return self._stream.is_at_eof

    @property
    def incoming(self) -> MuxStream:
        """The underlying stream, for reading from a callback."""
        return self._stream

    async def wait_sent(self) -> bool:
        """Wait until `abort` would drop nothing. Return False if the tunnel is broken or closed."""
        return await self._stream.wait_sent()

    async def receive_declined(self, callback: Callable[[bytes], bool], bytes_max: int) -> bytes:
        """Receive like `receive_some`, but offer what arrives to `callback` until that returns False."""
        await self.accept()
        self._stream.on_data = callback
        try:
            return await self._stream.receive_some(bytes_max)
        finally:
            self._stream.on_data = None

    async def send_eof(self) -> None:
        await self.accept()
        self._stream.end()
        await trio.lowlevel.checkpoint()

    def minimize_buffering(self) -> None:
        self._stream.minimize_buffering()

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """Close both directions. Queued data is still delivered, followed by EOF."""
        self.closed = True
        _report_closed(self)
        self._stream.end()
        self._stream.close()

    def abort(self) -> None:
        """Reset the tunnel and discard queued data. The peer gets an error."""
        self.closed = True
        _report_closed(self)
        self._stream.reset(ResetReason.FAILED)


class LocalTunnel:
    """One end of a tunnel within this node: two bounded channels."""

    def __init__(self, outgoing: trio.MemorySendChannel[bytes], incoming: trio.MemoryReceiveChannel[bytes]) -> None:
        self._outgoing = outgoing
        self._incoming = incoming
        self._unread = b""
        self._other: LocalTunnel | None = None
        self._broken = False
        self.used = False
        self.on_closed: Callable[[], None] | None = None
        self.on_used: Callable[[], None] | None = None

    async def send_all(self, payload: bytes) -> None:
        self._mark_used()
        with memoryview(payload) as view:
            for start in range(0, len(view), PAYLOAD_BYTES_MAX):
                await self._outgoing.send(bytes(view[start : start + PAYLOAD_BYTES_MAX]))

    async def receive_some(self, bytes_max: int = 64 * 1024) -> bytes:
        self._mark_used()
        if not self._unread:
            try:
                self._unread = await self._incoming.receive()
            except trio.EndOfChannel:
                if self._broken:
                    raise trio.BrokenResourceError("the other end of the tunnel failed") from None
                return b""
        data, self._unread = self._unread[:bytes_max], self._unread[bytes_max:]
        return data

    async def send_eof(self) -> None:
        self._mark_used()
        await self._outgoing.aclose()

    def minimize_buffering(self) -> None:
        """Ignore the request to minimize buffering, because a local tunnel's buffer is already small."""

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        _report_closed(self)
        self._outgoing.close()
        self._incoming.close()

    def abort(self) -> None:
        """Close the tunnel so that the other end gets an error instead of EOF."""
        if self._other is not None:
            self._other._broken = True
        self.close()

    def _mark_used(self) -> None:
        if not self.used:
            self.used = True
            if self.on_used is not None:
                self.on_used()


def _report_closed(tunnel: Tunnel) -> None:
    callback, tunnel.on_closed = tunnel.on_closed, None
    if callback is not None:
        callback()


def local_tunnel() -> tuple[LocalTunnel, LocalTunnel]:
    """Create both ends of an in-process tunnel."""
    first_send, second_receive = trio.open_memory_channel[bytes](_PIPE_CHUNKS)
    second_send, first_receive = trio.open_memory_channel[bytes](_PIPE_CHUNKS)
    one, other = LocalTunnel(first_send, first_receive), LocalTunnel(second_send, second_receive)
    one._other, other._other = other, one
    return one, other
