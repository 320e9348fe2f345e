"""Content hashes and gzip copies of a site's files, computed on first use and kept in bounded caches."""

from __future__ import annotations

import asyncio
import hashlib
import os
import time
import zlib
from collections import OrderedDict
from collections.abc import Iterator

from scheduler.static.site import File

DIGESTS_MAX = 20_000
GZIP_FILE_BYTES_MIN = 256
GZIP_FILE_BYTES_MAX = 16 << 20
GZIP_CACHE_BYTES_MAX = 32 << 20
GZIP_KEEP_S = 60.0
ENTRY_OVERHEAD_BYTES = 512
INLINE_BYTES_MAX = 256 << 10
"""Larger files are hashed in a thread, so that they do not delay other requests."""

READ_BYTES = 256 << 10


class Compressed:
    """A cached gzip copy of a static file. While a response is reading it, it cannot be evicted to free cache space."""

    def __init__(self, content: bytearray) -> None:
        self.content = content
        self.readers = 0
        self.used_at = 0.0

    def close(self) -> None:
        self.readers -= 1


class FileCache:
    """LRU caches of the content hashes and gzip copies of a static site's files.

    Locks keep concurrent requests for a file from repeating the work.
    """

    def __init__(self, gzip_bytes_max: int = GZIP_CACHE_BYTES_MAX, keep_s: float = GZIP_KEEP_S) -> None:
        self._keep_s = keep_s
        self._digests: OrderedDict[object, str] = OrderedDict()
        self._compressed: OrderedDict[object, Compressed] = OrderedDict()
        self._free_bytes = gzip_bytes_max
        self._hashing = asyncio.Lock()
        self._compressing_small = asyncio.Lock()
        self._compressing_large = asyncio.Lock()

    async def digest(self, file: File) -> str:
        """Return a hash of the content. Unlike a modification time, it is the same on every replica."""
        if file.version not in self._digests:
            if file.size <= INLINE_BYTES_MAX:
                self._digests[file.version] = _hash(file)
            else:
                async with self._hashing:
                    if file.version not in self._digests:
                        self._digests[file.version] = await asyncio.get_running_loop().run_in_executor(
                            None, _hash, file
                        )
        self._digests.move_to_end(file.version)
        if len(self._digests) > DIGESTS_MAX:
            self._digests.popitem(last=False)
        return self._digests[file.version]

    async def gzip(self, file: File) -> Compressed | None:
        """Return the gzip copy, which the caller closes, or None if the cache has no room for it."""
        if file.version in self._compressed:
            return self._use(file)
        async with self._compressing_small if file.size <= INLINE_BYTES_MAX else self._compressing_large:
            if file.version not in self._compressed:
                if not self._reserve(file.size + ENTRY_OVERHEAD_BYTES):
                    return None
                try:
                    content = await asyncio.get_running_loop().run_in_executor(None, _compress, file)
                finally:
                    self._free_bytes += file.size + ENTRY_OVERHEAD_BYTES
                self._free_bytes -= len(content) + ENTRY_OVERHEAD_BYTES
                self._compressed[file.version] = Compressed(content)
        return self._use(file)

    def _use(self, file: File) -> Compressed:
        self._compressed.move_to_end(file.version)
        entry = self._compressed[file.version]
        entry.readers += 1
        entry.used_at = time.monotonic()
        return entry

    def _reserve(self, size: int) -> bool:
        """Make room. Copies used lately stay, or a site larger than the cache would be compressed on every request."""
        evicted, free = [], self._free_bytes
        for version, entry in self._compressed.items():
            if free >= size or time.monotonic() - entry.used_at < self._keep_s:
                break
            if not entry.readers:
                evicted.append(version)
                free += len(entry.content) + ENTRY_OVERHEAD_BYTES
        if free < size:
            return False
        for version in evicted:
            del self._compressed[version]
        self._free_bytes = free - size
        return True


def _blocks(file: File) -> Iterator[bytes]:
    for offset in range(0, file.size, READ_BYTES):
        yield os.pread(file.fd, min(READ_BYTES, file.size - offset), offset)


def _hash(file: File) -> str:
    digest = hashlib.blake2b(digest_size=12)
    for block in _blocks(file):
        digest.update(block)
    return digest.hexdigest()


def _compress(file: File) -> bytearray:
    compressor = zlib.compressobj(6, zlib.DEFLATED, 16 + zlib.MAX_WBITS)  # 16 selects the gzip format
    content = bytearray()
    for block in _blocks(file):
        content += compressor.compress(block)
    content += compressor.flush()
    return content
