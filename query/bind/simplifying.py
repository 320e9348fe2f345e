"""Simplify a bound query as PostgreSQL's planner does, because that determines which errors it can raise.

Constant columns of a simple subquery in FROM are propagated to the outer query. Unused columns cannot raise errors.

Source: PostgreSQL 15, `pull_up_subqueries` in `prepjointree.c`, `remove_unused_subquery_outputs` in `allpaths.c`.
"""

from __future__ import annotations

from dataclasses import fields, is_dataclass, replace
from functools import cache
from operator import is_
from typing import Any

from query.bind.context import Context
from query.bind.folding import applied, failure_of
from query.bind.reductions import reduced
from query.bound.bound import (
    Aggregated,
    Among,
    Apply,
    Bound,
    BoundCommon,
    BoundQuery,
    BoundSelect,
    BoundSource,
    Choice,
    ColumnOf,
    CommonScan,
    ComparedWith,
    Constant,
    Derived,
    Failing,
    HasRows,
    Joined,
    Logic,
    Windowed,
)
from query.bound.bound_parts import common_uses, relations_of, rewritten, within
from query.bound.plain_queries import plain_targets
from query.context import interrupts
from query.errors import SqlError
from query.types import BOOL


def simplified(query: BoundQuery, context: Context) -> tuple[BoundQuery, SqlError | None]:
    """A query with the same answer; and the error that it ends in whenever it is executed, with rows or without."""
    found: BoundQuery = _Simplifier(context).part(query)
    if not context.has_failing:
        return found, None
    while (less := _without_unread(found)) != found:
        found = less
    return found, failure_of(found)


@cache
def _holders(kind: type) -> tuple[str, ...]:
    """The fields of a class that may have expressions in them."""
    if not is_dataclass(kind) or kind is Failing:
        return ()
    words = ("Bound", "Apply", "Sorting", "FunctionScan")
    return tuple(each.name for each in fields(kind) if any(word in str(each.type) for word in words))


