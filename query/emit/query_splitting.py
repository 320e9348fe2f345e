"""Split a SELECT that SQLite cannot run directly into an inner query that groups and an outer one for the rest.

GROUPING SETS become a UNION ALL of one query per set. Set-returning functions in the SELECT list run after grouping and
window functions. Volatile functions run before grouping or sorting if they are keys, and otherwise after the sort.
"""

from __future__ import annotations

from dataclasses import fields, replace
from typing import Any

from query.bound.bound import (
    Aggregated,
    Apply,
    Bound,
    BoundCommon,
    BoundQuery,
    BoundSelect,
    BoundSet,
    BoundSource,
    ColumnOf,
    CommonScan,
    ComparedWith,
    ComparedWithItems,
    Constant,
    Derived,
    Grouped,
    Joined,
    Logic,
    Output,
    Relabel,
    RowOf,
    Windowed,
)
from query.bound.bound_parts import all_of, all_parts, relations_of, rewritten, within
from query.bound.volatile import VOLATILE, gives_volatile, is_volatile
from query.errors import unsupported
from query.types import BOOL, INT8


class _InnerColumns:
    """Collects the inner query's output columns when a SELECT is split into two nested queries for SQLite.

    It rewrites the outer query's expressions to refer to those columns.

    Args:
        body: The original SELECT.
        source: The relation number of the inner query.
        windows: Whether the inner query evaluates the window functions.
    """

    def __init__(self, body: BoundSelect, source: int, *, windows: bool) -> None:
        self._own = set(sources_of(body.source))
        self._group = body.group
        self._source = source
        self._windows = windows
        self._depth = 0
        self.inner: list[Bound] = []

    def __call__(self, value: Any) -> Any:
        """The column that stands for a part; None: it is computed outside."""
        if isinstance(value, BoundQuery):  # it has aggregates of its own, but may speak of what is grouped
            self._depth += 1
            parts = {each.name: rewritten(getattr(value, each.name), self) for each in fields(value)}
            self._depth -= 1
            return replace(value, **parts)
        if isinstance(value, Windowed) and not self._windows and not self._depth:
            return self._around_window(value)
        if not (self._is_own(value) or self._is_grouped_by(value)):
            return None
        if value not in self.inner:
            self.inner.append(value)
        return ColumnOf(value.type, self._source, self.inner.index(value) + 1, value.typmod)

    def _is_own(self, value: object) -> bool:
        """Whether it is one of the query's own columns, groupings, aggregates or windows."""
        if isinstance(value, ColumnOf | RowOf):
            return value.source in self._own
        if isinstance(value, Grouped):
            return all(item in self._group for item in value.items)
        return not self._depth and isinstance(value, Aggregated | Windowed)

    def _is_grouped_by(self, value: object) -> bool:
        return not isinstance(value, Constant) and value in self._group

    def _around_window(self, value: Windowed) -> Windowed:
        """An aggregate over a window is none of the groups, but what it gets may be one."""
        call = value.call
        arguments = rewritten(call.arguments, self)
        if isinstance(call, Aggregated):
            rest = {"order": rewritten(call.order, self), "filter": rewritten(call.filter, self)}
            return replace(self._window(value), call=replace(call, arguments=arguments, **rest))
        return replace(self._window(value), call=replace(call, arguments=arguments))

    def _window(self, value: Windowed) -> Windowed:
        partition, order = rewritten(value.partition, self), rewritten(value.order, self)
        return replace(value, partition=partition, order=order)


def compares(query: BoundQuery, body: BoundSelect, kind: type[Aggregated | Windowed]) -> bool:
    """Whether one of these stands in ANY or ALL: that becomes a query, and SQLite would take it for that one's own."""
    having = () if body.having is None else (body.having,)
    values = (*body.targets, *having, *body.distinct_on, *(key.expression for key in query.order))
    compared = (
        part for value in values for part in all_parts(value) if isinstance(part, ComparedWith | ComparedWithItems)
    )
    return any(isinstance(part, kind) for each in compared for part in all_parts(each))


def lifted(query: BoundQuery, body: BoundSelect, source: int) -> BoundQuery:
    """The same query in two steps.

    Args:
        body: The query's, that has grouping sets, or functions that give rows behind groups or windows, or `compares`.
        source: A number that no relation has.
    """
    windows = body.rows is not None or compares(query, body, Windowed)
    step = _InnerColumns(body, source, windows=windows)
    shown, having = rewritten((body.targets, None if windows else body.having), step)
    around = BoundSelect(shown, None, having, distinct=body.distinct, distinct_on=rewritten(body.distinct_on, step))
    order = rewritten(query.order, step)
    rows = rewritten(body.rows, step)
    targets = tuple(step.inner) or (Constant(around.targets[0].type if around.targets else 23, None),)
    plain = replace(body, targets=targets, distinct=False, distinct_on=(), rows=None)
    inner = query_of(plain) if windows else _sets(replace(plain, having=None))
    found: BoundSource = Derived(source, inner)
    if rows is not None:
        found = Joined("cross", found, rows, None)
    return replace(query, body=replace(around, source=found), order=order)


