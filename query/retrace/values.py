"""Evaluate one expression for one row in SQLite, passing the row's columns as parameters."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from query.bound.bound import (
    Aggregated,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundValues,
    ColumnOf,
    Constant,
    Derived,
    Input,
    Output,
    TableScan,
)
from query.bound.bound_parts import rewritten
from query.catalog.catalog import Catalog
from query.emit.queries import LIFTED_FROM, EmittedQuery, Emitter, write_query
from query.retrace.join_problem import CannotEmulate
from query.types import INT8, Value

Row = Mapping[tuple[int, int], Value]
"""By source and column. What is not there is NULL."""

Run = Callable[[EmittedQuery, Sequence[Value]], Iterable[Sequence[Value]]]

OF_A_GROUP = LIFTED_FROM
"""The source of a group's keys and aggregates."""

STEPS_MAX = 20_000
"""Expressions that are computed for one query: some 0.1 s."""

VALUE_BYTES_MAX = 4096
"""Of a value that is kept, or hashed."""


def is_long(value: Value) -> bool:
    """Whether nothing is retraced with it."""
    return isinstance(value, str | bytes) and len(value) > VALUE_BYTES_MAX


def query_of(body: BoundSelect) -> BoundQuery:
    """With no clauses besides."""
    return BoundQuery(body, tuple(Output("", each.type, each.typmod) for each in body.targets))


class Values:
    """Evaluates expressions row by row, while a query is replayed in PostgreSQL's order to find its first error.

    Methods raise the expression's `SqlError`, or `CannotEmulate` if the emulation gives up.

    Args:
        run: Executes a SQLite statement.
    """

    def __init__(self, catalog: Catalog, run: Run) -> None:
        self.catalog, self._run = catalog, run
        self.sources = {OF_A_GROUP}
        """Whose columns are taken from a `Row`."""
        self._written: dict[
            int, tuple[object, EmittedQuery, list[tuple[int, int]]]
        ] = {}  # by identity: hashes are slow
        self._steps = 0

    def step(self) -> None:
        """Count a piece of work."""
        self._steps += 1
        if self._steps > STEPS_MAX:
            raise CannotEmulate

    def of(self, value: Bound, row: Row) -> Value:
        """In its stored form."""
        return row.get((value.source, value.column)) if isinstance(value, ColumnOf) else self.rows(value, row)[0][0]

    def hold(self, tests: Iterable[Bound], row: Row) -> bool:
        """Whether all do; none is computed behind one that does not."""
        return all(self.of(test, row) for test in tests)

    def rows(self, what: Bound | BoundQuery, row: Row) -> list[Sequence[Value]]:
        """Of a query that may speak of this row."""
        if id(what) not in self._written:
            self._written[id(what)] = what, *self._write(what)
        _, written, columns = self._written[id(what)]
        return self._all(written, [row.get(each) for each in columns])

    def whole(self, query: BoundQuery) -> list[Sequence[Value]]:
        """The rows of one that stands by itself."""
        return self._all(write_query(Emitter(self.catalog), query))

    def _all(self, written: EmittedQuery, inputs: Sequence[Value] = ()) -> list[Sequence[Value]]:
        found = []
        for row in self._run(written, inputs):
            self.step()
            if any(map(is_long, row)):
                raise CannotEmulate
            found.append(row)
        return found

    def _write(self, what: Bound | BoundQuery) -> tuple[EmittedQuery, list[tuple[int, int]]]:
        places: dict[tuple[int, int], int] = {}

        def parameter(part: Any) -> Any:
            if not isinstance(part, ColumnOf) or part.source not in self.sources:
                return None
            place = places.setdefault((part.source, part.column), len(places) + 1)
            return Input(part.type, place, part.typmod)

        alone, emitter = rewritten(what, parameter), Emitter(self.catalog)
        text = emitter.query(alone) if isinstance(alone, BoundQuery) else f"SELECT {emitter.text(alone)}"
        return EmittedQuery(text, emitter.functions, emitter.inputs, frozenset()), list(places)

    def table(self, scan: TableScan, columns: Iterable[ColumnOf]) -> list[Row]:
        """Its rows as they were inserted, with those of the columns that are its own."""
        own = {(each.source, each.column): each for each in columns if each.source == scan.source}
        rows = self.whole(query_of(BoundSelect((*own.values(), ColumnOf(INT8, scan.source, 0)), scan)))
        return [dict(zip(own, row, strict=False)) for row in sorted(rows, key=_age)]

    def aggregate(self, call: Aggregated, given: Sequence[Sequence[Value]]) -> Value:
        """Of rows that have passed its filter: their arguments, and what they are sorted by."""
        parts, count = (*call.arguments, *(key.expression for key in call.order)), len(call.arguments)
        if not parts:
            return len(given)
        columns = tuple(ColumnOf(each.type, OF_A_GROUP, place, each.typmod) for place, each in enumerate(parts, 1))
        order = tuple(replace(key, expression=column) for key, column in zip(call.order, columns[count:], strict=True))
        listed = tuple(
            tuple(Constant(each.type, value) for each, value in zip(parts, row, strict=True))
            for row in given or [(None,) * len(parts)]
        )
        rows = replace(query_of(BoundSelect(columns, None)), body=BoundValues(listed), limit=Constant(INT8, len(given)))
        alone = replace(call, arguments=columns[:count], order=order, filter=None)
        query = query_of(BoundSelect((alone,), Derived(OF_A_GROUP, rows), is_grouped=True))
        return self.whole(query)[0][0]


def _age(row: Sequence[Value]) -> tuple[bool, int]:
    """By its number, which comes last. Those that are not committed count down from -1."""
    assert isinstance(row[-1], int)
    return row[-1] < 0, abs(row[-1])
