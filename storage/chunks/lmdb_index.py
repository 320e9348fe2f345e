"""The local chunk index, stored in one LMDB file.

Commits are not synced, which is harmless while the process runs. A marker file records how the index was left, and
decides what happens at the next start:

- Closed cleanly, with a matching checksum: the index is reused.
- Left open: its pages may be inconsistent. It is rebuilt from the chunk folders, and the old index supplies only the
  facts that are slow to read from them.
- Left open while an old index was being read: that read may have crashed the process, so no old index is used.

Each value has a checksum that also covers its key, because LMDB does not detect flipped bits. Names, sizes and times
are not encrypted, because the chunk folders reveal them anyway.
"""

from __future__ import annotations

import struct
import threading
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import lmdb
from blake3 import blake3

from consensus.log.disk import FILE_MODE, NoSpace, RealDisk, read_file, replace_file
from mesh.errors import DiskError, MissingError
from storage.chunks.chunk_index import ChunkEntry, ChunkTotals, Location
from storage.chunks.chunks import NAME_BYTES

FILE = "chunks.lmdb"
PREVIOUS = "earlier.lmdb"
MARK = "left"

MAP_BYTES_MIN = 16 * 1024 * 1024
"""Address space, not memory; holds some 100,000 chunks."""

FULL = 0.8
"""The fill ratio at which the map is doubled. In a full map even a deletion fails."""

CHANGE_BYTES_MAX = 512
"""An upper bound for one entry, including its share of the tree and of the pages that a commit copies."""

_OPEN = b"open"
_READING = b"reading an earlier one"
_ENTRY = struct.Struct("<QIQ")
_PACKED_ENTRY = struct.Struct("<QIQII")  # … and its place
_TOTALS = struct.Struct("<QQ")
_CRC = struct.Struct("<I")
_TOTALS_KEY = b"totals"  # shorter than any chunk name
_SEGMENT_KEY = struct.Struct(">7sI")  # and so are these


