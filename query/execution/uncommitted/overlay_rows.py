"""Read a transaction's uncommitted rows from SQLite in batches, so that they are never all in memory at once."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import apsw
import msgpack

from query.catalog.definitions import Table
from query.execution.commit.chunks import PIECE_BYTES, check_row
from query.execution.transfer import MovedRow
from query.execution.uncommitted.changed_rows import ChangedRow
from query.prepared import Row
from query.types import Value

BATCH_ROWS = 500

LIST_HEADER_BYTES = 5

_NEW = "_over IS NULL AND +_id < 0 AND NOT _gone"


def _columns(table: Table) -> str:
    return "".join(f", c{column.number}" for column in table.columns if not column.dropped)


def _select(connection: apsw.Connection, table: Table, first: str, condition: str) -> Iterator[Row]:
    """Yield a table's uncommitted rows that match a condition, in write order. No query stays open between rows.

    Each row has its position, the bookkeeping columns named in `first`, and then its values.
    """
    rows = f"FROM x{table.oid} WHERE _n > ? AND {condition} ORDER BY _n LIMIT {BATCH_ROWS}"
    text = f"SELECT _n, {first}{_columns(table)} {rows}"
    last: Value = 0
    while batch := list(connection.execute(text, (last,))):
        yield from batch
        if len(batch) < BATCH_ROWS:
            return
        last = batch[-1][0]


def current_rows(connection: apsw.Connection, table: Table, *, with_new: bool = True) -> Iterator[ChangedRow]:
    """Yield the latest version of each changed row."""
    condition = "_over IS NULL" if with_new else "_over IS NULL AND +_id > 0"
    for row in _select(connection, table, "_id, _stamp, _gone", condition):
        number, stamp = row[1:3]
        assert isinstance(number, int) and isinstance(stamp, int), "the table is STRICT"
        yield ChangedRow(number, stamp, None if row[3] else row[4:])


def rows_after(connection: apsw.Connection, table: Table, version: int) -> Iterator[MovedRow]:
    """Yield a table's uncommitted row versions after the transaction's write number `version`, even superseded ones."""
    for row in _select(connection, table, "_made, _id, _stamp, _gone", f"_made > {version}"):
        made, number, stamp = row[1:4]
        assert isinstance(made, int) and isinstance(number, int) and isinstance(stamp, int), "the table is STRICT"
        yield table.oid, made, number, stamp, None if row[4] else row[5:]


class InsertedRows:
    """Streams the rows that a transaction has inserted into a table; implements `StreamedRows`."""

    def __init__(self, connection: apsw.Connection, table: Table) -> None:
        self._sqlite = connection
        self._text = f"SELECT _n{_columns(table)} FROM x{table.oid} WHERE _n > ? AND {_NEW} ORDER BY _n"
        self._count = int(connection.execute(f"SELECT count(*) FROM x{table.oid} WHERE {_NEW}").get)

    def __len__(self) -> int:
        return self._count

    def packed_lists(self) -> Iterator[bytes]:
        packer, last, left = msgpack.Packer(), 0, self._count
        while left:
            rows: list[bytes] = []
            size = LIST_HEADER_BYTES
            with closing(self._sqlite.execute(self._text, (last,))) as found:
                for row in found:
                    packed = packer.pack(row[1:])
                    size += len(packed)
                    if size > PIECE_BYTES and rows:
                        break
                    rows.append(packed)
                    last = row[0]
            assert rows, "the transaction changes nothing while it commits"
            left -= len(rows)
            whole = packer.pack_array_header(len(rows)) + b"".join(rows)
            check_row(len(whole))
            yield whole
