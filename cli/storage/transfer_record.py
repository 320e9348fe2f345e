"""The user's record of the local files that were equal to an object, to tell an edited file from an outdated copy.

It is an SQLite file that all of the user's commands share. Transfers work without it, and then ask more questions.
"""

from __future__ import annotations

import hashlib
import os
import sqlite3
import threading
import weakref
from dataclasses import dataclass
from functools import cache
from pathlib import Path

FILES_MAX = 1_000_000
"""The oldest entries go first. An entry takes about 130 bytes."""

BUSY_S = 10.0

SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS files (
    path_hash BLOB NOT NULL UNIQUE, etag TEXT, size_bytes INTEGER, stamp TEXT, is_download INTEGER
);
"""


@dataclass(frozen=True, slots=True)
class Transfer:
    """A local file at the last moment at which it was known to equal an object."""

    etag: str
    size_bytes: int
    stamp: str
    is_download: bool  # False if the content came from this machine, or was already here


def stamp_of(status: os.stat_result) -> str:
    """Return a text that changes with every write to the file, even one that keeps its size and modification time."""
    return f"{status.st_size}:{status.st_mtime_ns}:{status.st_ctime_ns}"


class TransferRecord:
    """Opens the file at its first use. Any thread may call it.

    Attributes:
        failure: Why the record cannot be used, or "".
    """

    def __init__(self) -> None:
        self.failure = ""
        self._lock = threading.Lock()
        self._connection: sqlite3.Connection | None = None
        self._real_folder = cache(os.path.realpath)

    def find(self, path: Path) -> Transfer | None:
        query = "SELECT etag, size_bytes, stamp, is_download FROM files WHERE path_hash = ?"
        row = self._execute(query, self._hash(path))
        return None if row is None else Transfer(row[0], row[1], row[2], bool(row[3]))

    def add(self, path: Path, etag: str, status: os.stat_result, *, is_download: bool = False) -> None:
        """Record that a file had an object's content. `status` is from before the file was read."""
        known = self.find(path)
        if known is not None and known.etag == etag:
            is_download = is_download or known.is_download
        transfer = Transfer(etag, status.st_size, stamp_of(status), is_download)
        if transfer != known:
            values = self._hash(path), etag, transfer.size_bytes, transfer.stamp, is_download
            self._execute("INSERT OR REPLACE INTO files VALUES (?, ?, ?, ?, ?)", *values)

    def _hash(self, path: Path) -> bytes:
        real = Path(self._real_folder(path.parent), path.name)
        return hashlib.blake2b(os.fsencode(real), digest_size=16).digest()

    def _execute(self, statement: str, *values: object) -> sqlite3.Row | None:
        with self._lock:
            if self.failure:
                return None
            try:
                row: sqlite3.Row | None = self._connect().execute(statement, values).fetchone()
            except (sqlite3.Error, OSError, RuntimeError) as error:  # the last one if the user has no home
                self.failure = f"cannot use {_location()}, the record of earlier transfers: {error}"
                return None
            return row

    def _connect(self) -> sqlite3.Connection:
        if self._connection is None:
            path = _location().expanduser()
            path.parent.mkdir(0o700, parents=True, exist_ok=True)
            connection = sqlite3.connect(path, timeout=BUSY_S, autocommit=True, check_same_thread=False)
            weakref.finalize(self, connection.close)
            connection.executescript(SCHEMA)
            connection.execute("DELETE FROM files WHERE rowid <= (SELECT max(rowid) FROM files) - ?", (FILES_MAX,))
            self._connection = connection
        return self._connection


def _location() -> Path:
    return Path(os.environ.get("XDG_STATE_HOME") or "~/.local/state", "freecloud", "transfers.db")