class LmdbIndex:
    """The LMDB implementation of `ChunkIndex`. Open at most one per folder, and never keep it across a fork.

    Args:
        folder: A folder that holds only the index.
    """

    def __init__(self, folder: Path) -> None:
        self._path = folder / FILE
        self._disk = RealDisk(folder)
        self._lock = threading.Lock()  # the map may grow only while no thread reads; a call takes about 10 µs
        self._is_intact = True  # no corruption has been found so far
        self._previous: lmdb.Environment | None = None
        mark = self._mark()
        self.is_current = self._path.exists() and mark == self._closed_mark()
        if not self.is_current:
            if mark == _OPEN and self._path.exists():
                replace_file(self._disk, MARK, _READING)
                self._disk.rename(FILE, PREVIOUS)
                self._previous = self._open_previous()
            else:
                self._disk.remove(FILE)
        if self._previous is None:
            self._disk.remove(PREVIOUS)
            replace_file(self._disk, MARK, _OPEN)
        with self._locked():
            self._environment = self._opened()

    def previous(self, prefix: bytes) -> dict[bytes, ChunkEntry]:
        if self._previous is None:
            return {}
        try:
            return self._starting_with(self._previous, prefix)
        except lmdb.Error:
            return {}  # the folders have the same information

    def finish_rebuild(self) -> None:
        if self._previous is not None:
            self._previous.close()
            self._previous = None
            self._is_intact = True  # any corruption was in the old index
            self._disk.remove(PREVIOUS)
            replace_file(self._disk, MARK, _OPEN)
        self.is_current = True

    def get(self, name: bytes) -> ChunkEntry | None:
        with self._locked(), self._environment.begin() as transaction:
            return self._entry(name, transaction.get(name))

    def get_nowait(self, name: bytes) -> ChunkEntry | None:
        if not self._lock.acquire(blocking=False):
            return None
        try:
            with self._environment.begin() as transaction:
                return self._entry(name, transaction.get(name))
        except lmdb.Error:
            return None  # the blocking call reports the error
        finally:
            self._lock.release()

    def get_many(self, names: Sequence[bytes]) -> dict[bytes, ChunkEntry]:
        with self._locked(), self._environment.begin() as transaction:
            found = ((name, self._entry(name, transaction.get(name))) for name in names)
            return {name: entry for name, entry in found if entry is not None}

    def starting_with(self, prefix: bytes) -> dict[bytes, ChunkEntry]:
        with self._locked():
            return self._starting_with(self._environment, prefix)

    def change(self, changes: Mapping[bytes, ChunkEntry | None]) -> None:
        with self._locked():
            self._make_room(len(changes))
            with self._environment.begin(write=True) as transaction:
                sums: dict[bytes, list[int]] = {}
                for name, entry in changes.items():
                    self._count(sums, self._entry(name, transaction.get(name)), -1)
                    self._count(sums, entry, 1)
                    if entry is None:
                        transaction.delete(name)
                    else:
                        transaction.put(name, _checked(name, _packed(entry)))
                for key, (chunks, stored_bytes) in sums.items():
                    known = self._read_totals(transaction, key)
                    chunks, stored_bytes = max(0, known.chunks + chunks), max(0, known.stored_bytes + stored_bytes)
                    if chunks or key == _TOTALS_KEY:
                        transaction.put(key, _checked(key, _TOTALS.pack(chunks, stored_bytes)))
                    else:
                        transaction.delete(key)

    def totals(self, segment: int | None = None) -> ChunkTotals:
        with self._locked(), self._environment.begin() as transaction:
            return self._read_totals(transaction, _TOTALS_KEY if segment is None else _segment_key(segment))

    def close(self, *, is_clean: bool = True) -> None:
        if self._previous is not None:
            self._previous.close()
        with self._locked():
            self._environment.sync(True)
            self._environment.close()
        if not self._is_intact:
            self._disk.remove(MARK)
        elif self.is_current and is_clean:
            with suppress(NoSpace):  # the next start then rebuilds the index
                replace_file(self._disk, MARK, self._closed_mark())

    # --- validation --------------------------------------------------------------------------------------------

    def _mark(self) -> bytes:
        try:
            return read_file(self._disk, MARK)
        except MissingError:
            return b""

    def _closed_mark(self) -> bytes:
        return b"closed " + blake3().update_mmap(self._path).hexdigest().encode()

    def _starting_with(self, environment: lmdb.Environment, prefix: bytes) -> dict[bytes, ChunkEntry]:
        found: dict[bytes, ChunkEntry] = {}
        before = b""
        with environment.begin() as transaction, transaction.cursor() as cursor:
            if not cursor.set_range(prefix):
                return found
            for key, value in cursor:
                if not key.startswith(prefix) or key <= before:  # a tree of old and new pages may have a cycle
                    break
                before = key
                entry = self._entry(key, value) if len(key) == NAME_BYTES else None
                if entry is not None:
                    found[key] = entry
        return found

    def _entry(self, name: bytes, value: bytes | None) -> ChunkEntry | None:
        is_packed = value is not None and len(value) == _PACKED_ENTRY.size + _CRC.size
        packed = self._intact(name, value, _PACKED_ENTRY if is_packed else _ENTRY)
        if packed is None:
            return None
        generation, stored_bytes, checked_s = _ENTRY.unpack_from(packed)
        location = Location(*_PACKED_ENTRY.unpack(packed)[3:]) if is_packed else None
        return ChunkEntry(stored_bytes, generation, checked_s, location)

    @staticmethod
    def _count(sums: dict[bytes, list[int]], entry: ChunkEntry | None, sign: int) -> None:
        """Add a chunk to its totals, or subtract it."""
        if entry is None:
            return
        for key in (_TOTALS_KEY,) if entry.location is None else (_TOTALS_KEY, _segment_key(entry.location.segment)):
            totals = sums.setdefault(key, [0, 0])
            totals[0] += sign
            totals[1] += sign * entry.stored_bytes

    def _read_totals(self, transaction: lmdb.Transaction[bytes], key: bytes) -> ChunkTotals:
        packed = self._intact(key, transaction.get(key), _TOTALS)
        return ChunkTotals(*_TOTALS.unpack(packed)) if packed is not None else ChunkTotals(0, 0)

    def _intact(self, key: bytes, value: bytes | None, shape: struct.Struct) -> bytes | None:
        """Return the value without its checksum, or None if it is missing or corrupt."""
        if value is None:
            return None
        packed = value[: shape.size]
        if value == _checked(key, packed):
            return packed
        self._is_intact = False
        return None

    # --- LMDB --------------------------------------------------------------------------------------------------

    def _opened(self) -> lmdb.Environment:
        size_bytes = self._path.stat().st_size if self._path.exists() else 0
        map_bytes = MAP_BYTES_MIN
        while map_bytes * FULL <= size_bytes:
            map_bytes *= 2
        # LMDB's own locks are not needed: one daemon uses the state directory, and `_lock` serializes its threads.
        return lmdb.open(
            str(self._path), map_size=map_bytes, subdir=False, sync=False, lock=False, readahead=False, mode=FILE_MODE
        )

    def _open_previous(self) -> lmdb.Environment | None:
        try:
            return lmdb.open(str(self._path.with_name(PREVIOUS)), subdir=False, readonly=True, create=False, lock=False)
        except lmdb.Error:
            return None

    def _make_room(self, changes: int) -> None:
        """Grow the map in time. Called with the lock held and outside any transaction."""
        described = self._environment.info()
        page_bytes = self._environment.stat()["psize"]
        needed_bytes = (described["last_pgno"] + 1) * page_bytes + changes * CHANGE_BYTES_MAX
        map_bytes = described["map_size"]
        while map_bytes * FULL < needed_bytes:
            map_bytes *= 2
        if map_bytes != described["map_size"]:
            self._environment.set_mapsize(map_bytes)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Serialize access to LMDB, and translate its errors."""
        with self._lock:
            try:
                yield
            except lmdb.DiskError as error:
                raise NoSpace("the disk is full", why="cannot update the chunk index") from error
            except lmdb.Error as error:
                self._is_intact = False
                hint = "restart the node to rebuild the index"
                raise DiskError("the chunk index failed", why=str(error), hint=hint) from error


def _packed(entry: ChunkEntry) -> bytes:
    if entry.location is None:
        return _ENTRY.pack(entry.generation, entry.stored_bytes, entry.checked_s)
    location = entry.location
    return _PACKED_ENTRY.pack(entry.generation, entry.stored_bytes, entry.checked_s, location.segment, location.offset)


def _segment_key(segment: int) -> bytes:
    return _SEGMENT_KEY.pack(b"segment", segment)


def _checked(key: bytes, packed: bytes) -> bytes:
    return packed + _CRC.pack(zlib.crc32(packed, zlib.crc32(key)))
