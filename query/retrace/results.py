"""Emulate the query stages after FROM in PostgreSQL's order: grouping, result columns and set operations.

Source: PostgreSQL 15, `nodeAgg.c`, `cost_agg` in `costsize.c`, `generate_nonunion_paths` in `prepunion.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any

from query.bound.bound import (
    Aggregated,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSet,
    ColumnOf,
    Constant,
    Logic,
    Windowed,
)
from query.bound.bound_parts import all_parts, rewritten, within
from query.bound.plain_queries import pulled_up
from query.catalog.catalog import Catalog
from query.emit.estimates import computed_to_estimate, cost
from query.emit.fallibility import has_query, may_fail
from query.emit.first_error import EXTREMES, windows_first, windows_of
from query.emit.terms import terms_of
from query.retrace.join_problem import CannotEmulate, JoinProblem
from query.retrace.joins import Rows
from query.retrace.orders import SortKey, table_order
from query.retrace.paths import ALIKE, sort_cost
from query.retrace.search import Search
from query.retrace.sizes import CALL, ROW, Sizes
from query.retrace.values import OF_A_GROUP, Row, Values, query_of
from query.types import BOOL, Value

Given = list[list[list[Value]]]
"""For each aggregate of a group, the arguments of each row."""


def selects_of(query: BoundQuery, catalog: Catalog) -> list[Select]:
    """In the order in which they are executed. Raises `CannotEmulate`."""
    query = pulled_up(query) or query
    if query.limit or query.offset or query.common:
        raise CannotEmulate
    match query.body:
        case BoundSelect(rows=None):
            return [Select(query, query.body, catalog)]
        case BoundSet(operator, _, left, right):
            sides = [selects_of(side, catalog) for side in (left, right)]
            if operator == "intersect":
                sides.sort(key=lambda side: sum(each.different_rows for each in side))
            return sides[0] + sides[1]
    raise CannotEmulate


def _aggregates(values: Iterable[Bound]) -> list[Aggregated]:
    return list(dict.fromkeys(part for each in values for part in all_parts(each) if isinstance(part, Aggregated)))


class Select:
    """A SELECT with the plan that PostgreSQL would choose, emulated to find which error it would raise first."""

    def __init__(self, query: BoundQuery, body: BoundSelect, catalog: Catalog) -> None:
        self._query, self._body = query, body
        having = [] if body.having is None else terms_of(body.having)
        early = [each for each in having if body.groups is None and not (_aggregates([each]) or has_query(each))]
        self._having = sorted((each for each in having if each not in early or not body.group), key=cost)
        self._targets = (*body.targets, *(key.expression for key in query.order if not key.target), *body.distinct_on)
        self._calls = _aggregates((*self._targets, *having))
        self._problem = JoinProblem(replace(body, where=Logic("and", (body.where or Constant(BOOL, 1), *early))))
        self._sizes = Sizes(self._problem, catalog)
        self.path = Search(self._sizes).best()
        self.different_rows = self._sizes.groups(body.targets, self.path.rows)

    def estimate(self, values: Values) -> None:
        """Compute what the planner does."""
        for clause in self._problem.clauses:
            if len(self._problem.sources(clause.test)) == 1:
                for value in computed_to_estimate(clause.test):
                    values.of(value, {})

    def execute(self, values: Values) -> None:
        """Compute all that the executor does; nothing is kept of it."""
        rows = Rows(self._problem, values, within(self._query, ColumnOf))
        gates = sorted((each.test for each in self._problem.clauses if not each.sources), key=cost)
        found = rows.of(self.path, {}) if values.hold(gates, {}) else iter(())
        targets, having = self._targets, tuple(self._having)
        if within(targets, Windowed):
            windows = windows_of(self._body)
            if self._body.is_grouped or not windows or not all(each.partition or each.order for each in windows):
                raise CannotEmulate
            list(found)  # they are sorted first; from there on SQLite can be given the order
            values.whole(query_of(windows_first(self._body, values.catalog)))
            return
        if self._body.is_grouped:
            if not self._body.group and self._may_stop_early():
                raise CannotEmulate
            found = self._groups(found, rows, values)
            targets, having = rewritten((targets, having), self._of_a_group)
        failing = [each for each in targets if may_fail(each) or has_query(each)]
        for row in found:
            if values.hold(having, row):
                for target in failing:
                    values.of(target, row)

    def _may_stop_early(self) -> bool:
        """Without aggregates no row is read; for the extremes of constants and keys one may do (`planagg.c`)."""
        are_extremes = all(each.function.startswith(EXTREMES) and each.filter is None for each in self._calls)
        arguments = [it for each in self._calls for it in each.arguments if self._problem.sources(it)]
        is_in_order = len(self._problem.relations) == 1 and all(map(self._sizes.is_key, arguments))
        return not self._calls or (are_extremes and is_in_order)

    def _of_a_group(self, part: Any) -> Any:
        if isinstance(part, BoundQuery):
            if self._problem.sources(part):
                raise CannotEmulate
            return part
        known = (*self._calls, *self._body.group)
        return ColumnOf(part.type, OF_A_GROUP, known.index(part), part.typmod) if part in known else None

    def _groups(self, found: Iterator[Row], rows: Rows, values: Values) -> Iterator[Row]:
        """Of several grouping sets those of the one that has all keys."""
        body, keys = self._body, self._keys()
        if body.groups is not None and all(len(set(each)) < len(keys) for each in body.groups):
            raise CannotEmulate
        if not keys:
            yield self._finished({}, self._taken(found, values), values)
        elif not self._problem.sources(tuple(keys)):
            for first in found:
                rows.key(keys, first)  # nothing is sorted, but it may fail
                yield self._finished(first, self._taken(chain([first], found), values), values)
        elif self._is_sorted():
            for members in rows.by_key(keys, found).values():
                yield self._finished(members[0], self._taken(members, values), values)
        else:
            table: dict[SortKey, tuple[Row, Given]] = {}
            for row in found:
                _, given = table.setdefault(rows.key(keys, row), (row, [[] for _ in self._calls]))
                self._take(row, given, values)
            groups, expected = list(table.values()), self._sizes.groups(keys, self.path.rows)
            for place in table_order([rows.hash(keys, row) for row, _ in groups], expected):
                yield self._finished(*groups[place], values)

    def _keys(self) -> list[Bound]:
        """Beside the key of a table its other columns are needless."""
        group, is_key = self._body.group, self._sizes.is_key
        told = self._problem.sources(tuple(filter(is_key, group))) if self._body.groups is None else frozenset()
        return [key for key in group if not isinstance(key, ColumnOf) or key.source not in told or is_key(key)]

    def _is_sorted(self) -> bool:
        """Of plans that cost about the same that is preferred which begins sooner, or whose groups have an order."""
        if any(call.distinct or call.order for call in self._calls):
            return True
        body, rows = self._body, self.path.rows
        sets = body.groups or (tuple(range(len(body.group))),)
        for_a_set = len(self._calls) + sum(map(cost, self._calls))
        calls = sum(map(cost, body.group)) + sum(for_a_set + len(each) for each in sets)
        hashed = self.path.total + CALL * calls * rows + ROW * self._sizes.groups(body.group, rows)
        along = {len(each) for each in sets} - {len(body.group)}  # one sort serves a chain of sets, in one pass
        by_sort = hashed + sort_cost(rows) + CALL * (max(2, rows) - rows * sum(for_a_set + size for size in along))
        if len(sets) == 1:
            return by_sort <= ALIKE * hashed
        return by_sort * (ALIKE if len(sets) > len(along) + 1 and not self._having else 1) < hashed

    def _taken(self, rows: Iterable[Row], values: Values) -> Given:
        given: Given = [[] for _ in self._calls]
        for row in rows:
            self._take(row, given, values)
        return given

    def _take(self, row: Row, given: Given, values: Values) -> None:
        for call, rows in zip(self._calls, given, strict=True):
            if call.filter is None or values.of(call.filter, row):
                rows.append([values.of(each, row) for each in (*call.arguments, *(it.expression for it in call.order))])

    def _finished(self, first: Row, given: Sequence[list[list[Value]]], values: Values) -> Row:
        found = (*map(values.aggregate, self._calls, given), *(values.of(key, first) for key in self._body.group))
        return {**first, **{(OF_A_GROUP, place): value for place, value in enumerate(found)}}
