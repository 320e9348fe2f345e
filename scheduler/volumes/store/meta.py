"""meta.db: the names and attributes of a store's files. All changes stay in one open transaction until `commit`."""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import NamedTuple

from mesh.errors import DamagedError
from scheduler.volumes.store import tables
from scheduler.volumes.store.changes import (
    ROOT,
    Change,
    DropInode,
    Inode,
    RemoveName,
    RemoveXattr,
    SetName,
    SetXattr,
)
from scheduler.volumes.store.failures import failure
from scheduler.volumes.store.frames import START, FrameId, Term
from scheduler.volumes.store.tables import Row, Table, is_intact, with_checksum

CACHE_KIB = 4096
WAL_BYTES_KEPT = 8 << 20
FIRST_COOKIE = 16
"""Lower cookies are free for "." and ".."."""

_INSERTIONS = {name: table.insertion() for name, table in tables.TABLES.items()}
_LISTING = """
SELECT names.*, inodes.mode FROM names INDEXED BY listings LEFT JOIN inodes ON inodes.number = names.inode
WHERE names.parent = ? AND cookie < ? ORDER BY cookie DESC LIMIT ?
"""


class Entry(NamedTuple):
    cookie: int
    """The entry's place in its directory. It stays the same while the name exists, but differs between members."""
    name: bytes
    inode: int
    mode: int


