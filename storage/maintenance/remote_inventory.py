"""An in-memory table of the chunks at an outside storage service: 40 bytes each, a quarter of a dict's cost."""

from __future__ import annotations

import random
import struct
from collections.abc import Iterator

CHUNKS_MAX = 1_000_000
"""At one remote."""

_RECORD = struct.Struct(">32sII")
_SIZE_MAX = 2**32 - 1
_SHARDS = 4096


class Inventory:
    """Maps the hash of each chunk at an outside storage service to its size and garbage collection mark.

    The mark is the time in seconds since which no object has needed the chunk, or 0 if it is unmarked.
    """

    def __init__(self) -> None:
        self._shards: dict[int, bytearray] = {}
        self._count = 0
        self.size_bytes = 0
        self.marked = 0

    def __len__(self) -> int:
        return self._count

    def get(self, name: bytes) -> tuple[int, int] | None:
        """Return a chunk's size and mark."""
        shard, offset = self._find(name)
        return None if offset < 0 else _RECORD.unpack_from(shard, offset)[1:]

    def put(self, name: bytes, size: int, mark: int = 0) -> None:
        self.remove(name)
        size = min(max(size, 0), _SIZE_MAX)
        self._shards.setdefault(_shard_of(name), bytearray()).extend(_RECORD.pack(name, size, mark))
        self._count += 1
        self.size_bytes += size
        self.marked += bool(mark)

    def remove(self, name: bytes) -> None:
        shard, offset = self._find(name)
        if offset >= 0:
            _, size, mark = _RECORD.unpack_from(shard, offset)
            del shard[offset : offset + _RECORD.size]
            self._count -= 1
            self.size_bytes -= size
            self.marked -= bool(mark)

    def pages(self) -> Iterator[list[tuple[bytes, int, int]]]:
        """Yield the name, size and mark of all chunks, a few at a time. The caller may change the inventory."""
        for shard in list(self._shards.values()):
            yield list(_RECORD.iter_unpack(bytes(shard)))

    def pick(self, rng: random.Random) -> bytes:
        """Return the name of a random chunk. The inventory must not be empty."""
        shard = rng.choice([shard for shard in self._shards.values() if shard])
        name: bytes = _RECORD.unpack_from(shard, rng.randrange(0, len(shard), _RECORD.size))[0]
        return name

    def _find(self, name: bytes) -> tuple[bytearray, int]:
        shard = self._shards.get(_shard_of(name), bytearray())
        offset = shard.find(name)
        while offset > 0 and offset % _RECORD.size:
            offset = shard.find(name, offset + 1)
        return shard, offset


def _shard_of(name: bytes) -> int:
    return hash(name) % _SHARDS  # a keyed hash, so that a remote cannot list names that all fall into one shard
