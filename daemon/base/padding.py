"""Keeps a request's body moving while its sender has nothing to send, because a node ends a body that stalls.

The body is a series of frames: a flag for padding, a length, and that many bytes.
"""

from __future__ import annotations

import struct
import time
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator

from mesh.errors import UsageError

HEAD = struct.Struct(">?I")

PAUSE_S = 2.0
PADDING_BYTES = 256 * 1024
"""Enough to fill the sender's buffer."""


def padded(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Frame a stream. While its source works without a result, it should yield empty pieces."""
    padded_at = time.monotonic()
    for piece in pieces:
        if piece:
            yield HEAD.pack(False, len(piece))
            yield piece
        if time.monotonic() - padded_at >= PAUSE_S:
            yield HEAD.pack(True, PADDING_BYTES) + bytes(PADDING_BYTES)
            padded_at = time.monotonic()


async def unpadded(pieces: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    """Yield the content of a framed stream. Raises UsageError if it ends within a frame."""
    rest, left_bytes, is_padding = b"", 0, False
    async for piece in pieces:
        view = memoryview(rest + piece)
        while len(view) >= (1 if left_bytes else HEAD.size):
            if not left_bytes:
                (is_padding, left_bytes), view = HEAD.unpack_from(view), view[HEAD.size :]
            content, view = view[:left_bytes], view[left_bytes:]
            left_bytes -= len(content)
            if content and not is_padding:
                yield bytes(content)
        rest = bytes(view)
    if rest or left_bytes:
        raise UsageError("the request's body ended early")
