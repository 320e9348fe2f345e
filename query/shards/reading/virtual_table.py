"""The SQLite virtual table that shows the rows of a sharded table.

One SQLite statement is one snapshot: the queries that its cursors run on the same connection share its read
transaction, which ends with it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Any, Protocol
from weakref import WeakSet

from query.catalog.definitions import Table
from query.shards.reading.committed import CommittedRows
from query.shards.reading.planning import STAMP, ScanPlan, choose_plan, declared_columns, decode_plan
from query.shards.reading.pruning import Condition
from query.shards.reading.scanning import Batch, StoredRow
from query.shards.reading.selecting import Selection, key_form
from query.shards.snapshot import TableSnapshot


class Tables(Protocol):
    """The interface through which SQLite virtual tables get the rows of a session's sharded tables."""

    cursors: WeakSet[object]

    def closed(self, cursor: object) -> None: ...

    def committed_rows(self, oid: int) -> CommittedRows: ...

    def rows(
        self, table: VirtualTable, snapshot: TableSnapshot, plan: ScanPlan, conditions: Sequence[Condition]
    ) -> Iterable[Batch]: ...


class VirtualTable:
    """The SQLite virtual table for one sharded table, with or without the transaction's uncommitted changes.

    SQLite's interface dictates the method names.
    """

    def __init__(self, tables: Tables, table: Table, *, has_overlay: bool) -> None:
        self.tables, self.table, self.has_overlay = tables, table, has_overlay
        self.columns = declared_columns(table)

    def BestIndexObject(self, info: Any) -> bool:  # noqa: N802
        choose_plan(info, self.columns, self.tables.committed_rows(self.table.oid))
        return True

    def Open(self) -> _Cursor:  # noqa: N802
        return _Cursor(self)

    def Disconnect(self) -> None:  # noqa: N802
        """Do nothing, because the cursors own all resources."""

    Destroy = Disconnect


class _Cursor:
    """A SQLite virtual table cursor over a sharded table. `Eof`, `Next` and `Column` run per row, so they do little."""

    def __init__(self, table: VirtualTable) -> None:
        self._table = table
        self._snapshot: TableSnapshot | None = None
        self._plan: ScanPlan | None = None
        self._places: list[int] = []  # of each declared column in a row
        self._has_keys = False
        self._shape: tuple[object, ...] = ()  # the plan and the types of the last search
        self._repeated: Selection | None = None  # the one query that answers every search of that shape
        self._rows: Iterator[StoredRow] = iter(())
        self._row: Any = None
        table.tables.cursors.add(self)

    def Filter(self, _number: int, name: str, arguments: Sequence[Any] | None) -> None:  # noqa: N802
        arguments, self._rows = arguments or (), iter(())
        shape = name, *map(type, arguments)
        if self._repeated is not None and shape == self._shape:
            self._rows = self._repeated.sqlite.execute(self._repeated.text, arguments)
        else:
            self._shape, self._repeated = shape, None
            self._search(decode_plan(name), arguments)
        self._row = next(self._rows, None)

    def _search(self, plan: ScanPlan, arguments: Sequence[Any]) -> None:
        table = self._table
        if self._snapshot is None:
            self._snapshot = table.tables.committed_rows(table.table.oid).snapshot()
        if plan is not self._plan:
            self._use(plan)
        if (conditions := plan.conditions(arguments)) is None:
            return
        found = table.tables.rows(table, self._snapshot, plan, conditions)
        if isinstance(found, Selection) and len(conditions) == len(arguments) and set not in self._shape:
            self._repeated = found
        self._rows = chain.from_iterable(found)

    def _use(self, plan: ScanPlan) -> None:
        places = {0: 0, STAMP: 2} | {number: place for place, number in enumerate(plan.path.columns, 3)}
        columns = self._table.columns
        self._plan, self._places = plan, [places.get(column.number, 0) for column in columns]
        self._has_keys = any(column.is_key and column.number in places for column in columns)

    def Next(self) -> None:  # noqa: N802
        self._row = next(self._rows, None)

    def Eof(self) -> bool:  # noqa: N802
        return self._row is None

    def Column(self, place: int) -> Any:  # noqa: N802
        if self._has_keys and (column := self._table.columns[place]).is_key:
            return key_form(self._table.table.columns[column.number - 1], self._row[self._places[place]])
        return self._row[self._places[place]]

    def Rowid(self) -> Any:  # noqa: N802
        return self._row[0]

    def Close(self) -> None:  # noqa: N802
        self._rows, self._row, self._repeated = iter(()), None, None
        self._table.tables.closed(self)
