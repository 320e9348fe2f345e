"""Reads plain folders for their checksums while the app runs, so that a conversion need not read them in its stop.

A wrong checksum would make good data unreadable. So a file counts only if it is *settled*, as `tools.worker.settling`
defines that, and only in the same boot.
"""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path

from mesh.errors import DiskError
from scheduler.runtimes.procfs import boot_id
from scheduler.volumes.store import checksums
from scheduler.volumes.store.checksums import CHUNK_BYTES
from scheduler.volumes.store.data_files import chunks_with_data
from scheduler.volumes.tools.worker import tree
from scheduler.volumes.tools.worker.settling import RECENT_NS, sync_file_system, tracks_mmap

_TABLE = "CREATE TABLE chunks (file TEXT, chunk INTEGER, checksums BLOB, PRIMARY KEY (file, chunk)) WITHOUT ROWID"


def write(path: Path, folders: Iterable[Path]) -> None:
    """Write the checksums of the files in these folders that have not changed lately."""
    fresh, boot = path.with_name(f"{path.name}.new"), boot_id()
    fresh.unlink(missing_ok=True)
    try:
        with closing(sqlite3.connect(fresh)) as database:
            database.executescript(f"PRAGMA journal_mode = OFF; {_TABLE}")
            for folder in filter(tracks_mmap, map(str, folders)):
                database.executemany("INSERT OR IGNORE INTO chunks VALUES (?, ?, ?)", _rows(folder, boot))
            database.commit()
    except sqlite3.Error as error:
        raise DiskError(f"cannot write {fresh}", why=str(error)) from error
    fresh.rename(path)


def _rows(folder: str, boot: str) -> Iterator[tuple[str, int, bytes]]:
    settled_ns = time.time_ns() - RECENT_NS
    sync_file_system(folder)  # the next write through a mapping then changes the ctime
    for path, entry in tree.walk(folder):
        if not (entry.is_file and entry.size and entry.ctime_ns < settled_ns):
            continue
        try:
            with tree.opened(folder, path, entry) as descriptor:
                for chunk in chunks_with_data(descriptor):
                    content = os.pread(descriptor, CHUNK_BYTES, chunk * CHUNK_BYTES)
                    yield _key(boot, entry), chunk, checksums.of_chunk(content)
        except OSError as error:
            if error.errno not in tree.GONE:
                raise


def _key(boot: str, entry: tree.Entry) -> str:
    return f"{boot} {entry.device} {entry.inode} {entry.size} {entry.mtime_ns} {entry.ctime_ns}"


class EarlyChecksums:
    """The result of `write`. Without that file, it knows no checksums."""

    def __init__(self, path: Path | None) -> None:
        self._boot = boot_id()
        self._database = sqlite3.connect(path) if path is not None and path.exists() else None

    def of(self, status: os.stat_result) -> Iterator[tuple[int, bytes]]:
        """Yield each chunk's number and checksums, or nothing if the file may have changed."""
        if self._database is not None:
            key = _key(self._boot, tree.entry_of(status))
            try:
                yield from self._database.execute("SELECT chunk, checksums FROM chunks WHERE file = ?", (key,))
            except sqlite3.Error as error:
                raise DiskError("cannot read the checksums of the volumes", why=str(error)) from error

    def close(self) -> None:
        if self._database is not None:
            self._database.close()
