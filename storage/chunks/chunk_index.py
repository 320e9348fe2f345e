"""The interface of the local chunk index: each chunk's size, generation, location and time of last verification.

The index is a cache that a scan of the chunk folders can rebuild. It may miss a chunk that exists or list one that is
gone, so a caller that needs certainty checks the folder.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from mesh.dataclass import dataclass
from storage.chunks.chunks import name_of


@dataclass(frozen=True, slots=True)
class NewChunk:
    """A chunk to be written to the local store."""

    name: bytes  # BLAKE3 of the ciphertext
    ciphertext: bytes
    generation: int = 0
    is_verified: bool = False  # the name was just computed from these bytes, here or by the sender
    defer_sync: bool = False  # no quorum counts this copy, so a large one need not be durable until it is synced

    def matches_name(self) -> bool:
        return self.is_verified or name_of(self.ciphertext) == self.name


@dataclass(frozen=True, slots=True)
class Location:
    """The location of a small chunk: its segment (a file shared by many small chunks), and its offset there."""

    segment: int
    offset: int


@dataclass(frozen=True, slots=True)
class ChunkEntry:
    """The index record of a chunk on this node's disk, with its size, location and time of last verification."""

    stored_bytes: int
    generation: int
    checked_s: int  # wall time of the last verification; 0: none since the index was built
    location: Location | None = None  # None: it has a file of its own


@dataclass(frozen=True, slots=True)
class ChunkTotals:
    chunks: int
    stored_bytes: int


class ChunkIndex(Protocol):
    """Maps chunk names to their index entries. Thread-safe."""

    @property
    def is_current(self) -> bool:
        """Whether the index lists all chunks. If not, it was not closed cleanly and must be rebuilt."""

    def previous(self, prefix: bytes) -> dict[bytes, ChunkEntry]:
        """Return the entries from before a crash. They may be outdated, but a chunk's size never changes."""

    def finish_rebuild(self) -> None:
        """Mark the rebuild as finished, and delete the index from before the crash."""

    def get(self, name: bytes) -> ChunkEntry | None:
        """Return a chunk's entry, or None."""

    def get_nowait(self, name: bytes) -> ChunkEntry | None:
        """Like `get`, but return None if another thread is using the index."""

    def get_many(self, names: Sequence[bytes]) -> dict[bytes, ChunkEntry]:
        """Return the entries of those chunks that the index lists."""

    def starting_with(self, prefix: bytes) -> dict[bytes, ChunkEntry]:
        """Return the entries of all chunks whose names have this prefix."""

    def change(self, changes: Mapping[bytes, ChunkEntry | None]) -> None:
        """Update these entries atomically. None deletes an entry.

        Raises:
            NoSpace: Nothing changed.
            DiskError: The process must end.
        """

    def totals(self, segment: int | None = None) -> ChunkTotals:
        """Return the totals of all chunks, or of those in one segment."""

    def close(self, *, is_clean: bool = True) -> None:
        """Close the index. The next start relies on it only if it is current and `is_clean` is set."""
