"""Memory to pack and seal chunks in, kept: a cipher fills a MiB sooner than the kernel gives one anew."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import zstandard


class ChunkRoom(threading.local):
    """Each thread's own, as large as its largest chunk was."""

    def __init__(self) -> None:
        self._held = bytearray()

    def of(self, size_bytes: int) -> memoryview:
        """So much of it, with anything in it; good until the next call in this thread."""
        if len(self._held) < size_bytes:
            self._held = bytearray(size_bytes)
        return memoryview(self._held)[:size_bytes]


class SmallCompressor(threading.local):
    """Each thread's own, for some KiB: to make one takes longer than to use it. One for a MiB would keep a MiB."""

    compressor: zstandard.ZstdCompressor | None = None