class Meta:
    """A connection to meta.db, for one thread. Other processes cannot open the file meanwhile.

    Every method raises DiskError or DamagedError if SQLite fails, and then closes the connection, because SQLite may
    have rolled the transaction back. A row with a wrong checksum raises DamagedError, and leaves it open.
    """

    def __init__(self, path: Path, *, is_new: bool = False) -> None:
        self.path = path
        try:
            # `Path.as_uri` imports urllib.request and OpenSSL, which cost each member 9 MB.
            escaped = "".join(f"%{byte:02x}" for byte in bytes(path.absolute()))
            # `unix-excl` keeps the WAL's index in memory. A mapped -shm file would raise SIGBUS on a full disk.
            address = f"file:{escaped}?vfs=unix-excl&mode={'rwc' if is_new else 'rw'}"
            self._connection = sqlite3.connect(address, uri=True, isolation_level=None)
        except sqlite3.Error as error:
            raise failure(f"cannot open {path}", error) from error
        self._cursor = self._connection.cursor()
        self.query(f"PRAGMA cache_size = -{CACHE_KIB}")
        self.query(f"PRAGMA journal_size_limit = {WAL_BYTES_KEPT}")
        self.query("PRAGMA temp_store = MEMORY")
        # A new file is flushed as a whole before it gets its name, so it needs no journal.
        self.query(f"PRAGMA journal_mode = {'OFF' if is_new else 'WAL'}")
        self.query(f"PRAGMA synchronous = {'OFF' if is_new else 'NORMAL'}")
        self.query("BEGIN")
        self.last_applied = START
        """The last frame that was applied before the last commit."""
        self._next_inode, self._next_cookie = ROOT + 1, FIRST_COOKIE
        self._has_xattrs: bool | None = None
        if is_new:
            for statement in tables.SCHEMA.split(";"):
                self.query(statement)
        else:
            self.load_progress()

    def load_progress(self) -> None:
        rows = self.query("SELECT * FROM progress")
        if len(rows) != 1 or not is_intact(rows[0]):
            self.close()
            raise DamagedError(f"cannot open {self.path}", why="its record of the log position is damaged")
        _, epoch, position, self._next_inode, self._next_cookie, _ = rows[0]
        self.last_applied = FrameId(epoch, position)

    def close(self) -> None:
        """Close the connection, and discard what was not committed."""
        self._connection.close()

    def commit(self, last_applied: FrameId) -> None:
        """Commit, without waiting for the disk. The transaction must hold only changes of committed frames."""
        self.put(tables.PROGRESS, (0, *last_applied, self._next_inode, self._next_cookie))
        self.query("COMMIT")
        self.query("BEGIN")
        self.last_applied = last_applied

    # What a file system reads.

    def inode(self, number: int) -> Inode | None:
        row = self.checked_row("SELECT * FROM inodes WHERE number = ?", (number,))
        return None if row is None else Inode._make(row[:-1])

    def lookup(self, parent: int, name: bytes) -> int | None:
        """Return the inode number that a name has in a directory."""
        row = self.checked_row("SELECT * FROM names WHERE parent = ? AND name = ?", (parent, name))
        return None if row is None else row[2]

    def entries_before(self, parent: int, cookie: int, limit: int) -> list[Entry]:
        """List a directory from its newest name below a cookie. An entry whose inode is not set yet has mode 0."""
        rows = self.query(_LISTING, (parent, cookie, limit))
        for row in rows:
            self.check(row[:-1])
        return [Entry(cookie, name, inode, mode or 0) for _, name, inode, cookie, _, mode in rows]

    def has_entries(self, parent: int) -> bool:
        return bool(self.query("SELECT 1 FROM names WHERE parent = ? LIMIT 1", (parent,)))

    def xattr(self, inode: int, name: bytes) -> bytes | None:
        if self._has_xattrs is None:
            self._has_xattrs = bool(self.query("SELECT 1 FROM xattrs LIMIT 1"))
        if not self._has_xattrs:  # the kernel asks for a file's capabilities before most writes
            return None
        row = self.checked_row("SELECT * FROM xattrs WHERE inode = ? AND name = ?", (inode, name))
        return None if row is None else row[2]

    def xattr_names(self, inode: int) -> list[bytes]:
        return [name for (name,) in self.query("SELECT name FROM xattrs WHERE inode = ? ORDER BY name", (inode,))]

    def orphans(self, limit: int, after: int = 0) -> list[int]:
        """Return inodes that have no links. They were open when a primary ended, and the next one must drop them."""
        rows = self.query(tables.INODES.selection("links = 0 AND number > ?"), (after, limit))
        return [self.check(row)[0] for row in rows]

    @property
    def next_inode(self) -> int:
        return self._next_inode

    def allocate_inode(self) -> int:
        """Return an inode number that this store's history has never used."""
        self._next_inode += 1
        return self._next_inode - 1

    # Changes.

    def apply(self, change: Change) -> None:
        """Apply the metadata of a change, and ignore its content."""
        if type(change) is Inode:
            self.query(_INSERTIONS["inodes"], with_checksum(change))
            self._next_inode = max(self._next_inode, change.number + 1)
        elif type(change) is SetName:
            self._set_name(change)
        elif type(change) is RemoveName:
            self.query("DELETE FROM names WHERE parent = ? AND name = ?", change)
        elif type(change) is DropInode:
            self.query("DELETE FROM inodes WHERE number = ?", change)
            self.query("DELETE FROM xattrs WHERE inode = ?", change)
            self._next_inode = max(self._next_inode, change.inode + 1)
        elif type(change) is SetXattr:
            self.put(tables.XATTRS, change)
            self._has_xattrs = True
        elif type(change) is RemoveXattr:
            self.query("DELETE FROM xattrs WHERE inode = ? AND name = ?", change)

    def set_inodes(self, inodes: dict[int, Inode]) -> None:
        """Apply the inodes of a frame, by their numbers, in one statement."""
        if inodes:
            self.put_rows(tables.INODES, tuple(map(with_checksum, inodes.values())))
            self._next_inode = max(self._next_inode, max(inodes) + 1)

    def _set_name(self, change: SetName) -> None:
        row = with_checksum((*change, self._next_cookie))
        self.query("INSERT OR IGNORE INTO names VALUES (?, ?, ?, ?, ?)", row)
        if self._cursor.rowcount:
            self._next_cookie += 1
            return
        ((cookie,),) = self.query("SELECT cookie FROM names WHERE parent = ? AND name = ?", change[:2])
        self.put(tables.NAMES, (*change, cookie))

    def terms(self) -> list[Term]:
        rows = map(self.check, self.query("SELECT * FROM history ORDER BY first_position"))
        return [Term(first, epoch, int.from_bytes(writer)) for first, epoch, writer, _ in rows]

    def add_term(self, term: Term) -> None:
        self.put(tables.HISTORY, (term.first_position, term.epoch, term.writer.to_bytes(8)))

    # Rows, for the rest of this package.

    def query(self, statement: str, values: Row = ()) -> list[Row]:
        try:
            return self._cursor.execute(statement, values).fetchall()
        except sqlite3.Error as error:
            self.close()
            raise failure(f"cannot use {self.path}", error) from error
        except UnicodeDecodeError as error:  # SQLite's message quotes the damaged schema
            self.close()
            raise DamagedError(f"cannot use {self.path}", why="its schema is damaged") from error

    def check(self, row: Row) -> Row:
        if not is_intact(row):
            raise DamagedError(f"cannot read {self.path}", why=f"a row of inode {row[0]!r} has a wrong checksum")
        return row

    def checked_row(self, statement: str, values: Row) -> Row | None:
        rows = self.query(statement, values)
        return self.check(rows[0]) if rows else None

    def put(self, table: Table, values: Row) -> None:
        self.query(_INSERTIONS[table.name], with_checksum(values))

    def put_rows(self, table: Table, rows: tuple[Row, ...]) -> None:
        """Insert rows that have their checksums."""
        try:
            self._cursor.executemany(_INSERTIONS[table.name], rows)
        except sqlite3.Error as error:
            self.close()
            raise failure(f"cannot write {self.path}", error) from error

    def rows(self, table: Table, after: Row, limit: int) -> list[Row]:
        """Return the rows whose keys follow `after`, unchecked. The empty key precedes all others."""
        if not after:
            return self.query(table.selection("1"), (limit,))
        condition = f"({', '.join(table.key)}) > ({', '.join('?' * len(table.key))})"
        return self.query(table.selection(condition), (*after, limit))
