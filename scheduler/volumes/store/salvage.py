"""Reads all that a closed store has, after a crash or damage too, without writing to it.

meta.db is replayed in a copy, and the content that the ring has is laid over the data files in memory. The result is
the state after the ring's last frame. That frame may be uncommitted, but it is what the app wrote.
"""

from __future__ import annotations

import heapq
import os
import shutil
import sqlite3
import stat
from collections.abc import Iterator
from contextlib import ExitStack, closing
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

from mesh.errors import DamagedError, DiskError
from scheduler.volumes.store import checksums, frames, tables
from scheduler.volumes.store.changes import ROOT, Change, DropInode, Inode, SetLength, Write
from scheduler.volumes.store.checksums import BLOCK_BYTES, BLOCKS, CHUNK_BYTES
from scheduler.volumes.store.data_files import SHARDS, chunks_with_data, inodes_in, path_of
from scheduler.volumes.store.failures import DiskFullError
from scheduler.volumes.store.log_file import LogFile
from scheduler.volumes.store.meta import CACHE_KIB, Meta
from scheduler.volumes.store.ring import Ring
from scheduler.volumes.store.store import DATA, LOG, META
from scheduler.volumes.store.tables import Row, Table

PROBLEMS_MAX = 1000
LOST_AND_FOUND = b"lost+found"
_NO_CUT = 1 << 63
_UNREADABLE = (sqlite3.DatabaseError, UnicodeDecodeError)  # SQLite's message may quote a damaged schema


