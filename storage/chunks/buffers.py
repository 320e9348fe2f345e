"""Reusable buffers for compressing and encrypting chunks, because allocating a MiB is slower than encrypting it."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import zstandard


class ChunkBuffer(threading.local):
    """A thread-local scratch buffer that grows to the size of the thread's largest chunk."""

    def __init__(self) -> None:
        self._held = bytearray()

    def of(self, size_bytes: int) -> memoryview:
        """Return `size_bytes` of the buffer, with arbitrary contents. The view is valid until the next call."""
        if len(self._held) < size_bytes:
            self._held = bytearray(size_bytes)
        return memoryview(self._held)[:size_bytes]


class SmallCompressor(threading.local):
    """A thread-local zstd compressor for inputs of a few KiB, where creating one costs more than using it.

    Large inputs do not use it, because it would then retain a MiB of memory.
    """

    compressor: zstandard.ZstdCompressor | None = None
