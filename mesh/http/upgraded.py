"""Copies bytes between a client and an upstream after a 101 Switching Protocols response."""

from __future__ import annotations

import trio

from mesh.http.messages import StoppedReading
from mesh.http.streams import BROKEN, ByteStream, finish_sending, send_within
from mesh.stream_copy import copy_stream


async def proxy_upgraded(
    client: ByteStream, upstream: ByteStream, *, first: bytes, idle_s: float, client_s: float, upstream_s: float
) -> bool:
    """Copy bytes both ways until both sides finish, or until either breaks or stops reading.

    Args:
        first: Bytes already received from the upstream.
        idle_s: The longest time without traffic in either direction.
        client_s: The timeout of each write to the client.
        upstream_s: The timeout of each write to the upstream.

    Returns:
        Whether the idle timeout ended the connection.

    Raises:
        StoppedReading: A write to the client timed out.
    """
    both = trio.CancelScope(deadline=trio.current_time() + idle_s)
    stopped: list[ByteStream] = []

    def note_traffic() -> bool:
        both.deadline = trio.current_time() + idle_s
        return True

    async def pump(source: ByteStream, sink: ByteStream, data: bytes, send_s: float) -> None:
        async def send(piece: bytes) -> None:
            note_traffic()
            if not await send_within(sink, bytes(piece), send_s):
                stopped.append(sink)
                raise TimeoutError

        try:
            if data:
                await send(data)
            await copy_stream(source, sink, may_pass=note_traffic, send=send)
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
