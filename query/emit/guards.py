"""Reorder conditions so that those that cannot raise an error are evaluated first.

Queries such as `v::int > 0 AND k = 'age'` rely on this, because PostgreSQL evaluates cheap conditions first.

Source: PostgreSQL 15, `order_qual_clauses` in `createplan.c`, `cost_qual_eval` in `costsize.c`.
"""

from __future__ import annotations

from dataclasses import replace

from query.bind.folding import is_strict
from query.bound.bound import (
    Aggregated,
    Among,
    Apply,
    Bound,
    BoundQuery,
    BoundSource,
    Choice,
    ColumnOf,
    ComparedWith,
    ComparedWithItems,
    Constant,
    HasRows,
    IsSame,
    IsWhat,
    Joined,
    Logic,
    Relabel,
    Reread,
    RowOf,
    TableScan,
    Windowed,
)
from query.bound.bound_parts import all_parts, rewritten, within
from query.bound.volatile import is_volatile
from query.catalog.catalog import Catalog
from query.emit.estimates import cost
from query.emit.fallibility import has_query, is_harmless, may_fail
from query.emit.query_splitting import sources_of
from query.emit.scans import as_one, in_order_of_cost, indexed_columns
from query.emit.semi_joins import with_lazy_keys
from query.emit.side_effects import conjunction, has_effects, join_terms, split_filter, tested_last, with_ordered_joins
from query.emit.terms import comparison_of, operands_of, terms_of
from query.functions.all import find
from query.functions.library import Inline, Scalar
from query.types import BOOL
from query.values.array_form import unpack

OF_ANOTHER_ROW = ("window_lag", "window_lead", "window_first_value", "window_last_value", "window_nth_value")
"""How the names of those functions begin whose first argument is computed for one row of the window."""


def fetched_first(value: Windowed) -> Bound | None:
    """`lag(a / b)` as `lag(a) / lag(b)`: SQLite would divide for rows that nobody asks for. None: it stays."""
    call = value.call
    if not isinstance(call, Apply) or not call.function.startswith(OF_ANOTHER_ROW):
        return None
    wanted, distance, default = call.arguments[0], call.arguments[1:2], call.arguments[2:]
    if isinstance(wanted, Aggregated) or not may_fail(wanted) or is_volatile(value) or within(wanted, BoundQuery):
        return None
    if any(isinstance(part, RowOf | ComparedWithItems) for part in all_parts(wanted)):
        return None
    if not all(isinstance(each, Constant) and each.value is not None for each in distance):
        return None

    def fetched(part: Bound) -> Bound:
        own = Apply(part.type, call.function, (part, *distance), part.typmod)
        return replace(value, type=part.type, typmod=part.typmod, call=own)

    there = rewritten(wanted, lambda part: fetched(part) if isinstance(part, ColumnOf | Aggregated) else None)
    return Choice(value.type, ((fetched(Constant(BOOL, 1)), there),), default[0] if default else None, value.typmod)


def guarded(
    source: BoundSource | None, where: Bound | None, catalog: Catalog
) -> tuple[BoundSource | None, Bound | None]:
    """Return an equivalent FROM and WHERE, with the conditions that can fail or have side effects last."""
    if source is None or not has_effects((where, *join_terms(source))):
        return _failing_last(source, where, catalog)
    terms: list[Bound] = []
    source = _without_conditions(source if where is None else _as_inner(source, needed_by(where)), terms)
    early, late = split_filter(terms if where is None else terms + operands_of(where), source, catalog)
    source, where = _failing_last(with_ordered_joins(source, catalog), conjunction(early), catalog)
    last = [tested_last(term, used, source) for used, term in late.items()]
    return source, conjunction(last if where is None else [where, *last])


def _failing_last(
    source: BoundSource | None, where: Bound | None, catalog: Catalog
) -> tuple[BoundSource | None, Bound | None]:
    """The same FROM and WHERE. SQLite tests WHERE before ON, so what inner joins say moves to its front."""
    if where is None or not may_fail(where):
        return source, where
    if isinstance(source, TableScan) and not _goes_by_texts(source, catalog):
        return source, in_order_of_cost(where, source, catalog)
    terms: list[Bound] = []
    source = None if source is None else _without_conditions(_as_inner(source, needed_by(where)), terms)
    terms += [each for term in operands_of(where) for each in ([term] if is_harmless(term) else terms_of(term))]
    if len(terms) > 1:
        own = set(sources_of(source))
        terms.sort(key=lambda term: _rank(term, own))
        # Else SQLite may join by it, and compute it for rows that the others find no partner for.
        terms[1:] = [as_one([it]) if isinstance(it, IsSame) and not is_harmless(it) else it for it in terms[1:]]
    if len(terms) > 1 and not isinstance(source, Joined) and _looks_up_failing(terms[-1]):
        # SQLite puts off the queries that speak of the row.
        before = [term for term in terms[:-1] if has_query(term) and not _may_lead(term)]
        if before:
            last = Choice(BOOL, ((Logic("and", tuple(before)), terms[-1]),), None)
            terms = [*(term for term in terms[:-1] if term not in before), last]
    return _filtered_first(source, terms, catalog), with_lazy_keys(Logic("and", tuple(terms)))


