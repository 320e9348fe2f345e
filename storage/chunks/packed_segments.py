"""Segment files that each hold many small chunks, so that a batch of chunks costs one fsync and no new file.

A segment is filled to its size limit before the next one starts. It is preallocated with zeroes in steps, so most
writes change neither its length nor its block allocation, which cuts the fsync time to a third. Only record headers are
ever overwritten (see `storage.chunks.packed_records`).

Source: Beaver et al., "Finding a needle in Haystack" (OSDI'10), for many small objects in few large files.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from consensus.log.disk import Disk, File, NoSpace, is_unreadable
from mesh.errors import DiskError, MissingError
from storage.chunks.chunk_index import Location, NewChunk
from storage.chunks.chunks import BLOCK_BYTES, damaged, name_of
from storage.chunks.packed_records import (
    HEADER_BYTES,
    Record,
    find_record,
    pack_header,
    parse_header,
    record_bytes,
)

SEGMENT_BYTES = 64 * 1024 * 1024
"""The size limit of a segment, which bounds the work of compacting one."""

STEP_BYTES = 1024 * 1024
"""The amount by which a segment grows, and so the most space that it wastes."""

SEARCHED_BYTES = 64 * 1024
"""The size of one read in the search for the next record after a corrupt header."""

_FILE = re.compile(r"([0-9a-f]{8})\.chunks")


@dataclass(slots=True)
class _Last:
    """The open segment file to which new small chunks are appended, and its write position."""

    segment: int
    file: File
    end: int  # where the next record begins
    size_bytes: int  # with the zeroes behind it


class PackedSegments:
    """Manages a node's segments: files that each hold many small chunks.

    Reads are thread-safe; all other calls must be serialized.

    Args:
        disk: A folder that holds only the segments.
        segment_bytes: The size limit of a segment.
        step_bytes: The amount that is preallocated at a time.
    """

    def __init__(self, disk: Disk, *, segment_bytes: int = SEGMENT_BYTES, step_bytes: int = STEP_BYTES) -> None:
        self._disk = disk
        self._segment_bytes = segment_bytes
        self._step_bytes = step_bytes
        self._last: _Last | None = None  # opened on first use
        self._may_append = True  # whether to append to an earlier process's last segment

    def segments(self) -> list[int]:
        """Return the segment numbers. The last segment is the one being filled."""
        return [int(found[1], 16) for file in self._disk.list() if (found := _FILE.fullmatch(file))]

    def size_bytes(self, segment: int) -> int:
        with self._opened(segment) as file:
            return self._disk.size(file)

    # --- writing -----------------------------------------------------------------------------------------------

    def append(self, chunks: Sequence[NewChunk]) -> list[Location]:
        """Store chunks durably with one sync, and return their locations.

        Raises:
            NoSpace: None of them was stored.
            DiskError: The process must end.
        """
        needed_bytes = sum(record_bytes(len(chunk.ciphertext)) for chunk in chunks)
        last = self._last_with_room(needed_bytes)
        is_longer = last.end + needed_bytes > last.size_bytes
        if is_longer:
            self._grow(last, last.end + needed_bytes)
        parts: list[bytes] = []
        locations: list[Location] = []
        offset = last.end
        for chunk in chunks:
            record = Record(offset, last.end, chunk.name, len(chunk.ciphertext), chunk.generation)
            padding = bytes(record.end - offset - HEADER_BYTES - len(chunk.ciphertext))
            parts += (pack_header(record, last.segment), chunk.ciphertext, padding)
            locations.append(Location(last.segment, offset))
            offset = record.end
        if is_longer:
            self._disk.pwrite(last.file, last.end, b"".join(parts))
            self._disk.fsync(last.file)  # the zeroes, too
        else:
            self._disk.pwrite_synced(last.file, last.end, b"".join(parts))
        if not last.end:
            self._disk.sync_folder()
        last.end = offset
        return locations

    def mark(self, segment: int, records: Iterable[Record]) -> None:
        """Rewrite the headers of these records durably. No other part of a record ever changes.

        Raises:
            DiskError: The process must end.
        """
        try:
            with self._opened(segment) as file:
                for record in records:
                    if self._is_readable(file, record):
                        # All before it is durable by now, whatever it was when the record was written.
                        header = pack_header(replace(record, unit_start=record.offset), segment)
                        self._disk.pwrite(file, record.offset, header)
                self._disk.fsync(file)
        except MissingError:
            if self._last is not None and self._last.segment == segment:
                self.close()  # the file was deleted, so further appends would be lost too

    def _is_readable(self, file: File, record: Record) -> bool:
        """Return whether a scan can read this header. An unreadable page cannot be written either."""
        try:
            return bool(self._disk.read(file, record.offset, HEADER_BYTES))
        except DiskError as error:
            if is_unreadable(error):
                return False
            raise

    def stop_appending(self) -> None:
        """Stop appending to the existing segments after a crash, because their tails may hold garbage.

        The list of segments is durable when this returns.
        """
        self._may_append = False
        self._disk.sync_folder()

    def remove(self, segment: int) -> None:
        """Delete a segment other than the last. Its records are all dead, so it may safely reappear after a crash."""
        self._disk.remove(_file_name(segment))

    def close(self) -> None:
        if self._last is not None:
            self._disk.close(self._last.file)
            self._last = None

    def _last_with_room(self, needed_bytes: int) -> _Last:
        """Return the segment to which `needed_bytes` can be appended, creating one if necessary."""
        last = self._last or (self._found_last() if self._may_append else None)
        if last is None or (last.end and last.end + needed_bytes > self._segment_bytes):
            self.close()
            segment = max(self.segments(), default=-1) + 1
            last = _Last(segment, self._disk.create(_file_name(segment)), 0, 0)
        self._last = last
        return last

    def _found_last(self) -> _Last | None:
        """Open the last segment that an earlier process left."""
        segments = self.segments()
        if not segments:
            return None
        end = 0
        for record in self.records(segments[-1]):
            end = record.end
        file = self._disk.open(_file_name(segments[-1]))
        return _Last(segments[-1], file, end, self._disk.size(file))

    def _grow(self, last: _Last, needed_bytes: int) -> None:
        wanted_bytes = -(-needed_bytes // self._step_bytes) * self._step_bytes
        try:
            self._disk.preallocate(last.file, wanted_bytes)
        except NoSpace:
            if not last.end:  # remove an empty segment
                self.close()
                self._disk.remove(_file_name(last.segment))
            raise
        last.size_bytes = wanted_bytes

    # --- reading -----------------------------------------------------------------------------------------------

    def read(self, name: bytes, location: Location, stored_bytes: int) -> bytes:
        """Return the verified ciphertext at a location.

        Raises:
            DamagedError: The bytes are corrupt or missing.
        """
        try:
            with self._opened(location.segment) as file:
                found = self._disk.read(file, location.offset + HEADER_BYTES, stored_bytes)
        except MissingError as error:
            raise damaged(name, "its segment file is missing") from error
        except DiskError as error:
            if is_unreadable(error):
                raise damaged(name, "the disk cannot read it") from error
            raise
        if name_of(found) != name:
            raise damaged(name, "its checksum does not match")
        return found

    def read_cached(self, name: bytes, location: Location, stored_bytes: int) -> bytes | None:
        """Like `read`, but return None if the disk would block or the chunk does not verify."""
        try:
            with self._opened(location.segment) as file:
                found = self._disk.read_cached(file, location.offset + HEADER_BYTES, stored_bytes)
        except MissingError:
            return None
        return bytes(found) if found is not None and name_of(found) == name else None

    def record(self, location: Location) -> Record | None:
        """Return the record that a scan would find at a location."""
        with self._opened(location.segment) as file:
            return parse_header(self._readable(file, location.offset, HEADER_BYTES), location.segment, location.offset)

    def records(self, segment: int) -> Iterator[Record]:
        """Yield a segment's records in order, including dead ones."""
        with self._opened(segment) as file:
            size_bytes = self._disk.size(file)
            offset = 0
            while offset < size_bytes:
                record = parse_header(self._readable(file, offset, HEADER_BYTES), segment, offset)
                if record is None:
                    record = self._next_record(file, segment, offset, size_bytes)
                    if record is None:
                        return
                yield record
                offset = record.end

    def _next_record(self, file: File, segment: int, offset: int, size_bytes: int) -> Record | None:
        """Return the first valid record after a corrupt header."""
        for start in range(offset, size_bytes, SEARCHED_BYTES):
            record = find_record(self._readable(file, start, SEARCHED_BYTES), segment, start)
            if record is not None:
                return record
        return None

    def _readable(self, file: File, offset: int, size_bytes: int) -> bytes:
        """Read a range, with zeroes for unreadable blocks, so that one bad sector does not hide a whole segment."""
        try:
            return self._disk.read(file, offset, size_bytes)
        except DiskError as error:
            if not is_unreadable(error):
                raise
        if size_bytes <= BLOCK_BYTES:
            return bytes(size_bytes)
        blocks = range(offset, offset + size_bytes, BLOCK_BYTES)
        return b"".join(self._readable(file, start, BLOCK_BYTES) for start in blocks)

    @contextmanager
    def _opened(self, segment: int) -> Iterator[File]:
        file = self._disk.open(_file_name(segment))
        try:
            yield file
        finally:
            self._disk.close(file)


def _file_name(segment: int) -> str:
    return f"{segment:08x}.chunks"
