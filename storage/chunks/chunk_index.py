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
    is_compared: bool = False  # the name was made of these bytes just now: here, or where a last copy comes from
    may_wait: bool = False  # nobody counts on this copy: a large one need not be durable before it is settled

    def has_its_name(self) -> bool:
        return self.is_compared or name_of(self.ciphertext) == self.name


@dataclass(frozen=True, slots=True)
class Place:
    """The location of a small chunk: its segment (a file shared by many small chunks), and its offset there."""

    segment: int
    offset: int


@dataclass(frozen=True, slots=True)
class ChunkEntry:
    """The index record of a chunk on this node's disk, with its size, location and time of last verification."""

    stored_bytes: int
    generation: int
    checked_s: int  # wall time when its bytes were last compared with its name; 0: not since the index was made
    place: Place | None = None  # None: it has a file of its own


@dataclass(frozen=True, slots=True)
class ChunkTotals:
    chunks: int
    stored_bytes: int


class ChunkIndex(Protocol):
    """Maps chunk names to their index entries. Thread-safe."""

    @property
    def is_current(self) -> bool:
        """Whether it knows all chunks. If not, it was not left in order, and is to be filled from the folders."""

    def earlier(self, prefix: bytes) -> dict[bytes, ChunkEntry]:
        """What was known of chunks before a crash. Perhaps outdated, but a chunk's size never changes."""

    def forget_earlier(self) -> None:
        """It has been filled, and is current."""

    def get(self, name: bytes) -> ChunkEntry | None:
        """What is known of a chunk, if anything is."""

    def get_at_once(self, name: bytes) -> ChunkEntry | None:
        """`get`, if nobody else is in the index just now."""

    def get_many(self, names: Sequence[bytes]) -> dict[bytes, ChunkEntry]:
        """Those that are known."""

    def starting_with(self, prefix: bytes) -> dict[bytes, ChunkEntry]:
        """All whose names begin so."""

    def change(self, changes: Mapping[bytes, ChunkEntry | None]) -> None:
        """Note what these chunks have become, all of them or none; None: it is gone.

        Raises:
            NoSpace: Nothing changed.
            DiskError: The process must end.
        """

    def totals(self, segment: int | None = None) -> ChunkTotals:
        """The sums over all, or over those that lie in this segment."""

    def close(self, *, is_in_order: bool = True) -> None:
        """Leave it in order, so that the next start can rely on it: if it is current, and the folders are in order."""
