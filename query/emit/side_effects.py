"""Place the conditions that have side effects, so that they run for no more rows than in PostgreSQL.

PostgreSQL tests index conditions first, and then a relation's other conditions in order of cost. SQLite has an order of
its own, in which only conditions with a correlated subquery are sure to come last.

Source: PostgreSQL 15, `order_qual_clauses` in `createplan.c`; SQLite, `TERM_VARSELECT` in `wherecode.c`.
"""

from __future__ import annotations

from dataclasses import replace

from query.bound.bound import (
    Apply,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSource,
    Choice,
    ColumnOf,
    Derived,
    FunctionScan,
    IsWhat,
    Joined,
    Logic,
    OnlyValue,
    Reread,
    TableScan,
)
from query.bound.bound_parts import all_parts, relations_of, within
from query.bound.routine_calls import shape_of
from query.bound.volatile import VOLATILE
from query.catalog.catalog import Catalog
from query.catalog.definitions import Function
from query.emit.estimates import QUERY_COST
from query.emit.query_splitting import query_of, sources_of
from query.emit.scans import FOR_EACH_ROW, as_one, indexed_columns, may_lead, rank_in_scan
from query.emit.terms import comparison_of, has_column, operands_of
from query.types import BOOL, INT8

WITH_EFFECTS = VOLATILE - {
    *("drandom", "gen_random_uuid", "clock_timestamp", "timeofday"),
    *("uuid_generate_v1", "pgcrypto_gen_salt", "pgcrypto_random_bytes"),
}


def has_effects(part: object) -> bool:
    """Return whether a part of a statement, or a subquery in it, calls a function with side effects."""
    return any(map(_is_effect, within(part, object)))


def _is_effect(part: object) -> bool:
    if not isinstance(part, Apply | FunctionScan) or part.function not in WITH_EFFECTS:
        return False
    return (shape := shape_of(part)) is None or shape.has_effects


def sources_in(part: object) -> set[int]:
    """Return the relations whose columns a part of a statement uses."""
    return {column.source for column in within(part, ColumnOf)}


def conjunction(terms: list[Bound]) -> Bound | None:
    return Logic("and", tuple(terms)) if len(terms) > 1 else next(iter(terms), None)


def split_filter(
    terms: list[Bound], source: BoundSource | None, catalog: Catalog
) -> tuple[list[Bound], dict[frozenset[int], Bound]]:
    """Return the terms that precede all side effects, and the others as one condition for each set of relations."""
    own = frozenset(sources_of(source))
    relations = dict(zip(sources_of(source), relations_of(source), strict=True))
    early: list[Bound] = []
    late: dict[frozenset[int], list[Bound]] = {}
    for term in sorted(terms, key=lambda term: _rank(term, own, catalog)):
        used = own & sources_in(term)
        if _acts_per_row(term, own) and not _is_join_key(term, own):
            late.setdefault(used or own, []).append(term)
        elif len(used) == 1 and used in late and _only_filters(term, relations[min(used)], catalog):
            late[used].append(term)
        else:
            early.append(term)
    filters = tuple(term for used, some in late.items() if len(used) == 1 for term in some)
    for term in [term for term in early if len(own & sources_in(term)) > 1 and may_guard(filters, term)]:
        early.remove(term)  # PostgreSQL filters a relation before it joins it
        late.setdefault(own & sources_in(term), []).insert(0, term)
    return early, {used: as_one(late[used]) for used in sorted(late, key=len)}


def may_guard(conditions: object, later: object) -> bool:
    """Return whether a user's function tests a column that a later step parses, as `is_number(v)` and `v::int`."""
    tested = within(tuple(call for call in within(conditions, Apply) if shape_of(call)), ColumnOf)
    return bool(tested) and any(column in tested for column in within(tuple(within(later, Reread)), ColumnOf))


