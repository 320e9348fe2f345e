"""Expose system catalogs as SQLite virtual tables, whose rows are computed during the scan.

Source: https://www.sqlite.org/vtab.html
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import apsw

from query.context import interrupts
from query.context.settings import StatementContext
from query.resolution.system_rows import system_relation
from query.system.all import find
from query.system.library import Record, seen_at, usual_value
from query.types import Value

ALL_ROWS = 10_000
FEW_ROWS = 10
"""Fixed row estimates that make SQLite prefer lookups to scans. Real counts would cost as much as a scan."""


class SystemTable:
    """One system table on one connection. It acts as both SQLite's virtual table module and the table.

    Args:
        name: The schema-qualified name.
        moment: Returns the current statement's context.
    """

    def __init__(self, name: str, moment: Callable[[], StatementContext]) -> None:
        schema, _, plain = name.partition(".")
        relation = system_relation(schema, plain)
        assert relation is not None, "the binder has found it"
        self.moment = moment
        columns = ((column.name, usual_value(column)) for column in relation.columns)
        self.columns = (*columns, ("tableoid", relation.oid))
        self.rows, self.rows_with = find(relation)

    # --- the module -------------------------------------------------------------------------------------------

    def Connect(self, *_: object) -> tuple[str, SystemTable]:  # noqa: N802
        listed = ", ".join(f"c{place}" for place in range(1, len(self.columns) + 1))
        return f"CREATE TABLE ignored ({listed})", self

    # --- the table --------------------------------------------------------------------------------------------

    def BestIndexObject(self, index: apsw.IndexInfo) -> bool:  # noqa: N802
        """Choose an equality lookup on an integer column that supports one, or else a full scan."""
        index.estimatedCost, index.estimatedRows, index.idxNum = ALL_ROWS, ALL_ROWS, -1
        for place in range(index.nConstraint):
            column = index.get_aConstraint_iColumn(place)
            is_equal = index.get_aConstraint_op(place) == apsw.SQLITE_INDEX_CONSTRAINT_EQ
            if is_equal and index.get_aConstraint_usable(place) and self.columns[column][0] in self.rows_with:
                index.set_aConstraintUsage_argvIndex(place, 1)
                index.estimatedCost, index.estimatedRows, index.idxNum = FEW_ROWS, FEW_ROWS, column
                break
        return True

    def Open(self) -> Cursor:  # noqa: N802
        return Cursor(self)

    def Disconnect(self) -> None:  # noqa: N802
        """Do nothing: the table holds no resources."""

    def found(self, column: int, wanted: Sequence[Value]) -> Iterator[Record]:
        """Return the rows whose `column` equals the wanted integer, or all rows if `column` is negative."""
        seen = seen_at(self.moment())
        if column < 0:
            return iter(self.rows(seen))
        number = wanted[0]
        return iter(self.rows_with[self.columns[column][0]](seen, number)) if isinstance(number, int) else iter(())


class Cursor:
    """A virtual table cursor for one scan of a system table, or for a series of lookups."""

    __slots__ = ("_columns", "_record", "_rows", "_table")

    def __init__(self, table: SystemTable) -> None:
        self._table = table
        self._columns = table.columns
        self._rows: Iterator[Record] = iter(())
        self._record: Record | None = None

    def Filter(self, column: int, _: object, wanted: Sequence[Value]) -> None:  # noqa: N802
        self._rows = self._table.found(column, wanted)
        self.Next()

    def Next(self) -> None:  # noqa: N802
        interrupts.check()
        self._record = next(self._rows, None)

    def Eof(self) -> bool:  # noqa: N802
        return self._record is None

    def Column(self, place: int) -> Value:  # noqa: N802
        assert self._record is not None, "SQLite asks for what there is"
        name, usual = self._columns[place]
        return self._record.get(name, usual)

    def Rowid(self) -> int:  # noqa: N802
        return 0

    def Close(self) -> None:  # noqa: N802
        self._rows, self._record = iter(()), None


def add_system_table(connection: apsw.Connection, called: str, table: SystemTable) -> None:
    """Register a system table as an eponymous virtual table, which needs no CREATE statement."""
    module: Any = table  # apsw uses duck typing; its protocol classes are only documentation
    connection.create_module(called, module, use_bestindex_object=True, eponymous=True, eponymous_only=True)
