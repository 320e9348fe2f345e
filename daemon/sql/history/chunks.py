"""Stores a stream of lines as a tree of chunks, so that two similar streams share most of theirs.

A chunk ends after a line whose own checksum says so. Inserting or deleting lines therefore changes only the chunks
around them. The names of a stream's chunks are stored in the same way, until one name is left: the root.

A name is `EPOCH-DEPTH-HASH`. A leaf has the depth 0. The hash is keyed, so that a name does not confirm a guess of the
rows. `points` explains the epoch.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Iterator
from hashlib import blake2b

import zstandard

from daemon.sql.dump.record_stream import lines_of
from mesh.errors import DamagedError

ROWS_BYTES = 128 * 1024
"""The usual size of a chunk of rows, before compression. A changed row costs about one chunk."""

LIST_BYTES = 16 * 1024
"""The same for definitions, manifests and lists of names."""

LINE_BYTES_MAX = 1024 * 1024
"""A longer line is cut, so that no chunk reaches `CHUNK_BYTES_MAX`."""

CHUNK_BYTES_MAX = 2 * 1024 * 1024
HASH_BYTES = 16

Get = Callable[[str], bytes]
"""Returns the stored bytes of a chunk."""


def epoch_of(name: str) -> int:
    return int(name.split("-")[0])


def _depth_of(name: str) -> int:
    return int(name.split("-")[1])


def cut(lines: Iterable[bytes], usual_bytes: int) -> Iterator[bytes]:
    """Join lines into chunks, at boundaries that depend on their content."""
    chunk = bytearray()
    for line in lines:
        for start in range(0, len(line), LINE_BYTES_MAX):
            part = line[start : start + LINE_BYTES_MAX]
            chunk += part
            is_boundary = zlib.crc32(part) * usual_bytes < len(part) << 32
            if len(chunk) >= 4 * usual_bytes or (is_boundary and len(chunk) >= usual_bytes // 8):
                yield bytes(chunk)
                chunk.clear()
    if chunk:
        yield bytes(chunk)


class ChunkReader:
    """Reads streams by their roots. The root of an empty stream is ""."""

    def __init__(self, get: Get) -> None:
        self._get = get

    def lines(self, root: str) -> Iterator[bytes]:
        return lines_of(self._leaves(root))

    def add_names(self, root: str, names: set[str]) -> None:
        """Add the names of a stream's chunks, without reading its leaves or the parts that `names` has already."""
        if not root or root in names:
            return
        names.add(root)
        if _depth_of(root):
            for name in self._read(root).decode().split():
                self.add_names(name, names)

    def _leaves(self, root: str) -> Iterator[bytes]:
        if not root:
            return
        content = self._read(root)
        if not _depth_of(root):
            yield content
            return
        for name in content.decode().split():
            yield from self._leaves(name)

    def _read(self, name: str) -> bytes:
        try:
            return zstandard.ZstdDecompressor().decompress(self._get(name))
        except zstandard.ZstdError as error:
            raise DamagedError(f"the chunk {name} of the SQL history is damaged", why=str(error)) from error


class ChunkWriter:
    """Writes streams, and stores only the chunks that are not among `known`."""

    def __init__(self, put: Callable[[str, bytes], None], key: bytes, epoch: int, known: Iterable[str]) -> None:
        self._put, self._key, self._epoch = put, key, epoch
        self._names = {name.partition("-")[2]: name for name in known}
        self._compressor = zstandard.ZstdCompressor(level=3, write_checksum=True)
        self.added_bytes = 0

    def write(self, lines: Iterable[bytes], usual_bytes: int = LIST_BYTES) -> str:
        """Store a stream, and return its root."""
        names = [self._store(chunk, 0) for chunk in cut(lines, usual_bytes)]
        depth = 0
        while len(names) > 1:
            depth += 1
            listed = [f"{name}\n".encode() for name in names]
            names = [self._store(chunk, depth) for chunk in cut(listed, LIST_BYTES)]
        return names[0] if names else ""

    def _store(self, chunk: bytes, depth: int) -> str:
        identity = f"{depth}-{blake2b(chunk, digest_size=HASH_BYTES, key=self._key).hexdigest()}"
        if identity not in self._names:
            name, packed = f"{self._epoch}-{identity}", self._compressor.compress(chunk)
            self._put(name, packed)
            self._names[identity] = name
            self.added_bytes += len(packed)
        return self._names[identity]
