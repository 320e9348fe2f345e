"""A cache of decrypted chunks. Concurrent readers share one decryption, and a few chunks stay cached briefly.

Files tend to be requested repeatedly, and decrypting a MiB takes longer than sending it.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from weakref import WeakValueDictionary

import trio

from storage.chunks.chunks import Plain

KEPT_MAX = 48
"""The most cached chunks, of up to a MiB each. Chunks of large files are not among them."""

TRAIL_MAX = 32
"""The chunks that are kept for concurrent readers of large files. A reader within this distance of the first finds them
decrypted, and so keeps up with it.
"""

KEPT_S = 10.0
"""How long the cache is kept after its last read."""


class DecryptedChunk:
    """A chunk's plaintext, shared by concurrent readers, who may have to wait for its decryption to finish.

    It is freed when nothing refers to it any more.
    """

    __slots__ = ("__weakref__", "is_done", "is_kept", "plain")

    def __init__(self) -> None:
        self.is_done = trio.Event()
        self.plain: Plain | None = None  # stays None if decryption failed
        self.is_kept = False


class ChunkCache:
    """A cache of decrypted chunks, by name.

    Args:
        rng: Chooses the chunk to evict. Evicting the oldest would always miss when files are read in a cycle.
    """

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._open: WeakValueDictionary[bytes, DecryptedChunk] = WeakValueDictionary()
        self._kept: list[DecryptedChunk] = []
        self._read_at = -inf
        self._has_some = trio.Event()
        self._readers: Counter[bytes] = Counter()  # of each large file
        self._trail: dict[DecryptedChunk, bytes] = {}  # the oldest first, each with its file

    def get(self, name: bytes) -> DecryptedChunk | None:
        """Return a chunk that is being read or decrypted, or None."""
        return self._open.get(name)

    def begin(self, name: bytes) -> DecryptedChunk:
        """Register a chunk that the caller will decrypt. The caller must then set `is_done`."""
        self._open[name] = chunk = DecryptedChunk()
        return chunk

    def forget(self, name: bytes) -> None:
        """Drop a chunk that could not be decrypted."""
        del self._open[name]

    def keep(self, chunk: DecryptedChunk) -> None:
        """Cache a chunk that was just read."""
        self._read_at = trio.current_time()
        if chunk.is_kept:
            return
        chunk.is_kept = True
        if len(self._kept) < KEPT_MAX:
            self._kept.append(chunk)
            self._has_some.set()
            return
        position = self._rng.randrange(KEPT_MAX)
        self._kept[position].is_kept = False
        self._kept[position] = chunk

    @contextmanager
    def reading(self, file: bytes) -> Iterator[Callable[[DecryptedChunk], None]]:
        """Register a reader of a large file, and yield a function that it calls with each chunk that it reaches.

        Args:
            file: Any value that identifies the file.
        """

        def on_reached(chunk: DecryptedChunk) -> None:
            if self._readers[file] > 1:
                self._trail[chunk] = file
                if len(self._trail) > TRAIL_MAX:
                    del self._trail[next(iter(self._trail))]

        self._readers[file] += 1
        try:
            yield on_reached
        finally:
            self._readers[file] -= 1
            if not self._readers[file]:
                del self._readers[file]
                self._trail = {chunk: of for chunk, of in self._trail.items() if of != file}

    async def run(self) -> None:
        """Empty the cache whenever it is idle, until cancelled."""
        while True:
            await self._has_some.wait()
            read_at = self._read_at
            await trio.sleep_until(read_at + KEPT_S)
            if self._read_at > read_at:
                continue
            self._has_some = trio.Event()
            while self._kept:
                self._kept.pop().is_kept = False
