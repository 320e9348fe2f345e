"""The tables of meta.db. Each row ends with a checksum of its other columns, because SQLite has none."""

from __future__ import annotations

from typing import Any, NamedTuple
from zlib import crc32

import msgpack

from scheduler.volumes.store.changes import Inode

type Row = tuple[Any, ...]

STEP_BYTES = 1 << 20
"""About how much one step of a copy or a scrub handles."""


class Table(NamedTuple):
    name: str
    key: tuple[str, ...]
    shared: tuple[str, ...]
    """The columns that are equal on all members."""
    local: tuple[str, ...] = ()
    rows_per_step: int = 1024

    @property
    def columns(self) -> tuple[str, ...]:
        return (*self.key, *self.shared, *self.local, "checksum")

    def insertion(self) -> str:
        return f"INSERT OR REPLACE INTO {self.name} VALUES ({', '.join('?' * len(self.columns))})"  # noqa: S608

    def selection(self, condition: str) -> str:
        """Return a query for up to `?` rows that meet a condition, in the order of their keys."""
        return f"SELECT * FROM {self.name} WHERE {condition} ORDER BY {', '.join(self.key)} LIMIT ?"  # noqa: S608


INODES = Table("inodes", ("number",), Inode._fields[1:], rows_per_step=256)  # a link's target has up to 4 KiB
NAMES = Table("names", ("parent", "name"), ("inode",), ("cookie",))
XATTRS = Table("xattrs", ("inode", "name"), ("value",), rows_per_step=16)  # a value has up to 64 KiB
CHUNKS = Table("chunks", ("inode", "chunk"), ("sums",), ("position",))
"""The chunks that were written to. `position` is that of the last change, or a later one."""
TRUNCATIONS = Table("truncations", ("inode",), (), ("position",))
HISTORY = Table("history", ("first_position",), ("epoch", "writer"))
PROGRESS = Table("progress", ("id",), (), ("epoch", "position", "next_inode", "next_cookie"))

TABLES = {table.name: table for table in (INODES, NAMES, XATTRS, CHUNKS, TRUNCATIONS, HISTORY, PROGRESS)}

SCHEMA = """
CREATE TABLE inodes (
    number INTEGER PRIMARY KEY, mode, uid, gid, links, size, device, accessed, modified, changed, parent, target,
    checksum
);
CREATE INDEX orphans ON inodes (number) WHERE links = 0;
CREATE TABLE names (parent INTEGER, name BLOB, inode INTEGER, cookie INTEGER, checksum, PRIMARY KEY (parent, name))
    WITHOUT ROWID;
CREATE INDEX listings ON names (parent, cookie);
CREATE TABLE xattrs (inode INTEGER, name BLOB, value, checksum, PRIMARY KEY (inode, name));
CREATE TABLE chunks (inode INTEGER, chunk INTEGER, sums, position, checksum, PRIMARY KEY (inode, chunk)) WITHOUT ROWID;
CREATE TABLE truncations (inode INTEGER PRIMARY KEY, position, checksum);
CREATE TABLE history (first_position INTEGER PRIMARY KEY, epoch, writer, checksum);
CREATE TABLE progress (id INTEGER PRIMARY KEY, epoch, position, next_inode, next_cookie, checksum);
"""

_pack = msgpack.Packer(buf_size=1024).pack


def with_checksum(values: Row) -> Row:
    return (*values, crc32(_pack(values)))


def is_intact(row: Row) -> bool:
    return bool(row[-1] == crc32(_pack(row[:-1])))
