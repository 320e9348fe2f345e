"""A double of a disk that loses power: it keeps a random part of what was not synced.

It watches the real files of one store. For each, it remembers the last synced content and later versions. A power cut
takes each sector, the length and the file's existence from any of these. SQLite is trusted: meta.db returns to one of
its commits since the last sync of its WAL.
"""

from __future__ import annotations

import random
import sqlite3
from contextlib import closing
from pathlib import Path

from scheduler.volumes.store.store import DATA, LOG, META, NEW_META

SECTOR_BYTES = 512


class PowerCut(BaseException):
    """Raised instead of a sync."""


class Disk:
    def __init__(self, store: Path, rng: random.Random) -> None:
        self.store = store
        self.syncs_until_cut: int | None = None
        self._rng = rng
        self._versions: dict[Path, list[bytes]] = {}
        self._existence: dict[Path, set[bool]] = {}
        self._commits: list[bytes] = []
        self._settle()

    def _settle(self) -> None:
        self._versions = {path: [path.read_bytes()] for path in self._files()}
        self._existence = {path: {True} for path in self._versions}
        self._commits = [self._meta()]

    def _files(self) -> list[Path]:
        return [self.store / LOG, *sorted((self.store / DATA).glob("*/*"))]

    def _meta(self) -> bytes:
        with closing(sqlite3.connect(self.store / META)) as connection:
            return connection.serialize()

    def observe(self) -> None:
        """Note the present content as something that the kernel may have written."""
        present = self._files()
        for path in present:
            self._note(path)
        for path in self._existence.keys() - present:
            self._existence[path].add(False)

    def _note(self, path: Path) -> None:
        versions, data = self._versions.setdefault(path, [b""]), path.read_bytes()
        if versions[-1] != data:
            versions.append(data)
        self._existence.setdefault(path, {False}).add(True)

    def note_commit(self) -> None:
        self._commits.append(self._meta())

    def note_new_meta(self) -> None:
        """A flushed copy has been renamed to meta.db."""
        self._commits = [self._meta()]

    def _count_sync(self) -> None:
        if self.syncs_until_cut == 0:
            self.syncs_until_cut = None
            raise PowerCut
        if self.syncs_until_cut is not None:
            self.syncs_until_cut -= 1

    def sync(self, path: Path) -> None:
        self._count_sync()
        if path.name == f"{META}-wal":
            del self._commits[:-1]
        elif path.is_dir():
            for each in self._existence.keys() | set(self._files()):
                if each.parent == path:
                    self._existence[each] = {each.exists()}
        else:
            self._note(path)
            del self._versions[path][:-1]

    def sync_all(self) -> None:
        self._count_sync()
        self._settle()

    def cut_power(self) -> None:
        """Rewrite the files of the closed store."""
        self.observe()
        for path, versions in self._versions.items():
            path.unlink(missing_ok=True)
            if self._rng.choice(sorted(self._existence[path])):
                path.write_bytes(self._mixture(versions))
        for name in (f"{META}-wal", f"{META}-shm", NEW_META):
            (self.store / name).unlink(missing_ok=True)
        (self.store / META).write_bytes(self._rng.choice(self._commits))
        self._settle()

    def _mixture(self, versions: list[bytes]) -> bytes:
        rng = self._rng
        usual, length = rng.choice(versions), len(rng.choice(versions))
        if len(versions) == 1 or rng.random() < 0.2:
            return usual
        share = rng.choice((0.02, 0.3, 1))
        sectors = []
        for start in range(0, length, SECTOR_BYTES):
            version = rng.choice(versions) if rng.random() < share else usual
            sectors.append(version[start : start + SECTOR_BYTES].ljust(SECTOR_BYTES, b"\0"))
        return b"".join(sectors)[:length]
