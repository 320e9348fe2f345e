"""Opens the local chunk store on first use, so a node that never stored a file creates no index and loads no LMDB."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from mesh.errors import FreecloudError, MissingError
from storage.chunks.chunk_index import NewChunk
from storage.chunks.chunk_store import ChunkStatistics, ChunkStore, Decrypt
from storage.chunks.chunks import Plain
from storage.replication.placement import before, partition_of_chunk

RESERVE_BYTES = 256 * 1024 * 1024
"""The disk space that chunks leave free for the node's Raft log and state."""


class LazyChunkStore:
    """A thread-safe wrapper that opens the `ChunkStore` on first use and forwards calls to it."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._opening = threading.Lock()
        self._store: ChunkStore | None = None
        self._first_generation = 0  # of a new chunk; above that of every copy that was given up

    def put(self, name: bytes, ciphertext: bytes, *, is_verified: bool = False, defer_sync: bool = False) -> None:
        """Store a chunk durably. An existing chunk gets a new generation, which restarts its grace period in garbage
        collection.

        Raises as `ChunkStore.put`.
        """
        store = self._opened()
        generation = self._next_generation(store.has((name,)), name)
        store.put(name, ciphertext, generation=generation, is_verified=is_verified, defer_sync=defer_sync)

    def put_many(self, chunks: Sequence[tuple[bytes, bytes]]) -> list[FreecloudError | None]:
        """Store several (name, ciphertext) pairs. Return for each None, or the error that `put` would have raised.

        Raises:
            DiskError: The process must end.
        """
        store = self._opened()
        known = store.has([name for name, _ in chunks])
        new = [NewChunk(name, ciphertext, self._next_generation(known, name)) for name, ciphertext in chunks]
        return [*store.put_many(new)]

    def _next_generation(self, known: Mapping[bytes, int], name: bytes) -> int:
        return known[name] + 1 if name in known else self._first_generation

    def renew(self, name: bytes) -> None:
        """Verify a chunk and give it a new generation. Raises as `get` and `put`."""
        self.put(name, self.get(name), is_verified=True)

    def unsynced(self) -> list[bytes]:
        return [] if self._store is None else self._store.unsynced()

    def sync(self, name: bytes) -> None:
        self._opened().sync(name)

    def get(self, name: bytes) -> bytes:
        store = self._opened_if_used()
        if store is None:
            raise MissingError(f"chunk {name.hex()} is not stored on this node")
        return store.get(name)

    def get_each_decrypted(self, wanted: Mapping[bytes, Decrypt]) -> dict[bytes, Plain]:
        """Call `ChunkStore.get_decrypted` for each of these chunks that is stored here."""
        return {name: self._opened().get_decrypted(name, wanted[name]) for name in self.has(list(wanted))}

    def get_decrypted_nowait(self, name: bytes, decrypt: Decrypt) -> Plain | None:
        return None if self._store is None else self._store.get_decrypted_nowait(name, decrypt)

    def get_nowait(self, name: bytes) -> bytes | None:
        return None if self._store is None else self._store.get_nowait(name)

    def has(self, names: Sequence[bytes]) -> dict[bytes, int]:
        store = self._opened_if_used()
        return {} if store is None else store.has(names)

    def size_of(self, names: Sequence[bytes]) -> int:
        return self._opened().size_of(names)

    def unverified_for(self, names: Sequence[bytes], seconds: float) -> list[bytes]:
        return self._opened().unverified_for(names, seconds)

    def check(self, name: bytes) -> None:
        self._opened().check(name)

    def delete(self, name: bytes, *, generation: int | None = None) -> bool:
        store = self._opened_if_used()
        return store is not None and store.delete(name, generation=generation)

    def give_up(self, name: bytes, *, generation: int) -> bool:
        """Like `delete`, for a chunk that may be stored again while another task remembers its generation."""
        with self._opening:
            self._first_generation = max(self._first_generation, generation + 1)
        return self.delete(name, generation=generation)

    def names(self, *, after: bytes = b"", last: bytes = b"") -> Iterator[bytes]:
        store = self._opened_if_used()
        return iter(()) if store is None else store.names(after=after, last=last)

    def names_in(self, partitions: Sequence[int], after: bytes, limit: int) -> tuple[bytes, ...]:
        """Return up to `limit` names after `after` in these partitions, which must be ascending."""
        found: list[bytes] = []
        for partition in partitions:
            if after and partition < partition_of_chunk(after):
                continue
            found += self.names(after=max(after, before(partition)), last=before(partition + 1))
            if len(found) >= limit:
                break
        return tuple(found[:limit])

    def sparse_segments(self) -> list[int]:
        store = self._opened_if_used()
        return [] if store is None else store.sparse_segments()

    def compact(self, segment: int) -> Iterator[int]:
        return self._opened().compact(segment)

    def statistics(self) -> ChunkStatistics:
        """Return the statistics without blocking. They are zero until the store is open."""
        return ChunkStatistics(0, 0, 0) if self._store is None else self._store.statistics()

    def stored_bytes(self) -> int | None:
        """Return the size of all chunks without opening the store, or None if it has chunks and is not open yet."""
        if self._store is None and any(self._folder.iterdir()):
            return None
        return self.statistics().stored_bytes

    def count(self) -> ChunkStatistics:
        """Open the store if it has chunks, and return its statistics. After a crash this may take long."""
        self._opened_if_used()
        return self.statistics()

    def close(self) -> None:
        with self._opening:
            if self._store is not None:
                self._store.close()
                self._store = None

    def _opened_if_used(self) -> ChunkStore | None:
        is_used = self._store is not None or any(self._folder.iterdir())
        return self._opened() if is_used else None

    def _opened(self) -> ChunkStore:
        with self._opening:
            if self._store is None:
                self._store = ChunkStore.open(self._folder, reserve_bytes=RESERVE_BYTES)
            return self._store
