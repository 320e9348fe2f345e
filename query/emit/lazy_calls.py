"""Rewrite queries so that functions with side effects run only for the rows that are fetched, as under LIMIT.

PostgreSQL pulls rows through its plan one at a time. SQLite may sort where PostgreSQL follows an index, and it computes
all rows of a materialized WITH query. It does pull rows one at a time from a subquery with OFFSET.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from query.bound.bound import (
    Aggregated,
    Apply,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSource,
    ColumnOf,
    CommonScan,
    ComparedWith,
    Constant,
    Derived,
    HasRows,
    IsWhat,
    Joined,
    OnlyValue,
    Relabel,
    RowOf,
    Sorting,
    TableScan,
    Windowed,
)
from query.bound.bound_changes import BoundChange
from query.bound.bound_parts import relations_of, rewritten, with_columns, within
from query.bound.volatile import is_volatile
from query.catalog.catalog import Catalog
from query.emit.fallibility import has_query
from query.emit.guards import needed_by
from query.emit.query_splitting import filtered_last, query_of, sources_of
from query.emit.scans import as_one
from query.emit.side_effects import conjunction, has_effects, join_terms, may_guard, sources_in, split_filter
from query.emit.terms import comparison_of, operands_of
from query.types import BOOL, INT8, TEXT


def with_lazy_calls(query: BoundQuery, catalog: Catalog, new_source: Callable[[], int]) -> BoundQuery:
    """Move side effects behind a sort that PostgreSQL would avoid or do first, and behind row locks."""
    if not isinstance(query.body, BoundSelect):
        return query
    body = _with_filters_pushed(query.body)
    if body.source and body.where and _has_full_join(body.source) and has_effects(body.where) and not query.locked:
        body = replace(body, source=_with_sides_required(body.source, needed_by(body.where)))
        if _has_full_join(body.source):
            return _joined_first(replace(query, body=body), body, catalog, new_source())
    query = query if body is query.body else replace(query, body=body)
    if not (query.order or query.locked or body.is_grouped):
        return query
    locks_first = bool(query.locked) and has_effects(body.targets)
    if not locks_first and not has_effects(body.where):
        return query
    if not _is_row_by_row(body) or query.with_ties:
        return query if query.order else replace(query, body=_extreme_by_index(body, catalog, new_source()))
    early, late = split_filter(_terms(body.where), body.source, catalog)
    last: list[Bound] = []
    sorts_first = _is_presorted(query.order, body, catalog) and not may_guard(tuple(late.values()), query.order)
    if sorts_first and all(_is_joined_once(set(used), body, catalog) for used in late):
        body, last = replace(body, where=conjunction(early)), list(late.values())
    if not last and not locks_first:
        return query
    last += _row_locks(query, body.source)
    return filtered_last(replace(query, locked=(), lock_wait=""), body, as_one(last), new_source())


def _terms(condition: Bound | None) -> list[Bound]:
    return [] if condition is None else operands_of(condition)


def _has_full_join(source: BoundSource | None) -> bool:
    if not isinstance(source, Joined):
        return False
    return source.kind == "full" or _has_full_join(source.left) or _has_full_join(source.right)


def _with_sides_required(source: BoundSource, needed: set[int]) -> BoundSource:
    """Reduce a full join if WHERE rejects the rows that lack one of its sides, as PostgreSQL does before it filters."""
    if not isinstance(source, Joined):
        return source
    left, right = (not needed.isdisjoint(sources_of(side)) for side in (source.left, source.right))
    kind = source.kind
    if kind == "full" and (left or right):
        kind = "inner" if left and right else "left" if left else "right"
    sides = (_with_sides_required(side, needed) for side in (source.left, source.right))
    return Joined(kind, next(sides), next(sides), source.condition)


def _joined_first(query: BoundQuery, body: BoundSelect, catalog: Catalog, source: int) -> BoundQuery:
    """Compute a full join in a subquery. SQLite would test a condition both while it joins and on the result."""
    own = set(sources_of(body.source))
    early, late = split_filter(_terms(body.where), body.source, catalog)
    outer = replace(query, body=replace(body, source=None, where=conjunction(list(late.values()))))
    if not late or any(row.source in own for row in within(outer, RowOf)):
        return query  # a whole row is null or not by its relation, which the subquery would hide
    used = {(each.source, each.column): each for each in within(outer, ColumnOf) if each.source in own}
    columns = {key: replace(each, source=source, column=place) for place, (key, each) in enumerate(used.items(), 1)}
    inner = BoundSelect(tuple(used.values()) or (Constant(INT8, 0),), body.source, conjunction(early))
    rows = Derived(source, replace(query_of(inner), offset=Constant(INT8, 0)))
    moved: BoundQuery = rewritten(
        outer, lambda part: columns.get((part.source, part.column)) if isinstance(part, ColumnOf) else None
    )
    assert isinstance(moved.body, BoundSelect)
    return replace(moved, body=replace(moved.body, source=rows))


def _is_row_by_row(body: BoundSelect) -> bool:
    """Return whether each row that passes WHERE gives one result row, whatever the other rows are."""
    return not (body.is_grouped or body.distinct or body.distinct_on or body.rows or within(body.targets, Windowed))


def _tables(source: BoundSource | None) -> dict[int, int]:
    return {each.source: each.table for each in relations_of(source) if isinstance(each, TableScan)}


def _row_locks(query: BoundQuery, source: BoundSource | None) -> Iterator[Bound]:
    for number, strength in query.locked:
        row = Constant(INT8, _tables(source)[number]), ColumnOf(INT8, number, 0), ColumnOf(INT8, number, -1)
        yield Apply(BOOL, "lock_row", (*row, Constant(INT8, strength), Constant(TEXT, query.lock_wait)))


def _unlabelled(value: Bound) -> Bound:
    return _unlabelled(value.operand) if isinstance(value, Relabel) else value


def _fixed_columns(body: BoundSelect, source: int, varying: set[int]) -> set[int]:
    """Return the columns of a relation that must equal a value which uses none of the `varying` relations."""
    found = set()
    for term in (*_terms(body.where), *join_terms(body.source)):
        sign, left, right = comparison_of(term) or ("", term, term)
        for column, other in ((_unlabelled(left), right), (_unlabelled(right), left)) if sign == "=" else ():
            if isinstance(column, ColumnOf) and column.source == source and not varying & sources_in(other):
                found.add(column.column)
    return found


def _is_presorted(order: tuple[Sorting, ...], body: BoundSelect, catalog: Catalog) -> bool:
    """Return whether an index or a sorted subquery may give PostgreSQL the rows in the order of the first sort key."""
    if not order or any(is_volatile(key.expression) or within(key, Windowed) for key in order):
        return False
    first = _unlabelled(order[0].expression)
    column = first.column if isinstance(first, ColumnOf) else 0  # as in `IndexPart`
    if isinstance(body.source, Derived):
        return any((key.target, key.descending) == (column, order[0].descending) for key in body.source.query.order[:1])
    tables, source = _tables(body.source), min(sources_in(first), default=0)
    if source not in tables:
        return False
    if column in _fixed_columns(body, source, set(sources_of(body.source))):
        return len(order) == 1 or _is_presorted(order[1:], body, catalog)
    filtered = {each.column for each in within(body.where, ColumnOf) if each.source == source}
    indexes = [key.columns for key in catalog.table(tables[source]).keys]
    parts = (index.parts for index in catalog.btrees(tables[source]))
    indexes += [tuple([0 if part.expression else part.column for part in each]) for each in parts]
    return any(column in each and filtered.issuperset(each[: each.index(column)]) for each in indexes)


def _is_joined_once(sources: set[int], body: BoundSelect, catalog: Catalog) -> bool:
    """Return whether the other relations are joined by unique keys, so that the join repeats no row of these."""
    others = set(sources_of(body.source)) - sources
    for source, table in _tables(body.source).items():
        fixed = _fixed_columns(body, source, others) if source in others else set()
        if any(fixed.issuperset(key.columns) for key in catalog.table(table).keys):
            return _is_joined_once(sources | {source}, body, catalog)
    return not others


def _extreme_by_index(body: BoundSelect, catalog: Catalog, source: int) -> BoundSelect:
    """Compute `min` or `max` of an indexed column from the first row in that order.

    Source: PostgreSQL 15, `preprocess_minmax_aggregates` in `planagg.c`.
    """
    if not isinstance(body.source, TableScan) or body.group or body.groups or body.having or body.distinct_on:
        return body
    match body.targets:
        case (Aggregated(arguments=(ColumnOf() as column,), filter=None, order=()) as call,):
            is_max = call.function.startswith("max(")
            order = (Sorting(column, descending=is_max, nulls_first=not is_max),)
            if (is_max or call.function.startswith("min(")) and _is_presorted(order, body, catalog):
                where = conjunction([IsWhat(column, "null", negated=True), *_terms(body.where)])
                rows = query_of(BoundSelect((column,), body.source, where))
                first = Derived(source, replace(rows, order=order, limit=Constant(INT8, 1)))
                outer = replace(call, arguments=(replace(column, source=source, column=1),))
                return replace(body, targets=(outer,), source=first, where=None)
    return body


def _with_filters_pushed(body: BoundSelect) -> BoundSelect:
    """Move conditions into a subquery in FROM, so that they precede the side effects of its other columns.

    Source: PostgreSQL 15, `qual_is_pushdown_safe` in `allpaths.c`.
    """
    source = body.source
    if body.where is None or not isinstance(source, Derived) or source.query.limit or source.query.offset:
        return body
    inner = source.query.body
    if not isinstance(inner, BoundSelect) or not has_effects((inner.targets, inner.where)):
        return body
    if not _is_row_by_row(inner) or within(source.query.order, Windowed):
        return body
    columns = {(source.source, place): target for place, target in enumerate(inner.targets, 1)}
    kept, pushed = [], _terms(inner.where)
    for term in _terms(body.where):
        moved = with_columns(term, columns)
        if is_volatile(moved) or has_query(moved) or sources_in(term) != {source.source}:
            kept.append(term)
        else:
            pushed.append(moved)
    query = replace(source.query, body=replace(inner, where=conjunction(pushed)))
    return replace(body, source=replace(source, query=query), where=conjunction(kept))


def is_correlated(query: BoundQuery) -> bool:
    declaring = (part for part in within(query, object) if not isinstance(part, ColumnOf | RowOf | BoundSelect))
    return not sources_in(query) <= {0, *(getattr(part, "source", 0) for part in declaring)}


def streamed_queries(statement: BoundQuery | BoundChange, uses: Mapping[int, int]) -> set[int]:
    """Return the numbers of a statement's WITH queries that are read in a single pass, if any has side effects."""
    if not has_effects(statement.common) or (isinstance(statement, BoundChange) and statement.conflict):
        return set()
    single = {each.number: each.query for each in statement.common if uses[each.number] == 1 and not each.recursive}
    found: set[int] = set()
    waiting: list[object] = [statement]
    while waiting:
        match waiting.pop():
            case BoundChange(rows=source, where=where):
                waiting += (source, *_terms(where))
            case BoundQuery(body=BoundSelect(groups=None) as body) as query if not is_correlated(query):
                waiting += (body.source, *_terms(body.where), *(body.targets if body.source is None else ()))
            case CommonScan(common=number) if number in single and not single[number].locked:
                found.add(number)
                waiting.append(single[number])
            case Derived(query=query) | HasRows(query=query) | OnlyValue(query=query) | ComparedWith(query=query):
                waiting.append(query)
            case Apply() as test if comparison_of(test):
                waiting += test.arguments
    return found
