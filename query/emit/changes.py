"""Translate INSERT, UPDATE and DELETE into a SQLite SELECT that returns the affected rows with their new values.

Each result row has the row id and version stamp (NULL for new rows), the columns in stored form, the RETURNING values,
and the result of each check. The SELECT itself modifies nothing.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace

from mesh.dataclass import dataclass
from query import types
from query.bound.bound import Bound, BoundQuery, BoundSource, Choice, ColumnOf, CommonScan, Constant, Joined, TableScan
from query.bound.bound_changes import BoundChange, OnConflict
from query.bound.bound_parts import within
from query.bound.serial_columns import SerialColumn, serial_column
from query.bound.volatile import is_volatile
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column, Table
from query.emit.expressions import stored_name
from query.emit.fallibility import may_fail
from query.emit.functions import Functions
from query.emit.guards import guarded
from query.emit.literals import literal
from query.emit.queries import EmittedQuery, Emitter
from query.functions.library import Scalar
from query.store.columns import compared
from query.store.numerics import key_of, scale_of, scaled
from query.types import Value

SCALED = Scalar(scaled)
KEY_OF = Scalar(key_of)

_COLUMN_OR_TEXT = re.compile(r"\bc(\d+)\b|'(?:[^']|'')*'")


@dataclass(frozen=True, slots=True)
class EmittedConflict:
    """The SQLite queries that find the conflicting row for ON CONFLICT, one per arbiter key.

    The proposed row's columns are passed as parameters after the statement's own, by column number.
    """

    lookups: tuple[tuple[str, int], ...]  # with the highest number of a parameter
    updates: bool  # what is found is as a change's row, with one value more: whether it is wanted; else only its number
    reads_table: bool = False  # a query in DO UPDATE does, which must not see the statement's own rows
    returning: tuple[str, int] | None = None  # RETURNING of a row, if it is not computed before that is known to stay


@dataclass(frozen=True, slots=True)
class EmittedChange:
    """The SQLite SELECT emitted for a DML statement, with the layout of its result rows."""

    kind: str
    table: int
    text: str
    functions: Functions
    inputs: int
    system: frozenset[str]
    columns: tuple[int, ...]  # numbers, in the order of the values
    changed: frozenset[int]  # those of them that an UPDATE sets
    returning: int  # so many values are for RETURNING
    checks: tuple[str, ...]  # names of constraints, one value each
    is_joined: bool  # a row may be found several times
    conflict: EmittedConflict | None = None
    concerns_others: bool = True  # a rule between rows may speak of it: a unique key, or a reference
    firing: Firing | None = None  # None: it fires no trigger, not even through a referential action
    serial: SerialColumn | None = None


@dataclass(frozen=True, slots=True)
class Firing:
    """The part of a DML plan that `query.triggers` needs to fire row triggers."""

    given: frozenset[int]  # the columns that SET names
    proposed: EmittedChange | None = None  # with BEFORE triggers: finds the rows to pass them
    returning: EmittedQuery | None = None  # and computes RETURNING of a row that they keep
    parameters: int = 0  # of the statement


class ChangeEmitter(Emitter):
    """Emits SQLite SQL for INSERT, UPDATE and DELETE. Use one instance per statement.

    Args:
        parameters: The number of parameters in the original statement.
    """

    def __init__(self, catalog: Catalog, parameters: int) -> None:
        super().__init__(catalog)
        self._parameters = parameters
        self._excluded = 0  # the number of the row that was to be inserted
        self._last_column = 0
        self._own = 0  # whose new rows are spoken of
        self._others: set[int] = set()  # relations beside it
        self._passing: dict[tuple[int, int], None] = {}  # columns of those that are wanted behind the new row

    def change(self, change: BoundChange) -> EmittedChange:
        """The whole statement."""
        table = self._catalog.table(change.table)
        live = [column for column in (change.into or table).columns if not column.dropped]
        self._last_column = max((column.number for column in live), default=0)
        common = self._with_clause(change) if change.common else ""
        of_common = self.inputs
        late = change.returning if _returns_late(change) else ()
        self._note_whole_rows(change, change.rows)
        if late:
            change = replace(change, returning=tuple(Constant(value.type, None) for value in late))
        whole, wanted = guarded(change.rows, change.where, self._catalog)
        rows = "" if whole is None else f" FROM {self._source(whole)}"
        self._others = _sources_of(change.rows) - {change.source}
        where = "" if wanted is None else f" WHERE {self.condition(wanted)}"
        self._stored[change.source] = table
        if change.kind == "delete":
            listed = [f"r{change.source}._id", f"r{change.source}._stamp", *_own_columns(live, change.source)]
            listed += map(self.text, change.returning)
            text = f"SELECT {', '.join(listed)}{rows}{where}"  # all of it was written by this program
        else:
            text = self._new_rows(change, live, rows, where)
        inputs = self.inputs
        conflict = None if change.conflict is None else self._conflict(change, change.conflict, table, live, common)
        if late and conflict is not None:
            conflict = replace(conflict, returning=self._returning(late, change.source, common, of_common))
        return EmittedChange(
            change.kind,
            change.table,
            _with(common, text),
            self.functions,
            inputs,
            frozenset(self.system),
            tuple(column.number for column in live),
            self._changed(change),
            len(change.returning),
            tuple(check.name for check in change.checks),
            isinstance(change.rows, Joined),
            conflict,
            change.conflict is not None or self._concerns_others(change, table),
            serial=serial_column(change, table),
        )

    def _changed(self, change: BoundChange) -> frozenset[int]:
        """With the columns of a unique index whose condition it touches: see `store.rows.RowTables.vacate`."""
        found = {number for number, _ in change.values}
        partial = [index for index in self._catalog.indexes(change.table) if index.unique and index.where]
        for index in partial * len(partial):  # the columns of one may be in the condition of another
            if any(number and int(number) in found for number in _COLUMN_OR_TEXT.findall(index.stored_where)):
                found.update(part.column for part in index.parts)
        return frozenset(found)

    def _concerns_others(self, change: BoundChange, table: Table) -> bool:
        if change.kind == "delete":
            return self._catalog.is_referred_to(table.oid)
        ruled = {number for key in table.keys for number in key.columns}
        ruled |= {number for key in table.foreign_keys for number in key.columns}
        for index in self._catalog.indexes(table.oid):
            if index.unique:
                parts = {part.column for part in index.parts}
                ruled |= {column.number for column in table.columns} if 0 in parts or index.where else parts
        # Whoever refers to the table refers to one of its keys.
        return not ruled.isdisjoint(number for number, _ in change.values) if change.kind == "update" else bool(ruled)

    def _new_rows(
        self, change: BoundChange, live: Sequence[Column], rows: str, where: str, more: Sequence[str] = ()
    ) -> str:
        """The new values; what is computed from them is computed behind, from the very same ones.

        Args:
            more: Of the old row; they come last.
        """
        source, new = change.source, dict(change.values)
        behind = [self._behind(value, source) for value in change.returning]
        behind += [self._behind(check.condition, source) for check in change.checks]
        number, stamp = ("NULL", "NULL") if change.kind == "insert" else (f"r{source}._id", f"r{source}._stamp")
        values = [
            self.stored(new[column.number], column) if column.number in new else f"r{source}.c{column.number}"
            for column in live
        ]
        if not behind:
            return f"SELECT {', '.join([number, stamp, *values, *more])}{rows}{where}"
        named = [f"{value} AS c{column.number}" for value, column in zip(values, live, strict=True)]
        named += [f"r{other}.{stored_name(column)} AS x{other}_{column}" for other, column in self._passing]
        named += [f"{value} AS m{place}" for place, value in enumerate(more)]
        self._passing.clear()
        inner = f"SELECT {number} AS _id, {stamp} AS _stamp, {', '.join(named)}{rows}{where}"
        last = [f"r{source}.m{place}" for place in range(len(more))]
        outer = [f"r{source}._id", f"r{source}._stamp", *_own_columns(live, source), *behind, *last]
        return f"WITH n AS MATERIALIZED ({inner}) SELECT {', '.join(outer)} FROM n AS r{source}"

    def _behind(self, value: Bound, own: int) -> str:
        """An expression of the new row; columns of other relations come with it."""
        self._own = own
        try:
            return self.text(value)
        finally:
            self._own = 0

    def raw(self, value: ColumnOf) -> str:
        if value.source and value.source == self._excluded:
            return self._new_value(value.column or self._last_column + 1)  # 0: the row's number, which comes last
        if self._own and value.source in self._others:
            self._passing[value.source, value.column] = None
            return f"r{self._own}.x{value.source}_{value.column}"
        return super().raw(value)

    def _key_column(self, source: int, column: Column) -> str | None:
        return None if self._own or source == self._excluded else super()._key_column(source, column)

    def stored(self, value: Bound, column: Column) -> str:
        """A value as it lies in this column."""
        if column.type != types.NUMERIC:
            return self.text(value)
        digits = scale_of(column.typmod)
        known = self._definition(value)
        if known is not None and scale_of(known.typmod) == digits and isinstance(value, ColumnOf):
            return self.raw(value)
        if isinstance(value, Constant):
            return literal(_stored(value.value, digits))
        if digits is None:
            return self.named("key_of", KEY_OF, self.text(value))
        return self.named("scaled", SCALED, self.text(value), str(digits))

    # --- ON CONFLICT ------------------------------------------------------------------------------------------

    def _conflict(
        self, change: BoundChange, conflict: OnConflict, table: Table, live: Sequence[Column], common: str
    ) -> EmittedConflict:
        source = change.source
        self._stored[conflict.excluded] = table
        self._excluded = conflict.excluded
        scan = f" FROM t{table.oid} AS r{source}"
        lookups = []
        for columns, where in self._keys(conflict.keys, table):
            self.inputs = 0
            same = [self._same(column, source) for column in columns]
            if where:  # the index has rows of which this is true, and no others
                same += (_about(where, lambda number: f"r{source}.c{number}"), _about(where, self._new_value))
            match = f" WHERE {' AND '.join(same)}"
            if conflict.values is None:
                lookups.append((f"SELECT r{source}._id{scan}{match}", self.inputs))
                continue
            wanted = "1" if conflict.where is None else self.text(conflict.where)
            updated = replace(change, kind="update", values=_if_wanted(conflict))
            text = self._new_rows(updated, live, scan, match, [wanted])
            self._refuse_anew(text, "ON CONFLICT")
            lookups.append((_with(common, text), self.inputs))
        self._excluded = 0
        asked = (conflict, change.returning)
        scans = within((asked, change.common) if change.common and within(asked, CommonScan) else asked, TableScan)
        updates = conflict.values is not None
        return EmittedConflict(tuple(lookups), updates, updates and any(scan.table == table.oid for scan in scans))

    def _returning(self, values: Sequence[Bound], source: int, common: str, inputs: int) -> tuple[str, int]:
        """Of a row whose columns are parameters."""
        self._excluded, self.inputs = source, 0
        text = f"SELECT {', '.join(map(self.text, values))}"
        self._excluded = 0
        if not common or not within(tuple(values), CommonScan):
            return text, self.inputs
        self._refuse_anew(text, "ON CONFLICT")
        return _with(common, text), max(inputs, self.inputs)

    def _same(self, column: Column, source: int) -> str:
        there, new = f"r{source}.c{column.number}", self._new_value(column.number)
        return f"{self._key_column(source, column) or compared(column, there)} = {compared(column, new)}"

    def _new_value(self, column: int) -> str:
        """A column of the row that was to be inserted."""
        number = self._parameters + column
        self.inputs = max(self.inputs, number)
        return f"?{number}"

    def _keys(self, wanted: Sequence[int], table: Table) -> list[tuple[list[Column], str]]:
        """The columns of each key that counts, and which rows it is about, for SQLite; "": all."""
        found = [(key.columns, "") for key in table.keys if not wanted or key.oid in wanted]
        for index in self._catalog.indexes(table.oid):
            numbers = tuple(part.column for part in index.parts)
            if index.unique and all(numbers) and (not wanted or index.oid in wanted):
                found.append((numbers, index.stored_where))
        return [([table.columns[number - 1] for number in numbers], where) for numbers, where in found]


def _returns_late(change: BoundChange) -> bool:
    """Whether RETURNING has to wait until conflicts are settled: it may fail, or count, for a row that is left out."""
    if change.conflict is None:
        return False
    return any(map(may_fail, change.returning)) or bool(within(change.returning, BoundQuery))


def _if_wanted(conflict: OnConflict) -> tuple[tuple[int, Bound], ...]:
    """The values of DO UPDATE, not computed for a row that its WHERE leaves alone."""
    values, where = conflict.values or (), conflict.where
    if where is None or is_volatile(where):
        return values
    return tuple((number, Choice(value.type, ((where, value),), None, value.typmod)) for number, value in values)


def _with(common: str, text: str) -> str:
    """A query behind those of WITH; it may have some of its own."""
    return f"{common.rstrip()}, {text.removeprefix('WITH ')}" if common and text.startswith("WITH ") else common + text


def _about(condition: str, column: Callable[[int], str]) -> str:
    """An index's condition, with other words for its columns."""
    return _COLUMN_OR_TEXT.sub(lambda found: column(int(found[1])) if found[1] else found[0], condition)


def _own_columns(live: Sequence[Column], source: int) -> list[str]:
    return [f"r{source}.c{column.number}" for column in live]


def _sources_of(source: BoundSource | None) -> set[int]:
    """The numbers of all relations in FROM."""
    if source is None:
        return set()
    return _sources_of(source.left) | _sources_of(source.right) if isinstance(source, Joined) else {source.source}


def _stored(value: Value, digits: int | None) -> Value:
    if value is None:
        return None
    return key_of(str(value)) if digits is None else scaled(str(value), digits)
