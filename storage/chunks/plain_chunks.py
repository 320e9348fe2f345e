"""Stores each large chunk in a file named by its hash (see `storage.chunks.chunk_folders`).

The caller must prevent concurrent changes to chunks in the same folder.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from consensus.log.disk import Disk, NoSpace, is_unreadable, read_file
from mesh.errors import DamagedError, DiskError, MissingError
from storage.chunks.chunk_folders import (
    DAMAGED,
    TEMPORARY,
    ChunkFolders,
    file_name,
    folder_name,
    generations,
    leftovers,
)
from storage.chunks.chunk_index import ChunkEntry, ChunkIndex, NewChunk
from storage.chunks.chunks import CIPHERTEXT_BYTES_MAX, damaged, misnamed, name_of

UNSYNCED_MAX = 1024
"""The most chunks that may wait for a sync. A start after a crash reads them all: a GiB, in a few seconds."""


class PlainChunks:
    """The part of `ChunkStore` that handles large chunks, with one file each.

    Args:
        folders: The folders that hold the chunk files.
        index: The chunk index, shared with small chunks.
        now_s: Returns the wall time, to record when a chunk was verified.
    """

    def __init__(self, folders: ChunkFolders, index: ChunkIndex, now_s: Callable[[], int]) -> None:
        self._folders = folders
        self._index = index
        self._now_s = now_s
        self._unsynced: dict[bytes, None] = {}  # they have their temporary names

    def put(self, chunk: NewChunk) -> None:
        """Store a new chunk. If the disk fills up, nothing is left behind.

        Raises:
            DamagedError: The ciphertext does not match its name.
            NoSpace, DiskError: The write failed.
        """
        disk = self._disk(chunk.name)
        file = file_name(chunk.name, chunk.generation)
        try:
            defer_sync = chunk.defer_sync and len(self._unsynced) < UNSYNCED_MAX
            _write(disk, file + TEMPORARY, chunk, defer_sync=defer_sync)
            if defer_sync:
                self._unsynced[chunk.name] = None
            else:
                _rename_into_place(disk, file)
            entry = ChunkEntry(len(chunk.ciphertext), chunk.generation, self._now_s())
            self._index.change({chunk.name: entry})
        except NoSpace, DamagedError:
            self._unsynced.pop(chunk.name, None)
            disk.remove(file + TEMPORARY)
            disk.remove(file)
            raise
        self.delete_damaged(chunk.name)

    def unsynced(self) -> list[bytes]:
        """List the chunks that wait for `sync`. Any thread may call this."""
        return list(self._unsynced)

    def sync(self, name: bytes) -> None:
        """Make a chunk durable, if it is unsynced."""
        if name not in self._unsynced:
            return
        known, disk = self._index.get(name), self._disk(name)
        if known is None or not self.has_file(name, known.generation):
            self.reconcile(name)
            return
        file = file_name(name, known.generation)
        _sync(disk, file + TEMPORARY)
        _rename_into_place(disk, file)
        del self._unsynced[name]

    def get(self, name: bytes, known: ChunkEntry, *, is_verified: bool = True) -> bytes:
        """Return the chunk's ciphertext, verified if `is_verified`. Raises MissingError, DamagedError or DiskError."""
        disk = self._disk(name)
        file = disk.open(self._file(name, known.generation))
        try:
            # The read is capped just above the largest chunk, in case a damaged inode claims a huge length.
            # An unverified read trusts the index's size to save a call; decryption detects a wrong one.
            size_bytes = disk.size(file) if is_verified else known.stored_bytes
            ciphertext = disk.read(file, 0, min(size_bytes, CIPHERTEXT_BYTES_MAX + 1))
        except DiskError as error:
            if is_unreadable(error):
                raise damaged(name, "the disk cannot read it") from error
            raise
        finally:
            disk.close(file)
        if is_verified and name_of(ciphertext) != name:
            raise damaged(name, "its checksum does not match")
        return ciphertext

    def get_nowait(self, name: bytes, known: ChunkEntry) -> bytes | bytearray | None:
        """Return the chunk's unverified ciphertext, or None if the read would block or fails."""
        disk = self._disk(name)
        try:
            file = disk.open(self._file(name, known.generation))
        except MissingError:
            return None
        try:
            return disk.read_cached(file, 0, known.stored_bytes)
        finally:
            disk.close(file)

    def renew(self, name: bytes, known: ChunkEntry, generation: int) -> None:
        """Give a synced chunk this generation, durably."""
        disk = self._disk(name)
        disk.rename(file_name(name, known.generation), file_name(name, generation))
        disk.sync_folder()
        self._index.change({name: replace(known, generation=generation)})

    def drop(self, name: bytes, known: ChunkEntry) -> None:
        """Remove a chunk, durably."""
        disk = self._disk(name)
        disk.remove(self._file(name, known.generation))
        self._unsynced.pop(name, None)
        disk.sync_folder()
        self._index.change({name: None})

    def quarantine(self, name: bytes, known: ChunkEntry) -> None:
        """Quarantine a corrupt chunk. Its file stays until a good copy arrives."""
        # Rename instead of copying, because the disk may be full or the sectors unreadable.
        disk = self._disk(name)
        disk.rename(self._file(name, known.generation), name.hex() + DAMAGED)
        self._unsynced.pop(name, None)
        disk.sync_folder()
        self._index.change({name: None})

    def delete_damaged(self, name: bytes) -> None:
        self._disk(name).remove(name.hex() + DAMAGED)

    def has_file(self, name: bytes, generation: int) -> bool:
        return _size_bytes(self._disk(name), self._file(name, generation)) is not None

    def names(self, prefix: str) -> set[bytes]:
        """Return the names of the chunks in the folder `prefix`, if it exists."""
        if prefix not in self._folders.existing():
            return set()
        unsynced = self._unsynced_in(bytes.fromhex(prefix))  # first, because a chunk may be renamed in between
        return {*unsynced, *generations(self._folders.folder(prefix).list())}

    def reconcile_all(self) -> None:
        """Fill the index from the folders, and clear what a crash left in them."""
        for prefix in self._folders.existing():
            self.reconcile(bytes.fromhex(prefix))

    def reconcile(self, name: bytes) -> None:
        """Update the index to match the folder of this chunk.

        A chunk that the index lists as packed stays so. It may also have a file, if the index once lost it.
        """
        disk, prefix = self._disk(name), name[:1]
        known = self._index.starting_with(prefix)
        previous = self._index.previous(prefix)
        changes: dict[bytes, ChunkEntry | None] = {}
        files = disk.list()
        if unnamed := [file for file in files if file.endswith(TEMPORARY)]:
            for file in unnamed:
                _finish(disk, file)
            files = disk.list()
        for finished in self._unsynced_in(prefix):
            del self._unsynced[finished]
        chunks = generations(files)
        packed = {found for found, entry in known.items() if entry.location is not None}
        for file in leftovers(files, chunks.keys() | packed):
            disk.remove(file)
        for found, several in chunks.items():
            for older in several[:-1]:
                disk.remove(file_name(found, older))
            entry = known.pop(found, None)
            if entry is None or (entry.location is None and entry.generation != several[-1]):
                changes[found] = _entry(disk, found, several[-1], previous.get(found))
        if changes:
            disk.sync_folder()  # the process that renamed the file may have crashed before this sync
        changes.update(dict.fromkeys(known.keys() - packed))
        if changes:
            self._index.change(changes)

    def _unsynced_in(self, prefix: bytes) -> list[bytes]:
        return [name for name in self.unsynced() if name.startswith(prefix)]

    def _file(self, name: bytes, generation: int) -> str:
        return file_name(name, generation) + (TEMPORARY if name in self._unsynced else "")

    def _disk(self, name: bytes) -> Disk:
        return self._folders.folder(folder_name(name))


