"""Digests of ranges of meta.db, by which members compare their stores. The chunks' checksums stand for the content."""

from __future__ import annotations

from typing import NamedTuple
from zlib import crc32

import msgpack

from scheduler.volumes.store import tables
from scheduler.volumes.store.meta import Meta
from scheduler.volumes.store.tables import Row

COMPARED = (tables.INODES, tables.NAMES, tables.XATTRS, tables.CHUNKS)


class RangeDigest(NamedTuple):
    digest: int
    last_key: Row | None
    """None if the range reaches the end of the table."""


def of_rows(meta: Meta, table_name: str, after: Row, rows_max: int) -> RangeDigest:
    """Return the digest of the first rows after a key.

    Raises:
        DamagedError: One of them has a wrong checksum, so it is this store that is damaged.
    """
    table = tables.TABLES[table_name]
    rows = meta.rows(table, after, rows_max)
    width = len(table.key) + len(table.shared)
    digest = crc32(msgpack.packb([meta.check(row)[:width] for row in rows]))
    return RangeDigest(digest, rows[-1][: len(table.key)] if len(rows) == rows_max else None)
