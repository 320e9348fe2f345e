"""A node's chunk store: one file per large chunk, segment files for small chunks, and a rebuildable index.

A chunk survives a power failure once `put` returns, unless the caller passed `defer_sync`. A large chunk is written to
a temporary file, synced with its folder and renamed to its hash (`storage.chunks.plain_chunks`). For small chunks see
`storage.chunks.packed_segments`. Every read verifies the bytes. A corrupt chunk is quarantined and reported as damaged,
so that a good copy is fetched from another node. The store needs no key, so untrusted nodes use it too.

A *generation* keeps a delayed deletion from removing a chunk that was stored again in the meantime: a put can raise the
chunk's generation, and a deletion names the generation that it applies to.

All calls block and run in worker threads. Writes to chunks with the same name prefix are serialized. Reads do not wait
for them.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import takewhile
from pathlib import Path

from consensus.log.disk import NoSpace
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, DiskError, FreecloudError, MissingError
from storage.chunks.chunk_folders import FOLDERS, ChunkFolders, RealFolders
from storage.chunks.chunk_index import ChunkEntry, ChunkIndex, NewChunk
from storage.chunks.chunks import CIPHERTEXT_BYTES_MAX, Plain, misnamed
from storage.chunks.packed_chunks import PackedChunks
from storage.chunks.packed_segments import PackedSegments
from storage.chunks.plain_chunks import PlainChunks

PACKED_BYTES_MAX = 128 * 1024
"""The largest ciphertext that is packed into a segment. A larger chunk has its own file."""

INDEX, PACKED = "index", "packed"
"""The folders of the index and of the segments, beside the folders of the chunk files."""

CLOSE_S = 3.0
"""The time that `close` spends syncing chunks that are not durable yet, so that the daemon stops promptly."""

Decrypt = Callable[[bytes | bytearray], Plain]
"""Decrypts a chunk."""


@dataclass(frozen=True, slots=True)
class ChunkStatistics:
    chunks: int
    stored_bytes: int
    damaged: int  # found since the store was opened


class ChunkStore:
    """The chunks on one node's disk. Create it with `ChunkStore.open`. It is thread-safe until closed.

    Args:
        folders: The folders that hold the chunk files.
        index: The chunks' metadata.
        reserve_bytes: Chunks are rejected while less space is free, to leave room for the node's Raft log and state.
        wall_clock: Returns Unix time in seconds, to record when a chunk was verified.
        packed_bytes_max: The largest ciphertext that is packed into a segment.
        segments: The segment files; by default in a folder next to the chunk folders.
    """

    def __init__(
        self,
        folders: ChunkFolders,
        index: ChunkIndex,
        *,
        reserve_bytes: int,
        wall_clock: Callable[[], float] = time.time,
        packed_bytes_max: int = PACKED_BYTES_MAX,
        segments: PackedSegments | None = None,
    ) -> None:
        self._folders = folders
        self._index = index
        self._reserve_bytes = reserve_bytes
        self._wall_clock = wall_clock
        self._packed_bytes_max = packed_bytes_max
        self._locks = tuple(threading.Lock() for _ in range(FOLDERS))
        self._damaged = [0] * FOLDERS  # one counter per lock
        self._failure: str | None = None
        self._plain = PlainChunks(folders, index, self._now_s)
        self._packed = PackedChunks(segments or PackedSegments(folders.folder(PACKED)), index, self._now_s)
        if not index.is_current:
            self._packed.fill_index()
            self._plain.reconcile_all()
            index.finish_rebuild()

    @classmethod
    def open(cls, folder: Path, *, reserve_bytes: int) -> ChunkStore:
        """Open the store in a folder, or create one if the folder is empty.

        After a crash the index is rebuilt first, which takes seconds for a hundred thousand chunks.

        Raises:
            DiskError: The disk failed.
            NoSpace: There is no room even for an empty index.
        """
        # Imported late, so that a node without files does not load LMDB.
        from storage.chunks.lmdb_index import LmdbIndex

        folders = RealFolders(folder)
        index = LmdbIndex(folder / INDEX)
        try:
            return cls(folders, index, reserve_bytes=reserve_bytes)
        except FreecloudError:
            index.close()  # the next attempt may be in this process
            raise

    def put(
        self,
        name: bytes,
        ciphertext: bytes,
        *,
        generation: int = 0,
        is_verified: bool = False,
        defer_sync: bool = False,
    ) -> None:
        """Store a chunk durably. An intact existing copy is not rewritten.

        Args:
            name: BLAKE3 of the ciphertext.
            ciphertext: The output of a `ChunkCipher`.
            generation: An existing copy with a lower generation is raised to this one.
            is_verified, defer_sync: See `NewChunk`.

        Raises:
            DamagedError: The ciphertext does not have that name.
            NoSpace: Nothing was stored.
            DiskError: The process must end.
        """
        (refused,) = self.put_many((NewChunk(name, ciphertext, generation, is_verified, defer_sync),))
        if refused is not None:
            raise refused

    def put_many(self, chunks: Sequence[NewChunk]) -> list[DamagedError | NoSpace | None]:
        """Store several chunks, with one sync for all small new ones.

        Returns:
            For each chunk, None or the error that `put` would have raised.

        Raises:
            DiskError: The process must end.
        """
        outcomes: dict[int, DamagedError | NoSpace | None] = {
            number: misnamed(chunk.name)
            for number, chunk in enumerate(chunks)
            if len(chunk.ciphertext) > CIPHERTEXT_BYTES_MAX or not (self._is_large(chunk) or chunk.matches_name())
        }
        new: dict[bytes, NewChunk] = {}
        names = [chunk.name for chunk in chunks]
        with self._locked(names):
            small = [chunk.name for chunk in chunks if not self._is_large(chunk)]
            known = self._index.get_many(small) if small else {}
            for number, chunk in enumerate(chunks):
                if number in outcomes:
                    continue
                if chunk.name in known or self._is_large(chunk):
                    outcomes[number] = _refusal(partial(self._put_one, chunk))
                elif chunk.name not in new or chunk.generation > new[chunk.name].generation:
                    new[chunk.name] = chunk
            refused = _refusal(partial(self._put_new, tuple(new.values()))) if new else None
        return [outcomes.get(number, refused) for number in range(len(chunks))]

    def unsynced(self) -> list[bytes]:
        """List the chunks that a power cut could lose. This never blocks."""
        return self._plain.unsynced()

    def sync(self, name: bytes) -> None:
        """Make an unsynced chunk durable, if it still exists. Raises DiskError if the process must end."""
        with self._locked((name,)), suppress(NoSpace):  # from the index; the next lookup corrects it
            self._plain.sync(name)

    def get(self, name: bytes) -> bytes:
        """Return a chunk's verified ciphertext.

        Raises:
            MissingError: The chunk is not stored here.
            DamagedError: The copy was corrupt and has been quarantined. Fetch another copy and `put` it.
            DiskError: The process must end.
        """
        known = self._index.get(name)
        if known is not None:
            # If the chunk was moved, removed or corrupted meanwhile, the locked read below finds out which.
            with suppress(MissingError, DamagedError):
                return self._store_of(known).get(name, known)
        return self._get_locked(name)

    def get_decrypted(self, name: bytes, decrypt: Decrypt) -> Plain:
        """Read a chunk and return the result of `decrypt`. Raises as `get`.

        Args:
            decrypt: Must raise DamagedError for altered bytes. The chunk's hash is then checked only after such an
                the error, which halves the time.
        """
        known = self._index.get(name)
        if known is not None:
            with suppress(MissingError, DamagedError):
                return decrypt(self._store_of(known).get(name, known, is_verified=False))
        return decrypt(self._get_locked(name))

    def get_decrypted_nowait(self, name: bytes, decrypt: Decrypt) -> Plain | None:
        """Like `get_decrypted`, but return None instead of waiting for the disk or another thread."""
        known = self._index.get_nowait(name)
        ciphertext = None if known is None else self._store_of(known).get_nowait(name, known)
        with suppress(DamagedError):
            return None if ciphertext is None else decrypt(ciphertext)
        return None

    def get_nowait(self, name: bytes) -> bytes | None:
        """Like `get`, but never wait for the disk or another thread.

        None means only that the caller must use `get`, as it always must for a large chunk.
        """
        known = self._index.get_nowait(name)
        return None if known is None or known.location is None else self._packed.get_nowait(name, known)

    def has(self, names: Sequence[bytes]) -> dict[bytes, int]:
        """Return the generation of each of these chunks that is stored here."""
        return {name: entry.generation for name, entry in self._index.get_many(names).items()}

    def size_of(self, names: Sequence[bytes]) -> int:
        """Add up the stored bytes of those of these chunks that are here."""
        return sum(entry.stored_bytes for entry in self._index.get_many(names).values())

    def unverified_for(self, names: Sequence[bytes], seconds: float) -> list[bytes]:
        """List the chunks that have not been verified for `seconds`, or that the index has lost."""
        known = self._index.get_many(names)
        since = self._now_s() - seconds
        return [name for name in names if name not in known or known[name].checked_s <= since]

    def check(self, name: bytes) -> None:
        """Verify a chunk, and record the time. Raises as `get`."""
        if self._index.get(name) is None:
            with self._locked((name,)):
                self._plain.reconcile(name)  # the name came from the folder, so the index has lost it
        self.get(name)
        with self._locked((name,)):
            known = self._index.get(name)
            if known is not None:
                if known.location is not None:
                    self._packed.repair_header(name, known)
                self._index.change({name: replace(known, checked_s=self._now_s())})

    def delete(self, name: bytes, *, generation: int | None = None) -> bool:
        """Delete a chunk, and return whether it was stored in this generation or an older one.

        Args:
            name: The chunk's name.
            generation: A copy with a higher generation was stored later, and is kept. None deletes any copy.

        Raises:
            NoSpace: The chunk was not deleted, because the index has no room to record that.
            DiskError: The process must end.
        """
        with self._locked((name,)):
            known = self._lookup(name)
            if known is None:
                self._plain.delete_damaged(name)
                return False
            if generation is not None and known.generation > generation:
                return False
            self._store_of(known).drop(name, known)
            return True

    def names(self, *, after: bytes = b"", last: bytes = b"") -> Iterator[bytes]:
        """Yield the names of all chunks in order, reading one folder at a time.

        Args:
            after: Start after this name, at which an earlier scan stopped.
            last: Stop after this name; b"" means no limit.
        """
        for first in range(after[0] if after else 0, last[0] + 1 if last else FOLDERS):
            prefix = bytes((first,))
            known = self._index.starting_with(prefix)
            found = self._plain.names(prefix.hex())
            found.update(name for name, entry in known.items() if entry.location is not None)
            yield from sorted(name for name in found if name > after and (not last or name <= last))

    def sparse_segments(self) -> list[int]:
        """List the segments that have so few live chunks that compacting them is worthwhile."""
        return self._packed.sparse_segments()

    def compact(self, segment: int) -> Iterator[int]:
        """Move a segment's live chunks to another segment, and delete it.

        Each step moves about a MiB at most and yields its size, so that the caller sets the pace.

        Raises:
            NoSpace: The disk is full. The chunks that have already moved stay moved.
            DiskError: The process must end.
        """
        for records in self._packed.batches(segment):
            with self._locked([record.name for record in records]):
                moved_bytes = self._packed.move(segment, records)
            yield moved_bytes
        self._packed.remove(segment)

    def statistics(self) -> ChunkStatistics:
        totals = self._index.totals()
        return ChunkStatistics(totals.chunks, totals.stored_bytes, sum(self._damaged) + self._packed.damaged)

    def room_bytes(self) -> int:
        """Return the free space above the reserve. It is negative once the reserve is in use."""
        return self._folders.free_bytes() - self._reserve_bytes

    def close(self) -> None:
        """Close the store cleanly. No other call may be in progress or follow."""
        until = time.monotonic() + CLOSE_S
        with suppress(DiskError):  # the next start finds the remaining chunks in the folders
            for name in takewhile(lambda _: time.monotonic() < until, self.unsynced()):
                self.sync(name)
        self._packed.close()
        self._index.close(is_clean=not self.unsynced())

    # --- one chunk ---------------------------------------------------------------------------------------------

    @contextmanager
    def _locked(self, names: Sequence[bytes]) -> Iterator[None]:
        """Lock these chunks against other writers. A DiskError in the block disables the store."""
        with ExitStack() as stack:
            for first in sorted({name[0] for name in names}):  # in order, to avoid deadlocks
                stack.enter_context(self._locks[first])
            if self._failure is not None:
                raise DiskError(
                    "the chunk store is unavailable after a disk error", why=self._failure, hint="restart the node"
                )
            try:
                yield
            except DiskError as error:
                self._failure = str(error)
                raise

    def _is_large(self, chunk: NewChunk) -> bool:
        """Return whether a chunk gets its own file, in which case it is verified while it is written."""
        return len(chunk.ciphertext) > self._packed_bytes_max

    def _store_of(self, known: ChunkEntry) -> PlainChunks | PackedChunks:
        """Return the part of the store that holds this chunk."""
        return self._plain if known.location is None else self._packed

    def _get_locked(self, name: bytes) -> bytes:
        with self._locked((name,)):
            known = self._lookup(name)
            if known is None:
                raise MissingError(f"chunk {name.hex()} is not stored on this node")
            try:
                return self._store_of(known).get(name, known)
            except DamagedError:
                self._quarantine(name, known)
                raise

    def _lookup(self, name: bytes, generation: int = 0) -> ChunkEntry | None:
        """Return a chunk's index entry, first correcting the index if it disagrees with the folder."""
        known = self._index.get(name)
        if known is not None and known.location is not None:
            return known
        if self._plain.has_file(name, known.generation if known else generation) == (known is not None):
            return known
        self._plain.reconcile(name)
        return self._index.get(name)

    def _put_one(self, chunk: NewChunk) -> None:
        """Store a chunk that is large or already exists."""
        self._plain.sync(chunk.name)
        known = self._lookup(chunk.name, chunk.generation)
        if known is not None and self._is_intact(chunk.name, known):
            if not chunk.matches_name():
                raise misnamed(chunk.name)
            if chunk.generation > known.generation:
                self._store_of(known).renew(chunk.name, known, chunk.generation)
            return
        self._put_new((chunk,))

    def _put_new(self, chunks: Sequence[NewChunk]) -> None:
        """Store new chunks: either one large chunk, or any number of small ones."""
        self._refuse_below_reserve(sum(len(chunk.ciphertext) for chunk in chunks))
        if self._is_large(chunks[0]):
            self._plain.put(chunks[0])
        else:
            self._packed.put(chunks)

    def _is_intact(self, name: bytes, known: ChunkEntry) -> bool:
        """Return whether the stored copy is intact, and quarantine it if it is not."""
        try:
            self._store_of(known).get(name, known)
        except DamagedError:
            self._quarantine(name, known)
            return False
        return True

    def _quarantine(self, name: bytes, known: ChunkEntry) -> None:
        self._store_of(known).quarantine(name, known)
        self._damaged[name[0]] += 1

    def _refuse_below_reserve(self, size_bytes: int) -> None:
        if self.room_bytes() < size_bytes:
            why = f"the last {self._reserve_bytes // 2**20} MiB of its disk are reserved"
            raise NoSpace(
                "this node has no disk space for more chunks",
                why=why,
                hint="free some disk space or remove stored files; see `freecloud disk` and `freecloud storage status`",
            )

    def _now_s(self) -> int:
        return int(self._wall_clock())


def _refusal(store: Callable[[], None]) -> DamagedError | NoSpace | None:
    """Call `store`, and return the error if it fails."""
    try:
        store()
    except (DamagedError, NoSpace) as error:
        return error
    return None