def _is_join_key(term: Bound, own: frozenset[int]) -> bool:
    """Return whether a term equates a column with a subquery on other relations, by which an index can find rows."""
    sign, left, right = comparison_of(term) or ("", term, term)
    column, other = (left, right) if isinstance(left, ColumnOf) else (right, left)
    if sign != "=" or not isinstance(column, ColumnOf) or not isinstance(other, OnlyValue):
        return False
    return column.source in own - sources_in(other)


def _acts_per_row(term: Bound, own: frozenset[int]) -> bool:
    """Return whether a term has side effects outside its uncorrelated subqueries, which run only once."""
    if any(map(_is_effect, all_parts(term))):
        return True
    return any(has_effects(query) and own & sources_in(query) for query in within(term, BoundQuery))


def _only_filters(term: Bound, relation: BoundSource, catalog: Catalog) -> bool:
    """Return whether it is certain that no index finds a relation's rows by this term."""
    if not isinstance(relation, TableScan):
        return isinstance(relation, FunctionScan)
    if any(index.where or any(part.expression for part in index.parts) for index in catalog.btrees(relation.table)):
        return False
    return not may_lead(term, relation.source, indexed_columns(catalog, relation.table))


def _rank(term: Bound, own: frozenset[int], catalog: Catalog) -> tuple[int, float, bool]:
    stage, cost, is_equality = rank_in_scan(term, min(own & sources_in(term), default=0))
    for call in within(term, Apply):
        shape = shape_of(call)
        if shape and shape.has_effects and isinstance(function := catalog.find(shape.function), Function):
            cost += function.cost - has_column(call)
        elif not has_column(call) and has_effects(call):  # it is not computed beforehand
            cost += 1
    if not _acts_per_row(term, own):
        return stage, cost, is_equality
    is_in_subquery = not any(map(_is_effect, all_parts(term)))
    return max(stage, FOR_EACH_ROW), cost + QUERY_COST * is_in_subquery, False


def tested_last(condition: Bound, used: frozenset[int], source: BoundSource | None) -> Bound:
    """Make SQLite test a condition for each row of the `used` relations, after the conditions that precede it."""
    named = {column.source: column for column in within(condition, ColumnOf)}
    columns: list[Bound] = []
    for each in relations_of(source):
        if isinstance(each, Joined) or each.source not in used:
            continue
        if isinstance(each, TableScan):
            columns.append(ColumnOf(INT8, each.source, 0))
        elif each.source in named:
            columns.append(named[each.source])
        elif isinstance(each, FunctionScan) or (isinstance(each, Derived) and each.query.outputs):
            columns.append(ColumnOf(INT8, each.source, 1))
    tests = conjunction([IsWhat(column, "null", negated=False) for column in columns])
    if tests is None:
        return condition
    always = IsWhat(OnlyValue(BOOL, query_of(BoundSelect((tests,), None))), "null", negated=True)
    return Choice(BOOL, ((always, condition),), None)


def join_terms(source: BoundSource | None) -> list[Bound]:
    """Return the terms of all ON clauses."""
    if not isinstance(source, Joined):
        return []
    own = [] if source.condition is None else operands_of(source.condition)
    return [*join_terms(source.left), *join_terms(source.right), *own]


def with_ordered_joins(source: BoundSource, catalog: Catalog) -> BoundSource:
    """Put the terms with side effects last in each ON clause."""
    if not isinstance(source, Joined):
        return source
    condition = source.condition
    if condition is not None and has_effects(condition):
        early, late = split_filter(operands_of(condition), source, catalog)
        condition = conjunction([*early, *(tested_last(term, used, source) for used, term in late.items())])
    left, right = with_ordered_joins(source.left, catalog), with_ordered_joins(source.right, catalog)
    return replace(source, left=left, right=right, condition=condition)


def ordered_having(having: Bound) -> Bound:
    """Put the terms with side effects last in a HAVING clause."""
    return Logic("and", tuple(sorted(operands_of(having), key=has_effects))) if has_effects(having) else having
