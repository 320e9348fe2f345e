"""Stores small chunks in segment files and records their locations in the index, which a scan can rebuild.

A crash may leave two records of one chunk, but never none. The duplicate is marked dead when the store is opened.

The caller must prevent concurrent changes to the same chunks.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from consensus.log.disk import NoSpace
from mesh.errors import DamagedError
from storage.chunks.chunk_index import ChunkEntry, ChunkIndex, Location, NewChunk
from storage.chunks.packed_records import Record, State
from storage.chunks.packed_segments import PackedSegments

SPARSE = 0.5
"""A segment is compacted once at most this share of it is in use."""

MOVED_BYTES = 1024 * 1024
"""The size of one compaction batch. Writers of its chunks wait until it has moved."""


class PackedChunks:
    """The part of `ChunkStore` that handles small chunks, which share segment files.

    Args:
        segments: The segment files.
        index: The chunk index, shared with large chunks.
        now_s: Returns the wall time, to record when a chunk was verified.
    """

    def __init__(self, segments: PackedSegments, index: ChunkIndex, now_s: Callable[[], int]) -> None:
        self._segments = segments
        self._index = index
        self._now_s = now_s
        self._lock = threading.Lock()  # for all that changes a segment
        self.damaged = 0  # found while others were moved

    def put(self, chunks: Sequence[NewChunk]) -> None:
        """Store new chunks durably, with one sync.

        Raises:
            NoSpace: Nothing was stored.
            DiskError: The process must end.
        """
        with self._lock:
            self._add(chunks)

    def get(self, name: bytes, known: ChunkEntry, *, is_verified: bool = True) -> bytes:
        """Return the chunk's ciphertext. Small chunks are always verified. Raises DamagedError or DiskError."""
        return self._segments.read(name, _location(known), known.stored_bytes)

    def get_nowait(self, name: bytes, known: ChunkEntry) -> bytes | None:
        return self._segments.read_cached(name, _location(known), known.stored_bytes)

    def renew(self, name: bytes, known: ChunkEntry, generation: int) -> None:
        """Give a chunk this generation, durably. Raises NoSpace, if the index has no room for it, and DiskError."""
        renewed = replace(known, generation=generation)
        with self._lock:
            self._index.change({name: renewed})
            self._mark({name: renewed}, State.ALIVE)

    def drop(self, name: bytes, known: ChunkEntry) -> None:
        """Remove a chunk, durably. Raises as `renew`."""
        with self._lock:
            self._index.change({name: None})
            self._mark({name: known}, State.DEAD)

    def repair_header(self, name: bytes, known: ChunkEntry) -> None:
        """Rewrite the record header of an intact chunk, if a scan would not find it."""
        found = self._segments.record(_location(known))
        if found is None or (found.name, found.state, found.generation) != (name, State.ALIVE, known.generation):
            with self._lock:
                self._mark({name: known}, State.ALIVE)

    def quarantine(self, name: bytes, known: ChunkEntry) -> None:
        """Discard a corrupt chunk."""
        self.drop(name, known)

    def close(self) -> None:
        self._segments.close()

    def _add(self, chunks: Sequence[NewChunk]) -> None:
        now_s = self._now_s()
        entries = {
            chunk.name: ChunkEntry(len(chunk.ciphertext), chunk.generation, now_s, location)
            for chunk, location in zip(chunks, self._segments.append(chunks), strict=True)
        }
        try:
            self._index.change(entries)
        except NoSpace:
            self._mark(entries, State.DEAD)
            raise

    def _mark(self, entries: Mapping[bytes, ChunkEntry], state: State) -> None:
        by_segment: dict[int, list[Record]] = {}
        for name, entry in entries.items():
            location = _location(entry)
            record = Record(location.offset, location.offset, name, entry.stored_bytes, entry.generation, state)
            by_segment.setdefault(location.segment, []).append(record)
        for segment, records in by_segment.items():
            self._segments.mark(segment, records)

    # --- after a crash -----------------------------------------------------------------------------------------

    def fill_index(self) -> None:
        """Add all packed chunks to the empty index, and discard those that a crash has torn."""
        segments = self._segments.segments()
        for segment in segments:
            records = list(self._segments.records(segment))
            maybe_torn = records[-1].unit_start if records and segment == segments[-1] else None
            alive = [record for record in records if record.state is State.ALIVE]
            known = self._index.get_many([record.name for record in alive])
            changes: dict[bytes, ChunkEntry | None] = {}
            for record in alive:
                entry = self._entry(segment, record)
                duplicate = changes.get(record.name) or known.get(record.name)
                if maybe_torn is not None and record.offset >= maybe_torn and not self._is_intact(record.name, entry):
                    self._mark({record.name: entry}, State.DEAD)
                elif duplicate is not None:
                    changes[record.name] = self._survivor(record.name, duplicate, entry)
                else:
                    changes[record.name] = entry
            self._segments.mark(segment, ())  # syncs the segment, because its writer may have crashed before doing so
            self._index.change(changes)
        if segments:
            self._segments.stop_appending()

    def _entry(self, segment: int, record: Record) -> ChunkEntry:
        previous = self._index.previous(record.name).get(record.name)
        checked_s = previous.checked_s if previous is not None else 0
        return ChunkEntry(record.stored_bytes, record.generation, checked_s, Location(segment, record.offset))

    def _survivor(self, name: bytes, one: ChunkEntry, other: ChunkEntry) -> ChunkEntry:
        """Keep one of two records of a chunk, preferring an intact one and then the newer one."""
        loser, winner = sorted((one, other), key=lambda entry: (self._is_intact(name, entry), entry.generation))
        self._mark({name: loser}, State.DEAD)
        return winner

    def _is_intact(self, name: bytes, entry: ChunkEntry) -> bool:
        try:
            self.get(name, entry)
        except DamagedError:
            return False
        return True

    # --- room --------------------------------------------------------------------------------------------------

    def sparse_segments(self) -> list[int]:
        """See `ChunkStore.sparse_segments`. The last one is still being filled."""
        return [
            segment
            for segment in self._segments.segments()[:-1]
            if self._index.totals(segment).stored_bytes <= self._segments.size_bytes(segment) * SPARSE
        ]

    def batches(self, segment: int) -> Iterator[list[Record]]:
        """Yield a segment's live records in batches. Move each batch before taking the next."""
        yield from _in_batches(record for record in self._segments.records(segment) if record.state is State.ALIVE)
        if self._index.totals(segment).chunks:
            yield from _in_batches(self._without_header(segment))

    def _without_header(self, segment: int) -> Iterator[Record]:
        """Yield the chunks of a segment that only the index lists, because their headers are corrupt."""
        for prefix in range(256):
            for name, entry in self._index.starting_with(bytes((prefix,))).items():
                if entry.location is not None and entry.location.segment == segment:
                    yield Record(
                        entry.location.offset, entry.location.offset, name, entry.stored_bytes, entry.generation
                    )

    def move(self, segment: int, records: Iterable[Record]) -> int:
        """Append those records that are still live to the last segment, and return their size in bytes.

        Raises:
            NoSpace: Nothing moved.
            DiskError: The process must end.
        """
        with self._lock:
            records = list(records)
            known = self._index.get_many([record.name for record in records])
            moving: list[NewChunk] = []
            before: dict[bytes, ChunkEntry] = {}
            for record in records:
                here = ChunkEntry(record.stored_bytes, record.generation, 0, Location(segment, record.offset))
                entry = known.get(record.name)
                if entry is None and self._segments.record(_location(here)) == record:
                    entry = here  # it was not deleted meanwhile: the index has lost it
                if entry is None or entry.location != here.location:
                    continue
                try:
                    ciphertext = self.get(record.name, entry)
                except DamagedError:
                    self._index.change({record.name: None})
                    self.damaged += 1
                    continue
                moving.append(NewChunk(record.name, ciphertext, entry.generation))
                before[record.name] = entry
            if moving:
                self._add(moving)
                self._mark(before, State.DEAD)
            return sum(len(chunk.ciphertext) for chunk in moving)

    def remove(self, segment: int) -> None:
        """Delete a segment whose live chunks have all moved."""
        with self._lock:
            if not self._index.totals(segment).chunks:
                self._segments.remove(segment)


def _in_batches(records: Iterable[Record]) -> Iterator[list[Record]]:
    part: list[Record] = []
    part_bytes = 0
    for record in records:
        part.append(record)
        part_bytes += record.stored_bytes
        if part_bytes >= MOVED_BYTES:
            yield part
            part, part_bytes = [], 0
    if part:
        yield part


def _location(entry: ChunkEntry) -> Location:
    assert entry.location is not None, "it has a file of its own"
    return entry.location
