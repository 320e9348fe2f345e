"""Bind GROUP BY, and check that columns used outside aggregates are grouped.

A column need not be grouped if its table's primary key is.

Source: PostgreSQL 15, `parse_agg.c`; section 7.2.3.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import fields, is_dataclass
from functools import partial
from itertools import chain, combinations
from typing import Any

from query.bind.expressions import ITEMS, Expressions
from query.bind.scope import Clause, Scope
from query.bound.bound import (
    Aggregated,
    Apply,
    ArrayOfRows,
    Bound,
    BoundCommon,
    BoundQuery,
    ColumnOf,
    ComparedWith,
    Constant,
    Grouped,
    HasRows,
    OnlyValue,
    Output,
    Relabel,
)
from query.bound.bound_parts import all_parts, parts_of, rewritten, within
from query.bound.volatile import VOLATILE
from query.catalog.definitions import Table
from query.errors import SqlError
from query.parse import tree

Places = tuple[int, ...]
"""A grouping: places in the list of all that is grouped by."""

SETS_MAX = 4096
"""As many as PostgreSQL takes."""

CUBE_MAX = 12
"""Of the columns of a CUBE, as in PostgreSQL."""


class Grouping(Expressions):
    """Binds GROUP BY."""

    def _tested(self, found: tree.Expression, scope: Scope) -> Bound:
        """A query that is written again is the same expression, though its relations have got other numbers."""
        before = self.context.sources
        value = super()._tested(found, scope)
        if scope.queries is None or self.context.sources == before:
            return value
        if any(call.function in VOLATILE for call in within(value, Apply)):
            return value
        return scope.queries.setdefault(_shape(value, before), value)

    def group(
        self, written: tree.Select, targets: list[Bound], outputs: Sequence[Output], scope: Scope
    ) -> tuple[list[Bound], tuple[tuple[int, ...], ...] | None]:
        """The expressions that rows are grouped by, and the sets of them if there are several groupings."""
        scope.clause = Clause("GROUP BY")
        found: list[Bound] = []
        numbered: dict[int, Bound] = {}
        has_sets = any(isinstance(item, tree.GroupingSets) for item in written.group_by)

        def place(each: tree.Expression) -> int:
            number = self._result_named(each, outputs, scope)
            expression = self._groupable(targets[number - 1], each.at) if number else self.known(self.bind(each, scope))
            if isinstance(expression, Constant) and has_sets:
                expression = _apart(expression if number else _listed(expression, each, written, targets), targets)
            elif has_sets and number:
                expression = _apart_from_earlier(number, targets, numbered)
            if expression not in found:
                found.append(expression)
            return found.index(expression)

        for number in self._results_named(written, outputs, scope) if has_sets else ():
            if not isinstance(targets[number - 1], Constant):  # of equal ones the first stands for the expression
                _apart_from_earlier(number, targets, numbered)
        sets: list[Places] = [()]
        for item in written.group_by:
            sets = [_joined(before, behind) for before in sets for behind in _sets(item, place)]
            if len(sets) > SETS_MAX:
                raise SqlError("54011", f"too many grouping sets present (maximum {SETS_MAX})", position=_at(item))
        if not has_sets and (found or not written.group_by):
            return found, None
        if written.group_distinct:
            sets = [places for number, places in enumerate(sets) if set(places) not in map(set, sets[:number])]
        return found, tuple(sets)

    def _results_named(self, written: tree.Select, outputs: Sequence[Output], scope: Scope) -> list[int]:
        """The columns of the result that GROUP BY means, from left to right."""
        number = partial(self._result_named, outputs=outputs, scope=scope)
        return sorted({each for item in written.group_by for some in _sets(item, number) for each in some if each})

    def _result_named(self, written: tree.Expression, outputs: Sequence[Output], scope: Scope) -> int:
        """Which column of the result this means, from 1; 0: none. One of FROM comes first, unlike in ORDER BY."""
        if isinstance(written, tree.Literal) and written.kind == "integer":
            place = int(written.text)
            if not 0 < place <= len(outputs):
                raise SqlError("42P10", f"GROUP BY position {place} is not in select list", position=written.at + 1)
            return place
        if isinstance(written, tree.Name) and len(written.parts) == 1:
            name = written.parts[0]
            if not any(column.name == name for column in scope.namespace.columns):
                return next((place for place, output in enumerate(outputs, 1) if output.name == name), 0)
        return 0

    def _groupable(self, value: Bound, at: int) -> Bound:
        if isinstance(value, Aggregated):
            raise SqlError("42803", "aggregate functions are not allowed in GROUP BY", position=at + 1)
        return value

    def check_grouped(
        self, values: Iterable[Bound], group: Sequence[Bound], scope: Scope, written: tree.Select
    ) -> None:
        """Each value has to be the same for all rows of a group.

        Raises:
            SqlError: 42803, with the column that is not.
        """
        own = {
            column.value: f"{relation.name}.{column.name}"
            for relation in scope.namespace.relations
            for column in (*relation.columns, *relation.hidden)
        }
        decided = self._decided_tables(group, scope)
        for value in values:
            try:
                self._check(value, group, own, decided)
            except SqlError as error:
                names = re.findall(r'column "(?:.*\.)?(.+?)"', error.what)
                error.position = error.position or _place_of(names, (written.targets, written.having))
                raise

    def _check(self, value: Bound, group: Sequence[Bound], own: Mapping[Bound, str], decided: set[int]) -> None:
        if value in group or isinstance(value, Aggregated):
            return
        if isinstance(value, Grouped):
            if all(item in group for item in value.items):
                return
            raise SqlError("42803", "arguments to GROUPING must be grouping expressions of the associated query level")
        if isinstance(value, ColumnOf) and value in own and value.source not in decided:
            what = f'column "{own[value]}" must appear in the GROUP BY clause or be used in an aggregate function'
            raise SqlError("42803", what)
        if isinstance(value, OnlyValue | HasRows | ArrayOfRows | ComparedWith):
            self._check_within(value.query, group, own, decided)
        for part in parts_of(value):
            self._check(part, group, own, decided)

    def _check_within(
        self, query: BoundQuery, group: Sequence[Bound], own: Mapping[Bound, str], decided: set[int]
    ) -> None:
        """The same for what a query within speaks of."""

        def look(part: Any) -> Any:
            if part in group:
                return part
            if isinstance(part, Aggregated):
                columns = [each for each in all_parts(part) if isinstance(each, ColumnOf)]
                if columns and all(each in own for each in columns):  # it is one of the query around
                    return part
            if isinstance(part, ColumnOf) and part in own and part.source not in decided:
                raise SqlError("42803", f'subquery uses ungrouped column "{own[part]}" from outer query')
            return None

        rewritten(query, look)

    def _decided_tables(self, group: Sequence[Bound], scope: Scope) -> set[int]:
        """The sources of tables whose primary key is among what is grouped by."""
        columns: dict[int, set[int]] = {}
        for value in group:
            if isinstance(value, ColumnOf):
                columns.setdefault(value.source, set()).add(value.column)
        tables = {}
        for relation in scope.namespace.relations:
            for column in relation.columns:
                if isinstance(column.value, ColumnOf) and column.output.table:
                    tables[column.value.source] = column.output.table
        found = set()
        for source, grouped in columns.items():
            table = self.context.catalog.find(tables.get(source, 0))
            if isinstance(table, Table) and any(key.primary and set(key.columns) <= grouped for key in table.keys):
                found.add(source)
        return found


def _sets(item: tree.Expression | tree.GroupingSets, place: Callable[[tree.Expression], int]) -> list[Places]:
    """The groupings that an item of GROUP BY stands for."""
    if isinstance(item, tree.Row):
        return [tuple(map(place, item.items))]
    if not isinstance(item, tree.GroupingSets):
        return [(place(item),)]
    parts = [_sets(each, place) for each in item.items]
    if item.kind == "grouping sets":
        return [each for part in parts for each in part]
    columns = [part[0] for part in parts]
    if item.kind == "rollup":
        return [_joined(*columns[:count]) for count in range(len(columns), -1, -1)]
    if len(columns) > CUBE_MAX:
        raise SqlError("54011", f"CUBE is limited to {CUBE_MAX} elements", position=item.at + 1)
    counts = range(len(columns), -1, -1)
    return [_joined(*some) for count in counts for some in combinations(columns, count)]


def _shape(part: Any, before: int) -> object:
    """Equal for parts that differ only in their place in the text, and in where their relations' numbers begin."""
    if isinstance(part, tuple):
        return tuple(_shape(each, before) for each in part)
    if not is_dataclass(part):
        return repr(part)  # 0 is not -0
    known = {each.name: getattr(part, each.name) for each in fields(part) if each.compare and each.name != "at"}
    for name in ("number",) if isinstance(part, BoundCommon) else ("source", "common"):
        if isinstance(number := known.get(name), int) and before < number != ITEMS:
            known[name] = ("own", number - before)
    return type(part), _shape(tuple(known.values()), before)


