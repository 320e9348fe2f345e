"""A chunk store's folders and index in memory, with a power cut that hits all of them at once."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence

from storage.chunks.chunk_index import ChunkEntry, ChunkTotals
from tests.unit.consensus.memory_disk import MemoryDisk


class _Disk(MemoryDisk):
    """One folder; the operations of all are counted together."""

    def __init__(self, folders: MemoryFolders) -> None:
        super().__init__(capacity_bytes=folders.capacity_bytes)
        self._folders = folders

    def _step(self) -> bool:
        self._folders.operations += 1
        self.fail_fsync = self._folders.fail_fsync
        return self._folders.operations == self._folders.stop_at


class MemoryFolders:
    def __init__(self, *, capacity_bytes: int = 1 << 40) -> None:
        self.capacity_bytes = capacity_bytes
        self.operations = 0
        self.stop_at = -1
        self.fail_fsync = False
        self.disks: dict[str, MemoryDisk] = {}

    def existing(self) -> tuple[str, ...]:
        return tuple(sorted(name for name in self.disks if len(name) == 2))

    def folder(self, name: str) -> MemoryDisk:
        return self.disks.setdefault(name, _Disk(self))

    def free_bytes(self) -> int:
        return self.capacity_bytes - sum(disk.capacity_bytes - disk.free_bytes() for disk in self.disks.values())

    def files(self) -> list[str]:
        return [file for _, disk in sorted(self.disks.items()) for file in disk.list()]

    def crash(self, rng: random.Random) -> MemoryFolders:
        """What a restart of the machine finds. That of a process finds these same folders."""
        after = MemoryFolders(capacity_bytes=self.capacity_bytes)
        for name, disk in self.disks.items():
            left = disk.crash(rng)
            fresh = after.folder(name)
            fresh.names, fresh.durable_names = left.names, left.durable_names
        return after


class MemoryIndex:
    """The index as a dictionary.

    Args:
        previous: What a killed process left.
    """

    def __init__(self, previous: MemoryIndex | None = None) -> None:
        self.entries: dict[bytes, ChunkEntry] = {}
        self.is_current = False
        self._previous = previous

    def previous(self, prefix: bytes) -> dict[bytes, ChunkEntry]:
        return self._previous.starting_with(prefix) if self._previous else {}

    def finish_rebuild(self) -> None:
        self._previous = None
        self.is_current = True

    def get(self, name: bytes) -> ChunkEntry | None:
        return self.entries.get(name)

    def get_nowait(self, name: bytes) -> ChunkEntry | None:
        return self.get(name)

    def get_many(self, names: Sequence[bytes]) -> dict[bytes, ChunkEntry]:
        return {name: self.entries[name] for name in names if name in self.entries}

    def starting_with(self, prefix: bytes) -> dict[bytes, ChunkEntry]:
        return {name: entry for name, entry in self.entries.items() if name.startswith(prefix)}

    def change(self, changes: Mapping[bytes, ChunkEntry | None]) -> None:
        for name, entry in changes.items():
            self.entries.pop(name, None)
            if entry is not None:
                self.entries[name] = entry

    def totals(self, segment: int | None = None) -> ChunkTotals:
        sizes = [
            entry.stored_bytes
            for entry in self.entries.values()
            if segment is None or (entry.location is not None and entry.location.segment == segment)
        ]
        return ChunkTotals(len(sizes), sum(sizes))

    def close(self, *, is_clean: bool = True) -> None:
        pass
