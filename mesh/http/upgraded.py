"""A relayed connection after its 101: bytes both ways, for as long as both sides take what they are sent."""

from __future__ import annotations

import trio

from mesh.http.limits import SEND_PIECE_BYTES
from mesh.http.messages import StoppedReading
from mesh.http.streams import BROKEN, ByteStream, finish_sending, send_within


async def converse(
    client: ByteStream, upstream: ByteStream, *, first: bytes, idle_s: float, client_s: float, upstream_s: float
) -> bool:
    """Carry both directions until both have finished; a side that breaks or stops reading ends both.

    Args:
        first: What the upstream has said already.
        idle_s: For so long nothing may pass either way.
        client_s: The client's time to take one piece.
        upstream_s: The upstream's.

    Returns:
        Whether it was ended for `idle_s`.

    Raises:
        StoppedReading: It was the client.
    """
    both = trio.CancelScope(deadline=trio.current_time() + idle_s)
    stopped: list[ByteStream] = []

    async def pump(source: ByteStream, sink: ByteStream, piece: bytes, send_s: float) -> None:
        try:
            while piece := piece or await source.receive_some(SEND_PIECE_BYTES):
                both.deadline = trio.current_time() + idle_s
                if not await send_within(sink, bytes(piece), send_s):
                    stopped.append(sink)
                    both.cancel()
                    return
                piece = b""
            await finish_sending(sink)
        except BROKEN:
            both.cancel()

    with both:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pump, client, upstream, b"", upstream_s)
            nursery.start_soon(pump, upstream, client, first, client_s)
    if client in stopped:
        raise StoppedReading
    return both.cancelled_caught and not stopped and trio.current_time() >= both.deadline