class Problems:
    """What could not be read. Only the first ones are kept."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        self.count = 0

    def add(self, path: bytes, text: str) -> None:
        self.count += 1
        if len(self.texts) < PROBLEMS_MAX:
            self.texts.append(f"{path.decode(errors='replace')!r}: {text}" if path else text)


class Item(NamedTuple):
    """A name in the tree. A directory comes before its entries."""

    path: bytes
    depth: int
    """0 for the top, whose path is empty."""
    inode: Inode
    first_path: bytes | None = None
    """Set if this is a further name of a file."""


class _Overlay:
    """The ring's changes to one file."""

    def __init__(self) -> None:
        self.cut = _NO_CUT  # the data file counts only up to here
        self.edits: dict[int, list[tuple[int, bytes | None]]] = {}  # by chunk: an offset in it, and data or an end

    def write(self, offset: int, data: bytes) -> None:
        done = 0
        while done < len(data):
            chunk, within = divmod(offset + done, CHUNK_BYTES)
            self.edits.setdefault(chunk, []).append((within, data[done : done + CHUNK_BYTES - within]))
            done += CHUNK_BYTES - within

    def set_length(self, length: int) -> None:
        self.cut = min(self.cut, length)
        chunk, within = divmod(length, CHUNK_BYTES)
        self.edits = {number: edits for number, edits in self.edits.items() if number <= chunk}
        self.edits.setdefault(chunk, []).append((within, None))

    def apply(self, chunk: int, stored: bytes) -> tuple[bytes, set[int]]:
        """Return the chunk with the changes, and the blocks that these touch."""
        kept = min(max(self.cut - chunk * CHUNK_BYTES, 0), CHUNK_BYTES)
        data, touched = bytearray(stored[:kept]), set(range(kept // BLOCK_BYTES, BLOCKS))
        for within, written in self.edits.get(chunk, ()):
            if written is None:
                del data[within:]
            else:
                data += bytes(max(0, within - len(data)))
                data[within : within + len(written)] = written
                touched.update(range(within // BLOCK_BYTES, (within + len(written) - 1) // BLOCK_BYTES + 1))
        return bytes(data), touched


class Reader:
    """The caller holds the store's lock, and provides an empty scratch folder with room for meta.db.

    Raises:
        UpgradeNeeded: A newer version wrote the store.
        OSError, sqlite3.Error, DiskFullError: The scratch folder cannot be written.
    """

    def __init__(self, store: Path, scratch: Path) -> None:
        self.problems = Problems()
        self._store = store
        self._overlays: dict[int, _Overlay] = {}
        self._dropped: set[int] = set()
        self._end: int | None = None  # of the ring, unless that is known to be damaged
        for name in (META, f"{META}-wal"):
            if (store / name).exists():
                shutil.copyfile(store / name, scratch / name)
        self._replay(scratch / META)
        self._meta = sqlite3.connect(scratch / META)
        self._meta.text_factory = bytes  # only damage makes text, and it must not end a query
        self._check_structure()
        self._seen = sqlite3.connect(scratch / "seen.db")
        self._seen.executescript(
            f"PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -{CACHE_KIB};"
            "CREATE TABLE seen (number INTEGER PRIMARY KEY, path)"
        )

    def close(self) -> None:
        self._meta.close()
        self._seen.close()

    def _check_structure(self) -> None:
        """Notice damage that hides rows from queries, such as a wrong index."""
        try:
            is_intact = self._meta.execute("PRAGMA integrity_check(1)").fetchall() == [(b"ok",)]
        except _UNREADABLE:
            is_intact = False
        if not is_intact:
            self.problems.add(b"", f"{META} fails SQLite's integrity check, so names or attributes may be missing")

    def _replay(self, copy: Path) -> None:
        changes = self._ring_changes()
        try:
            with closing(Meta(copy)) as meta:
                for change in changes:
                    self._overlay(change)
                    meta.apply(change)
                meta.commit(meta.last_applied)
                if self._end is not None and meta.last_applied.position > self._end:
                    self.problems.add(b"", f"the log ends before position {meta.last_applied.position}")
        except DiskFullError:
            raise
        except (DamagedError, DiskError) as error:
            self.problems.add(b"", f"{META} is damaged, so the latest names and sizes may be lost: {error.why}")
            for change in changes:
                self._overlay(change)

    def _ring_changes(self) -> Iterator[Change]:
        try:
            with closing(LogFile(self._store / LOG, is_writable=False)) as log:
                ring = Ring(log)
                if log.state.copy_since is not None or ring.last.position < log.state.complete_at:
                    self.problems.add(b"", "the store is an unfinished copy, so its files may be of different ages")
                if ring.lost_through:
                    self.problems.add(b"", "the log is damaged, so the latest changes are lost")
                else:
                    self._end = ring.last.position
                for position in range(log.state.checkpoint_position + 1, ring.last.position + 1):
                    yield from frames.changes_of(ring.read(position))
        except (DamagedError, DiskError) as error:
            self.problems.add(b"", f"the log cannot be read, so the latest changes may be lost: {error.why}")

    def _overlay(self, change: Change) -> None:
        if type(change) is Write:
            self._overlays.setdefault(change.inode, _Overlay()).write(change.offset, change.data)
        elif type(change) is SetLength:
            self._overlays.setdefault(change.inode, _Overlay()).set_length(change.length)
        elif type(change) is DropInode:
            self._overlays.pop(change.inode, None)
            self._dropped.add(change.inode)

    def _rows(self, table: Table, condition: str, values: Row, path: bytes) -> Iterator[Row]:
        """Yield the intact rows that can be read, and note the others as a problem of a path."""
        try:
            for row in self._meta.execute(table.selection(condition), (*values, -1)):
                if tables.is_intact(row):
                    yield row[:-1]
                else:
                    self.problems.add(path, f"a row of the table {table.name} is damaged")
        except _UNREADABLE as error:
            self.problems.add(path, f"the table {table.name} cannot be read: {error}")

    # Names.

    def lookup(self, name: bytes) -> int | None:
        """Return the inode of an entry of the root."""
        return next((row[2] for row in self._rows(tables.NAMES, "parent = ? AND name = ?", (ROOT, name), name)), None)

    def walk(self, top: int) -> Iterator[Item]:
        """Yield a tree. Below the root, files whose names are lost follow in the folder lost+found."""
        yield from self._tree(b"", 0, top)
        if top != ROOT:
            return
        folder = LOST_AND_FOUND
        while self.lookup(folder) is not None:
            folder += b"_"
        for count, number in enumerate(self._unreached()):
            if not count:
                yield Item(folder, 1, _stand_in(0, stat.S_IFDIR | 0o700))
            path = b"%s/%d" % (folder, number)
            self.problems.add(path, "its name is lost")
            yield from self._tree(path, 2, number)

    def _tree(self, path: bytes, depth: int, number: int) -> Iterator[Item]:
        pending: list[Iterator[tuple[bytes, int]]] = [iter([(path, number)])]
        while pending:
            entry = next(pending[-1], None)
            if entry is None:
                pending.pop()
            elif (item := self._item(entry[0], depth + len(pending) - 1, entry[1])) is not None:
                yield item
                if stat.S_ISDIR(item.inode.mode):
                    pending.append(self._entries(item))

    def _entries(self, directory: Item) -> Iterator[tuple[bytes, int]]:
        for _, name, number, _ in self._rows(tables.NAMES, "parent = ?", (directory.inode.number,), directory.path):
            if name in (b"", b".", b"..") or b"/" in name or b"\0" in name:
                self.problems.add(directory.path, f"it has the invalid name {name!r}")
            else:
                yield (b"%s/%s" % (directory.path, name) if directory.path else name), number

    def _item(self, path: bytes, depth: int, number: int) -> Item | None:
        rows = list(self._rows(tables.INODES, "number = ?", (number,), path))
        inode = Inode._make(rows[0]) if rows else self._guess(path, number)
        known = self._seen.execute("SELECT path FROM seen WHERE number = ?", (number,)).fetchone()
        if known is None:
            self._seen.execute("INSERT INTO seen VALUES (?, ?)", (number, path if has_other_names(inode) else None))
            return Item(path, depth, inode)
        if known[0] is None:
            self.problems.add(path, "it is another name of a file or folder that should have only one")
            return None
        return Item(path, depth, inode, known[0])

    def _guess(self, path: bytes, number: int) -> Inode:
        """Make up the attributes of an inode whose row is lost, so that its entries or content are still read."""
        self.problems.add(path, "its type, size, mode, owner and times are lost")
        if number == ROOT or any(self._rows(tables.NAMES, "parent = ?", (number,), path)):
            return _stand_in(number, stat.S_IFDIR | 0o700)
        inode = _stand_in(number, stat.S_IFREG | 0o600)
        data_file = Path(path_of(self._store / DATA, number))
        overlay = self._overlays.get(number, _Overlay())
        size = min(data_file.stat().st_size, overlay.cut) if data_file.exists() else 0
        for chunk in overlay.edits:
            if data := overlay.apply(chunk, b"")[0]:
                size = max(size, chunk * CHUNK_BYTES + len(data))
        return inode._replace(size=size)

    def _is_seen(self, number: int) -> bool:
        return self._seen.execute("SELECT 1 FROM seen WHERE number = ?", (number,)).fetchone() is not None

    def _unreached(self) -> Iterator[int]:
        for number, _, _, _, links, *_ in self._rows(tables.INODES, "1", (), b""):
            if not links:  # it was deleted while it was open
                self._seen.execute("INSERT OR IGNORE INTO seen VALUES (?, NULL)", (number,))
            elif not self._is_seen(number):
                yield number
        for shard in range(SHARDS):
            for number in inodes_in(self._store / DATA, shard):
                if number not in self._dropped and not self._is_seen(number):
                    yield number
        for number in self._overlays:
            if not self._is_seen(number):
                yield number

    # Content.

    def xattrs(self, item: Item) -> Iterator[tuple[bytes, bytes]]:
        for _, name, value in self._rows(tables.XATTRS, "inode = ?", (item.inode.number,), item.path):
            yield name, value

    def content(self, item: Item) -> Iterator[tuple[int, bytes]]:
        """Yield the offsets and data of a regular file, in order and without its holes. Damaged data is included."""
        number, size = item.inode.number, item.inode.size
        overlay = self._overlays.get(number, _Overlay())
        damaged_blocks, first_damaged = 0, 0
        with ExitStack() as cleanup:
            descriptor = self._open(item, cleanup)
            recorded = ((row[1], row[2]) for row in self._rows(tables.CHUNKS, "inode = ?", (number,), item.path))
            edited = ((chunk, b"") for chunk in sorted(overlay.edits))
            present = ((chunk, b"") for chunk in self._chunks_with_data(item, descriptor))
            for chunk, group in groupby(heapq.merge(recorded, edited, present), lambda each: each[0]):
                offset, sums = chunk * CHUNK_BYTES, max(each[1] for each in group)
                if offset >= size:
                    break
                stored = self._read(item, descriptor, offset)
                data, touched = overlay.apply(chunk, stored)
                if wrong := sorted(checksums.wrong_blocks(sums, stored) - touched):
                    first_damaged = first_damaged if damaged_blocks else offset + wrong[0] * BLOCK_BYTES
                    damaged_blocks += len(wrong)
                yield offset, data[: size - offset]
        if damaged_blocks:
            amount = f"{damaged_blocks * BLOCK_BYTES // 1024} KiB"
            self.problems.add(item.path, f"{amount} do not match their checksums, first at byte {first_damaged}")

    def _open(self, item: Item, cleanup: ExitStack) -> int | None:
        try:
            descriptor = os.open(path_of(self._store / DATA, item.inode.number), os.O_RDONLY | os.O_NOFOLLOW)
        except FileNotFoundError:  # the checksums tell whether it should exist
            return None
        except OSError as error:
            self.problems.add(item.path, f"its content cannot be opened: {error.strerror}")
            return None
        cleanup.callback(os.close, descriptor)
        return descriptor

    def _chunks_with_data(self, item: Item, descriptor: int | None) -> Iterator[int]:
        try:
            if descriptor is not None:
                yield from chunks_with_data(descriptor)
        except OSError as error:
            self.problems.add(item.path, f"its content cannot be listed: {error.strerror}")

    def _read(self, item: Item, descriptor: int | None, offset: int) -> bytes:
        try:
            return b"" if descriptor is None else os.pread(descriptor, CHUNK_BYTES, offset)
        except OSError as error:
            self.problems.add(item.path, f"{CHUNK_BYTES} bytes from byte {offset} on cannot be read: {error.strerror}")
            return b""


def has_other_names(inode: Inode) -> bool:
    return inode.links > 1 and not stat.S_ISDIR(inode.mode)


def _stand_in(number: int, mode: int) -> Inode:
    return Inode(number, mode, uid=0, gid=0, links=1, size=0, device=0, accessed=0, modified=0, changed=0)