def _listed(constant: Constant, key: tree.Expression, written: tree.Select, targets: list[Bound]) -> Constant:
    """The first column of the result that is written as this key is; else the key's own value."""
    shapes = [_shape(target.expression, 0) for target in written.targets]
    if (shape := _shape(key, 0)) not in shapes:
        return constant
    first = shapes.index(shape)
    candidates = targets[first : first + len(targets) - len(shapes) + 1]  # a star stands for several
    return next((each for each in candidates if isinstance(each, Constant) and each == constant), constant)


def _apart(constant: Constant, targets: list[Bound]) -> Bound:
    """A constant that rows are grouped by, as another one than its equals: in some of the sets it is NULL."""
    marked = Relabel(constant.type, constant, constant.typmod)
    targets[:] = [marked if target is constant else target for target in targets]
    return marked


def _apart_from_earlier(number: int, targets: list[Bound], numbered: dict[int, Bound]) -> Bound:
    """The column of the result that has this number; of two equal ones a set may have one alone.

    Args:
        numbered: Those that rows are grouped by so far, which this one joins.
    """
    if number not in numbered:
        value = targets[number - 1]
        while value in numbered.values():
            value = Relabel(value.type, value, value.typmod)
        numbered[number] = targets[number - 1] = value
    return numbered[number]


def _joined(*sets: Places) -> Places:
    return tuple(dict.fromkeys(chain(*sets)))


def _at(item: tree.Expression | tree.GroupingSets) -> int:
    return item.at + 1


def _place_of(names: Sequence[str], part: Any) -> int:
    """Where the first column of one of these names stands, counted from 1; 0: nowhere."""
    if isinstance(part, tree.Name) and part.parts[-1] in names:
        return part.at + 1
    parts = part if isinstance(part, tuple) else ()
    if is_dataclass(part):
        parts = tuple(getattr(part, each.name) for each in fields(part))
    return next((place for each in parts if (place := _place_of(names, each))), 0)
