"""Compute the stored columns of a batch of copied rows, with defaults and generated values, and test their checks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import repeat
from typing import Any

from query import types
from query.bound.bound import Apply, Bound, BoundQuery, BoundSelect, ColumnOf, Input, Output, Relabel
from query.bound.bound_changes import BoundChange
from query.bound.bound_parts import rewritten, within
from query.bound.serial_columns import SEQUENCE_STATE, count_sequence_calls, serial_type
from query.bound.volatile import VOLATILE
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column
from query.context import interrupts
from query.emit.queries import EmittedQuery, Emitter, write_query
from query.execution.connection import Connection
from query.prepared import Row
from query.store.numerics import NAN, key_of, scale_of, scaled
from query.triggers.row_queries import RowEmitter, live_columns
from query.types import Value
from query.values import numbers

Columns = dict[int, Sequence[Value]]
"""The values of a batch, by column number, in the order of the table."""

DrawValues = Callable[[int], list[int]]
"""Draws this many more values from the sequence that the statement has used last."""

FITTING = frozenset(("varchar", "bpchar", "numeric", "timestamp_scale", "timestamptz_scale"))
"""The casts to a column's type modifier. COPY has applied it while reading the field."""

PER_ROW = VOLATILE | SEQUENCE_STATE | {"value_aside"}


class ColumnPlan:
    """Says where each column's values come from.

    Args:
        insert: The INSERT of one row, whose parameters are the copied fields.
        targets: The copied columns.
    """

    def __init__(self, insert: BoundChange, targets: Sequence[Column], catalog: Catalog) -> None:
        table = catalog.table(insert.table)
        self._columns = live_columns(table)
        self._copied: dict[int, int] = {}  # the position among the fields, by column number
        self._serial: tuple[int, numbers.IntegerType] | None = None
        once: dict[int, Bound] = {}
        each: dict[int, Bound] = {}
        uses = count_sequence_calls((insert.values, insert.checks))
        for number, value in insert.values:
            if (place := _field_of(value, table.columns[number - 1], targets)) is not None:
                self._copied[number] = place
            elif uses == 1 and (kind := serial_type(value)) is not None:
                self._serial, once[number] = (number, kind), value
            elif within(value, Input) or any(call.function in PER_ROW for call in within(value, Apply)):
                each[number] = value
            else:
                once[number] = value
        self._once, self._each = _Expressions(once, catalog), _Expressions(each, catalog)
        conditions = tuple(check.condition for check in insert.checks)
        read = {column.column for column in within(conditions, ColumnOf)}
        self._checked = [column for column in self._columns if column.number in read]
        emitter = RowEmitter(catalog, table, [insert.source], columns=self._checked)
        self._checks = emitter.of_values(conditions) if conditions else None

    def compute(self, connection: Connection, rows: Sequence[Row], draw: DrawValues) -> Columns | None:
        """Return the columns as they are stored, or None if a row breaks NOT NULL, a check or a serial's range."""
        count = len(rows)
        found: Columns = {number: [value] * count for number, (value,) in self._once.of(connection, (), 1).items()}
        if self._serial is not None:
            number, kind = self._serial
            if drawn := draw(count - 1):
                if min(drawn) < kind.lowest or max(drawn) > kind.highest:
                    return None
                found[number] = [found[number][0], *drawn]
        fields = list(zip(*rows, strict=True))
        found |= self._each.of(connection, fields, count)
        found |= {number: fields[place] for number, place in self._copied.items()}
        stored = {column.number: _stored(column, found[column.number]) for column in self._columns}
        if any(column.not_null and None in stored[column.number] for column in self._columns):
            return None
        if self._checks is not None:
            absent = [None] * count  # a new row's id and version
            given = [absent, absent, *(stored[column.number] for column in self._checked)]
            if any(0 in results for results in set(_run(connection, self._checks, given, count))):
                return None
        return stored


class _Expressions:
    """Computes some columns in SQLite, passing only the fields that they need."""

    def __init__(self, values: dict[int, Bound], catalog: Catalog) -> None:
        self._numbers = list(values)
        self._places = sorted({each.number - 1 for each in within(tuple(values.values()), Input)})

        def renumbered(part: Any) -> Input | None:
            return replace(part, number=self._places.index(part.number - 1) + 1) if isinstance(part, Input) else None

        targets = rewritten(tuple(values.values()), renumbered)
        query = BoundQuery(BoundSelect(targets, None), tuple(Output("", each.type, each.typmod) for each in targets))
        self._query = write_query(Emitter(catalog), query) if values else None

    def of(self, connection: Connection, fields: Sequence[Sequence[Value]], count: int) -> Columns:
        if self._query is None:
            return {}
        rows = _run(connection, self._query, [fields[place] for place in self._places], count)
        return dict(zip(self._numbers, zip(*rows, strict=True), strict=True))


def _run(connection: Connection, query: EmittedQuery, inputs: Sequence[Sequence[Value]], count: int) -> list[Row]:
    """Run a query that reads no table `count` times. `inputs` has a list of values for each parameter."""
    connection.provide(query.functions, query.system)
    parameters = zip(*inputs[: query.inputs], strict=True) if query.inputs else repeat((), count)
    return list(connection.sqlite.executemany(query.text, interrupts.checked(parameters)))


def _field_of(value: Bound, column: Column, targets: Sequence[Column]) -> int | None:
    """Return the position of a column's field, if the column gets that field unchanged."""
    if isinstance(value, Relabel):
        value = value.operand
    if isinstance(value, Apply) and value.function in FITTING and value.typmod == column.typmod:
        value = value.arguments[0]
    return value.number - 1 if isinstance(value, Input) and targets[value.number - 1] == column else None


def _stored(column: Column, values: Sequence[Any]) -> Sequence[Value]:
    if column.type != types.NUMERIC:
        return values
    digits = scale_of(column.typmod)
    if digits is None:
        return [None if value is None else key_of(value) for value in values]
    if digits >= 0 and all(values) and NAN not in (joined := " ".join(values)):  # each has exactly that many decimals
        return list(map(int, joined.replace(".", "").split()))
    return [None if value is None else scaled(value, digits) for value in values]
