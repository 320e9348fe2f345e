"""Joins two TCP-like streams, and passes on half-closes and resets."""

from __future__ import annotations

import socket
import struct
from contextlib import suppress
from math import inf
from typing import Protocol

import trio

from mesh.http.streams import BROKEN, COPY_BYTES

HALF_CLOSED_S = 600.0
"""The idle timeout of a half-closed connection, which cannot be told from one whose client has left."""

LINGER_S = 0.25
"""The time for the last bytes to be delivered after one side broke, before the other side is reset."""


class DuplexStream(Protocol):
    """A byte stream with half-close. If it has a method `abort`, that resets the connection."""

    async def send_all(self, data: bytes, /) -> None: ...
    async def receive_some(self, max_bytes: int, /) -> bytes | bytearray: ...
    async def send_eof(self) -> None: ...
    async def aclose(self) -> None: ...


async def splice(a: DuplexStream, b: DuplexStream) -> None:
    """Copy both ways, 64 KiB at a time, until both directions have ended. The caller then closes both streams.

    If either breaks, or the task is cancelled, both are reset, so that a truncated stream does not look complete.
    """
    ended = 0
    is_broken = False

    async def carry(source: DuplexStream, sink: DuplexStream) -> None:
        nonlocal ended, is_broken
        try:
            while piece := await source.receive_some(COPY_BYTES):
                if ended and not is_broken:
                    scope.deadline = inf  # a slow reader is not silent
                await sink.send_all(bytes(piece))
                if ended and not is_broken:
                    scope.deadline = trio.current_time() + HALF_CLOSED_S
            await sink.send_eof()
        except BROKEN:
            is_broken = True
            scope.deadline = min(scope.deadline, trio.current_time() + LINGER_S)
            await trio.sleep_forever()
        ended += 1
        scope.deadline = min(scope.deadline, trio.current_time() + HALF_CLOSED_S)

    try:
        async with trio.open_nursery() as nursery:
            scope = nursery.cancel_scope
            nursery.start_soon(carry, a, b)
            nursery.start_soon(carry, b, a)
    finally:
        if ended < 2:
            abort(a)
            abort(b)


def abort(stream: DuplexStream) -> None:
    """Make the peer see a reset instead of an orderly end, at the latest when the stream is closed."""
    if isinstance(stream, trio.SocketStream):
        with suppress(OSError):  # already closed
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    elif (method := getattr(stream, "abort", None)) is not None:
        method()