def _filtered_first(source: BoundSource | None, terms: list[Bound], catalog: Catalog) -> BoundSource | None:
    """Of two tables one has conditions of its own, and no index for the join: they are tested for all its rows."""
    match source:
        case Joined("inner", TableScan() as left, TableScan() as right, None):
            spoken = [{column.source for column in within(term, ColumnOf)} for term in terms]
            first, second = (left, right) if {left.source} in spoken else (right, left)
            own = [term for term, sources in zip(terms, spoken, strict=True) if sources == {first.source}]
            others = tuple(term for term, sources in zip(terms, spoken, strict=True) if sources != {first.source})
            keys = (column.column for column in within(others, ColumnOf) if column.source == first.source)
            is_alone = all(first.source in sources for sources in spoken) and not _goes_by_texts(first, catalog)
            if is_alone and not all(map(is_harmless, own)) and indexed_columns(catalog, first.table).isdisjoint(keys):
                return Joined("cross", first, second, None)
    return source


def _goes_by_texts(scan: TableScan, catalog: Catalog) -> bool:
    """Whether it has an index that SQLite takes only for a condition that is written like the index's own."""
    return any(index.where or not all(part.column for part in index.parts) for index in catalog.btrees(scan.table))


def _as_inner(source: BoundSource, needed: set[int]) -> BoundSource:
    """An outer join is an inner one if WHERE drops all rows without a partner. SQLite finds that out, too, and would
    then test WHERE for pairs that ON does not join."""
    if not isinstance(source, Joined) or not needed:
        return source
    optional = {"left": [source.right], "right": [source.left], "full": [source.left, source.right]}.get(source.kind)
    if optional and all(needed.intersection(sources_of(side)) for side in optional):
        source = replace(source, kind="inner")
    return replace(source, left=_as_inner(source.left, needed))


def needed_by(where: Bound) -> set[int]:
    """Relations without a row of which it does not hold."""
    match where:
        case Logic("and"):
            return set[int]().union(*map(needed_by, where.operands))
        case Logic("or"):
            return set.intersection(*map(needed_by, where.operands))
        case IsWhat(value, "null", negated=True) | Logic("not", (IsWhat(value, "null", negated=False),)):
            return _null_without(value)
    return _null_without(where)


def _null_without(value: Bound) -> set[int]:
    """Relations without a row of which it is NULL, as far as strict functions tell."""
    match value:
        case ColumnOf():
            return {value.source}
        case Relabel() | Reread() | Among():
            return _null_without(value.operand)
        case ComparedWithItems(array=Constant(value=bytes(items))) if unpack(items)[1]:
            return _null_without(value.condition)
        case Logic():
            return set.intersection(*map(_null_without, value.operands))
        case Apply() if isinstance(does := find(value.function), Inline | Scalar) and is_strict(does):
            return set[int]().union(*map(_null_without, value.arguments))
    return set()


def _without_conditions(source: BoundSource, terms: list[Bound]) -> BoundSource:
    """Those that hold for each of its rows are added to `terms`."""
    if not isinstance(source, Joined) or source.kind in ("right", "full"):
        return source
    source = replace(source, left=_without_conditions(source.left, terms))
    if source.kind != "inner" or source.condition is None or isinstance(source.right, Joined):
        return source
    terms += operands_of(source.condition)
    return replace(source, condition=None)


def _rank(term: Bound, own: set[int]) -> tuple[int, float]:
    """What cannot fail; is the same for all rows; speaks of one relation; joins; is asked of the pairs."""
    sources = own.intersection(column.source for column in within(term, ColumnOf))
    sign, *sides = comparison_of(term) or ("",)
    if not may_fail(term) and not has_query(term):
        return (3, 0) if len(sources) > 1 and sign == "<>" else (0, 0)  # no index finds rows by that
    if not sources and not is_volatile(term):
        return 1, 0
    match term:
        case HasRows() | ComparedWith(all=False) | Logic("not", (HasRows(),)) if len(own) == 1:
            return 3, 0
    if len(sources) < 2:
        return 2, cost(term)
    joins = sign == "=" and all(len({column.source for column in within(side, ColumnOf)}) == 1 for side in sides)
    return 3 if joins else 4, cost(term)


def _may_lead(term: Bound) -> bool:
    """Whether SQLite may find the rows by it."""
    match term:
        case ComparedWith(all=True) | Logic("not"):
            return False
    return True


def _looks_up_failing(term: Bound) -> bool:
    """`v::int IN (SELECT …)`, which no index helps with."""
    match term:
        case ComparedWith(Apply(arguments=(wanted, _))):
            return may_fail(wanted)
    return False
