"""Tables, rows and what becomes of them, said as briefly as a test wants it."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgpack

from mesh.errors import FreecloudError
from query.catalog.definitions import CATALOG, Column, Object, Table
from query.errors import SqlError
from query.store.entries import SQL, Commit, ObjectChange, Stage, TableChanges, TableRead
from query.types import Value
from tests.standalone_store import StandaloneStore


class Script:
    """A store, and somebody who knows all of it."""

    def __init__(self, folder: Path) -> None:
        self.store = StandaloneStore(folder)
        self.reader = self.store.connect()

    def entry_of(self, oid: int) -> int:
        """The entry that a definition is from; 0: there is none."""
        found = self.reader.execute("SELECT entry FROM objects WHERE oid = ?", (oid,)).fetchone()
        return found[0] if found else 0

    def put(self, *made: Object, tables: Sequence[TableChanges] = ()) -> None:
        """Make these, or make them what they are now, and change rows with them."""
        changes = tuple(ObjectChange(each.oid, self.entry_of(each.oid), CATALOG.encode(each)) for each in made)
        self.store.apply(SQL.encode(Commit(changes, tuple(tables))))

    def drop(self, *oids: int, made: Sequence[Object] = ()) -> None:
        """These go; others get another definition."""
        gone = [ObjectChange(oid, self.entry_of(oid), b"") for oid in oids]
        put = [ObjectChange(each.oid, self.entry_of(each.oid), CATALOG.encode(each)) for each in made]
        self.store.apply(SQL.encode(Commit((*gone, *put), ())))

    def commit(self, *tables: TableChanges, reads: Sequence[TableRead] = (), staged: bytes = b"") -> None:
        self.store.apply(SQL.encode(Commit((), tables, tuple(reads), staged)))

    def stage(self, transaction: bytes, number: int, *tables: TableChanges, time_ms: int = 0) -> None:
        self.store.apply(SQL.encode(Stage(transaction, number, tables)), time_ms)

    def insert(self, table: Table, *rows: Sequence[Value]) -> TableChanges:
        """To be committed: new rows, with a value for each of the first columns."""
        columns = tuple(column.number for column in table.columns[: len(rows[0])])
        return TableChanges(table.oid, self.entry_of(table.oid), columns, packed(rows))

    def update(self, table: Table, columns: Sequence[int], *rows: Sequence[Value]) -> TableChanges:
        """To be committed: rows by their number, with the values of these columns."""
        known = [[row[0], self.stamp(table, row[0]), *row[1:]] for row in rows]
        return TableChanges(table.oid, self.entry_of(table.oid), tuple(columns), updated=packed(known))

    def delete(self, table: Table, *rows: int) -> TableChanges:
        """To be committed: rows by their number."""
        known = [[row, self.stamp(table, row)] for row in rows]
        return TableChanges(table.oid, self.entry_of(table.oid), (), deleted=packed(known))

    def stamp(self, table: Table, row: Value) -> Value:
        found = self.reader.execute(f"SELECT _stamp FROM t{table.oid} WHERE _id = ?", (row,)).fetchone()
        return found[0] if found else 0

    def rows(self, table: Table) -> list[Any]:
        """All, without their numbers."""
        return [row[2:] for row in self.reader.execute(f"SELECT * FROM t{table.oid} ORDER BY _id")]


def table_of(oid: int, name: str, *columns: tuple[str, int], **more: Any) -> Table:
    """In the schema `public`."""
    made = tuple(Column(number, column, kind) for number, (column, kind) in enumerate(columns, 1))
    return Table(oid, 2200, name, 10, made, **more)


def packed(rows: Sequence[Sequence[Value]]) -> bytes:
    written: bytes = msgpack.packb([list(row) for row in rows])
    return written


def words(error: FreecloudError) -> tuple[str, str, str]:
    """What a client is told."""
    assert isinstance(error, SqlError)
    return error.sqlstate, error.what, error.detail