def without_doubles(query: BoundQuery, body: BoundSelect, source: int) -> BoundQuery:
    """DISTINCT as GROUP BY, which knows that equal values may differ as they are stored: 1.0 and 1.00."""
    inner = query_of(replace(body, distinct=False))
    columns = tuple(
        ColumnOf(output.type, source, place, output.typmod) for place, output in enumerate(inner.outputs, 1)
    )
    around = BoundSelect(columns, Derived(source, inner), group=columns, is_grouped=True)
    order = tuple(replace(key, expression=columns[key.target - 1]) for key in query.order)
    return replace(query, body=around, order=order)


def with_keys_computed(query: BoundQuery, body: BoundSelect, source: int) -> BoundQuery:
    """GROUP BY what is volatile: SQLite would call it once more, to show the key of each group."""
    own, inner = set(sources_of(body.source)), list(filter(is_volatile, body.group))

    def column(part: Any) -> Any:
        if isinstance(part, ColumnOf | RowOf) and part.source in own and part not in inner:
            inner.append(part)
        if isinstance(part, Aggregated):  # what that calls is no key, however it looks
            return rewritten(part, lambda each: column(each) if isinstance(each, ColumnOf | RowOf) else None)
        return ColumnOf(part.type, source, inner.index(part) + 1, part.typmod) if part in inner else None

    around, order = rewritten((replace(body, source=None, where=None), query.order), column)
    rows = Derived(source, query_of(BoundSelect(tuple(inner), body.source, body.where)))
    return replace(query, body=replace(around, source=rows), order=order)


def sorted_first(query: BoundQuery, body: BoundSelect, found: int, ordered: int) -> BoundQuery:
    """Rows are found with what they are sorted by; they are sorted and cut; then their other columns are computed.

    Args:
        found, ordered: Numbers that no relation has.
    """
    step = _InnerColumns(body, ordered, windows=True)
    step.inner = list(dict.fromkeys((*(key.expression for key in query.order), *body.distinct_on)))

    def column(source: int, value: Bound) -> Bound:
        return ColumnOf(value.type, source, step.inner.index(value) + 1, value.typmod)

    targets = tuple(column(ordered, each) if each in step.inner else rewritten(each, step) for each in body.targets)
    rows = Derived(found, query_of(replace(body, targets=tuple(step.inner), distinct_on=())))
    columns, distinct_on = (tuple(column(found, each) for each in some) for some in (step.inner, body.distinct_on))
    order = tuple(replace(key, expression=column(found, key.expression), target=0) for key in query.order)
    cut = replace(
        query_of(BoundSelect(columns, rows, distinct_on=distinct_on)),
        order=order, limit=query.limit, with_ties=query.with_ties,
        offset=query.offset or Constant(INT8, 0),  # or SQLite would make one query of the two
    )  # fmt: skip
    return BoundQuery(BoundSelect(targets, Derived(ordered, cut)), query.outputs, offset=Constant(INT8, 0))


def filtered_last(query: BoundQuery, body: BoundSelect, condition: Bound, source: int) -> BoundQuery:
    """Find and sort the rows in an inner query. Then test a further condition and compute the columns, row by row.

    Args:
        source: A number that no relation has.
    """
    step = _InnerColumns(body, source, windows=True)
    step.inner = list(dict.fromkeys(key.expression for key in query.order))

    def column(value: Bound) -> Bound:
        return ColumnOf(value.type, source, step.inner.index(value) + 1, value.typmod)

    targets = tuple(column(each) if each in step.inner else rewritten(each, step) for each in body.targets)
    condition = rewritten(condition, step)
    order = tuple(replace(key, target=step.inner.index(key.expression) + 1) for key in query.order)
    rows = replace(query_of(replace(body, targets=tuple(step.inner))), order=order, offset=Constant(INT8, 0))
    around = BoundSelect(targets, Derived(source, rows), condition)
    return replace(query, body=around, order=(), offset=query.offset or Constant(INT8, 0))


def expands_last(query: BoundQuery, body: BoundSelect) -> bool:
    """Tell whether DISTINCT ON comes before the set-returning functions of SELECT's list.

    It does if the query has ORDER BY, and neither clause uses the result of such a function.

    Source: PostgreSQL 15, `make_sort_input_target` in `planner.c`.
    """
    if body.rows is None or not body.distinct_on or not query.order:
        return False
    return all(column.source != body.rows.source for column in within((body.distinct_on, query.order), ColumnOf))