class _Simplifier:
    """Propagates constants and removes unused subquery outputs. Use one instance per statement."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._around: list[BoundQuery] = []  # queries within each other
        self._known: dict[tuple[int, int], Bound] = {}  # by source and column
        self._common: dict[int, BoundQuery] = {}  # those of WITH that are as good as one in FROM

    def part(self, value: Any) -> Any:
        """Any part of a query; the very same object if nothing is simpler."""
        interrupts.check()
        kind: type = type(value)
        if kind is tuple:
            parts = tuple(map(self.part, value))
            return value if all(map(is_, parts, value, strict=False)) else parts
        if kind is ColumnOf:
            return self._known.get((value.source, value.column), value)
        if kind is BoundQuery:
            self._around.append(value)
            found = self._query(value)
            self._around.pop()
            return found
        if not _holders(kind):
            return value
        if kind is BoundSelect:
            return self._select(value)
        found = self._parts(value)
        if kind is Aggregated and len(self._around) > 1 and found is not value and self._may_move(value, found):
            return found if failure_of(found) else value  # its columns tell which query's aggregate it is
        if found is not value and kind is HasRows and self._has_known(value):
            found = replace(found, is_joined=True)
        if found is not value and kind is ComparedWith and _sources(value.condition) - {value.source}:
            found = replace(found, is_joined=not value.all)
        return reduced(found, self._context) if isinstance(found, Bound) else found

    def _has_known(self, value: Bound) -> bool:
        return any((column.source, column.column) in self._known for column in within(value, ColumnOf))

    def _may_move(self, aggregate: Bound, simpler: Bound) -> bool:
        """Whether it might become that of another query."""
        body = self._around[-1].body
        relations = relations_of(body.source) if isinstance(body, BoundSelect) else []
        own = {each.source for each in relations if not isinstance(each, Joined)}
        return _sources(simpler) != _sources(aggregate) and not _sources(aggregate) <= own

    def _parts(self, value: Any, **done: Any) -> Any:
        new, kind = {}, value.__class__
        for name in _holders(kind):
            if old := getattr(value, name):
                part = done[name] if name in done else self.part(old)
                if part is not old:
                    new[name] = part
        return replace(value, **new) if new else value

    def _query(self, query: BoundQuery) -> Any:
        if isinstance(query.body, BoundSelect) and query.body.groups is not None:
            return self._with_sets(query, query.body)
        if not query.common:
            return self._parts(query)
        common, uses = [], common_uses(query)
        for each in map(self.part, query.common):
            common.append(each)
            if uses[each.number] == 1 and not each.materialized:
                self._common[each.number] = each.query
        return self._parts(query, common=tuple(common))

    def _with_sets(self, query: BoundQuery, body: BoundSelect) -> BoundQuery:
        """Keys of grouping sets are NULL in some sets: they must become neither constants, nor equal to others."""
        rows = self._select(BoundSelect((), body.source, body.where))
        keys = {key: self._key(key, place) for place, key in enumerate(body.group)}

        def change(part: Any) -> Any:
            if isinstance(part, Aggregated) and part in body.targets and part not in framed:
                return self.part(part)
            if isinstance(part, Apply) and part not in body.group and part not in framed and not nested:
                return applied(replace(part, arguments=rewritten(part.arguments, change)), self._context)
            return keys.get(part) if part in body.group else None

        nested = within((body.targets, body.having, body.distinct_on, query.order), BoundQuery)  # see `_may_move`
        framed = [window.call for window in within(query, Windowed)]
        body, order = rewritten((replace(body, source=None, where=None), query.order), change)
        return replace(query, body=replace(body, source=rows.source, where=rows.where), order=order)

    def _key(self, key: Bound, place: int) -> Bound:
        """Within a CASE that no other key has."""
        found: Bound = self.part(key)
        if found is key or isinstance(key, ColumnOf):
            return key
        return Choice(key.type, ((Constant(BOOL, 0), _null(key)),) * (place + 1), found, key.typmod)

    def _select(self, body: BoundSelect) -> BoundSelect:
        source = self.part(body.source)
        self._learn(source)
        simple: BoundSelect = self._parts(body, source=source)
        if (_never(simple.where) or _never(simple.having)) and not failure_of(simple.where):
            return replace(simple, where=Constant(BOOL, 0))  # no row is looked at
        return simple

    def _learn(self, source: BoundSource | None) -> None:
        """Note the constant columns of relations that no outer join can make NULL."""
        if isinstance(source, Joined):
            self._learn(None if source.kind in ("right", "full") else source.left)
            self._learn(None if source.kind in ("left", "full") else source.right)
        elif isinstance(source, Derived | CommonScan):
            query = source.query if isinstance(source, Derived) else self._common.get(source.common)
            for place, target in enumerate(() if query is None else plain_targets(query), 1):
                if isinstance(target, Constant):
                    self._known[source.source, place] = target
                elif self._context.has_failing and (error := failure_of(target)):
                    self._known[source.source, place] = Failing(target.type, _null(target), error, target.typmod)


def _never(condition: Bound | None, wanted: int = 1) -> bool:
    """Whether its constants keep it from being true; or false, if that is wanted."""
    if isinstance(condition, Among):  # several constants are an array, which the planner searches for a constant alone
        if wanted:
            return False
        if condition.operand == _null(condition.operand) and within(condition.items, ColumnOf):
            return True  # an item with a column is compared by itself
        listed = [item for item in condition.items if not within(item, ColumnOf)]
        is_searched = len(listed) == 1 or all(isinstance(each, Constant) for each in (condition.operand, *listed))
        return is_searched and any(isinstance(it, Constant) and it.value is None for it in listed)
    if isinstance(condition, ComparedWith):
        return bool(wanted) and condition.is_joined and _never(condition.condition)
    if not isinstance(condition, Logic):
        return isinstance(condition, Constant) and condition.value != wanted
    if condition.operator == "not":
        return _never(condition.operands[0], 1 - wanted)
    some = any if (condition.operator == "and") == wanted else all
    return some(_never(operand, wanted) for operand in condition.operands)


def _sources(value: Bound) -> set[int]:
    return {column.source for column in within(value, ColumnOf)}


def _without_unread(whole: BoundQuery) -> BoundQuery:
    """With NULL for failing columns that nobody reads."""
    read = {(column.source, column.column) for column in within(whole, ColumnOf)}
    scans = within(whole, CommonScan)

    def change(part: Any) -> Any:
        if isinstance(part, Derived | HasRows):
            readers = [part.source] if isinstance(part, Derived) else []
        elif isinstance(part, BoundCommon) and not part.materialized:
            readers = [scan.source for scan in scans if scan.common == part.number]
        else:
            return None
        body = part.query.body
        if not isinstance(body, BoundSelect) or body.distinct or len(readers) > 1:
            return None
        targets = tuple(
            target if any((each, place) in read for each in readers) or not failure_of(target) else _null(target)
            for place, target in enumerate(body.targets, 1)
        )
        return replace(part, query=rewritten(replace(part.query, body=replace(body, targets=targets)), change))

    found: BoundQuery = rewritten(whole, change)
    return found


def _null(value: Bound) -> Bound:
    return Constant(value.type, None, value.typmod)