def _write(disk: Disk, file: str, chunk: NewChunk, *, defer_sync: bool) -> None:
    """Write a new file, replacing any leftover of an interrupted call, and sync it unless `defer_sync`."""
    disk.remove(file)
    opened = disk.create(file)
    try:
        disk.pwrite(opened, 0, chunk.ciphertext)
        if not defer_sync and not chunk.is_verified:
            disk.evict(opened)  # starts the writeback while the hash is computed
        if not chunk.matches_name():
            raise misnamed(chunk.name)
        if not defer_sync:
            disk.fsync(opened)
            disk.evict(opened)  # caching every chunk would need fresh memory for each
    finally:
        disk.close(opened)


def _rename_into_place(disk: Disk, file: str) -> None:
    """Make a file durable under its temporary name, and rename it.

    The rename is not synced, which would double the time. If a crash undoes it, `reconcile` finds the temporary file.
    """
    disk.sync_folder()
    disk.rename(file + TEMPORARY, file)


def _sync(disk: Disk, file: str) -> None:
    opened = disk.open(file)
    try:
        disk.fsync(opened)
        disk.evict(opened)
    finally:
        disk.close(opened)


def _finish(disk: Disk, file: str) -> None:
    """Give a temporary file its final name if it is complete, or else delete it."""
    final = file.removesuffix(TEMPORARY)
    _sync(disk, file)  # first, because it may be complete only in the page cache
    try:
        is_whole = [name_of(read_file(disk, file))] == list(generations((final,)))
    except DiskError as error:
        if not is_unreadable(error):
            raise
        is_whole = False
    if is_whole:
        _rename_into_place(disk, final)
    else:
        disk.remove(file)


def _entry(disk: Disk, name: bytes, generation: int, previous: ChunkEntry | None) -> ChunkEntry:
    """Build the index entry of a file that the index does not list."""
    if previous is not None:
        return replace(previous, generation=generation, location=None)
    return ChunkEntry(_size_bytes(disk, file_name(name, generation)) or 0, generation, 0)


def _size_bytes(disk: Disk, file: str) -> int | None:
    try:
        opened = disk.open(file)
    except MissingError:
        return None
    try:
        return disk.size(opened)
    finally:
        disk.close(opened)