def expanded_last(query: BoundQuery, body: BoundSelect, source: int) -> BoundQuery:
    """Apply DISTINCT ON in an inner query, and call the set-returning functions for the rows that remain.

    Args:
        source: A number that no relation has.
    """
    step = _InnerColumns(body, source, windows=True)
    step.inner = list(dict.fromkeys(key.expression for key in query.order))

    def column(value: Bound) -> Bound:
        return ColumnOf(value.type, source, step.inner.index(value) + 1, value.typmod)

    targets = tuple(column(each) if each in step.inner else rewritten(each, step) for each in body.targets)
    rows = rewritten(body.rows, step)
    order = tuple(replace(key, target=step.inner.index(key.expression) + 1) for key in query.order)
    kept = replace(query_of(replace(body, targets=tuple(step.inner), rows=None)), order=order)
    outer_order = tuple(replace(key, expression=column(key.expression)) for key in query.order)
    return replace(query, body=BoundSelect(targets, Derived(source, kept), rows=rows), order=outer_order)


def with_aggregates_apart(query: BoundQuery, body: BoundSelect) -> BoundQuery:
    """Equal aggregates of what is volatile get filters that differ and always hold, so that each is computed."""
    seen: list[Aggregated] = []

    def apart(part: Any) -> Any:
        if not isinstance(part, Aggregated) or not is_volatile(part):
            return part if isinstance(part, BoundQuery | Windowed) else None
        marks = (Constant(BOOL, 1),) * seen.count(part)
        seen.append(part)
        return replace(part, filter=Logic("and", (*marks, part.filter or marks[0]))) if marks else part

    targets, having = rewritten((body.targets, body.having), apart)
    if len(seen) < 2:
        return query
    order = tuple(replace(key, expression=targets[key.target - 1]) if key.target else key for key in query.order)
    return replace(query, body=replace(body, targets=targets, having=having), order=order)


def skipped_last(query: BoundQuery, source: int) -> BoundQuery:
    """Rows are computed, and then passed over by OFFSET: SQLite would call nothing for those."""
    rows = Derived(source, replace(query, common=(), limit=None, offset=None))
    return replace(all_of(rows, query.outputs), limit=query.limit, offset=query.offset)


def with_mark(source: Derived | CommonScan, width: int, inner: int) -> Derived:
    """The same rows with one more column, which is NULL only where an outer join has found none.

    Args:
        width: How many they have now; they are passed on as they are, whatever their types.
        inner: A number that no relation has.
    """
    columns: tuple[Bound, ...] = (*(ColumnOf(INT8, inner, place) for place in range(1, width + 1)), Constant(INT8, 1))
    if isinstance(source, CommonScan):
        return Derived(source.source, query_of(BoundSelect(columns, CommonScan(inner, source.common))))
    if not gives_volatile(source.query):
        return Derived(source.source, query_of(BoundSelect(columns, Derived(inner, source.query))), source.lateral)
    rows = query_of(BoundSelect(columns, CommonScan(inner, inner)))
    common = BoundCommon(inner, source.query, materialized=True)
    return Derived(source.source, replace(rows, common=(common,)), source.lateral)


def _sets(body: BoundSelect) -> BoundQuery:
    """A query for each of the grouping sets."""
    if body.groups is None:
        return query_of(body)
    if len(body.groups) > 1 and any(call.function in VOLATILE for call in within(body, Apply)):
        raise unsupported("a volatile function in a query with several grouping sets")  # each would see other rows
    found = None
    for places in body.groups:
        kept = [body.group[place] for place in places]
        targets = tuple(_in_set(target, body, kept) for target in body.targets)
        each = query_of(replace(body, targets=targets, group=tuple(kept), groups=None))
        found = each if found is None else BoundQuery(BoundSet("union", True, found, each), each.outputs)
    assert found is not None, "there is one at least"
    return found


def _in_set(target: Bound, body: BoundSelect, kept: list[Bound]) -> Bound:
    """What a value is where rows are grouped by these alone."""
    if isinstance(target, Grouped):
        bits = "".join("0" if _named_first(item, body.group) in kept else "1" for item in target.items)
        return Constant(target.type, int(bits, 2))
    if target in body.group and target not in kept:
        return Constant(target.type, None)
    return target


def _named_first(item: Bound, group: tuple[Bound, ...]) -> Bound:
    """The key that GROUPING means. Equal columns of the result are keys that differ by labels which change nothing."""
    for key in group:
        bare = key
        while bare != item and isinstance(bare, Relabel) and (bare.type, bare.typmod) == (item.type, item.typmod):
            bare = bare.operand
        if bare == item:
            return key
    return item


def query_of(body: BoundSelect) -> BoundQuery:
    return BoundQuery(body, tuple(Output("", target.type, target.typmod) for target in body.targets))


def sources_of(source: BoundSource | None) -> list[int]:
    """The numbers of the relations that a FROM joins."""
    return [each.source for each in relations_of(source) if not isinstance(each, Joined)]
