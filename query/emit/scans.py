"""Order the filters on a single table as PostgreSQL does, cheapest first.

In `v::int > 0 AND k = 'age'`, the cast then runs only for rows that pass the test on `k`.

Source: PostgreSQL 15, `order_qual_clauses` in `createplan.c`, `process_equivalence` in `equivclass.c`.
"""

from __future__ import annotations

from itertools import groupby

from query.bound.bound import (
    Among,
    Apply,
    Bound,
    Choice,
    ColumnOf,
    ComparedWith,
    ComparedWithItems,
    Constant,
    HasRows,
    IsSame,
    IsWhat,
    Logic,
    Relabel,
    TableScan,
)
from query.bound.bound_parts import all_parts, parts_of, within
from query.bound.volatile import is_volatile
from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable
from query.emit.estimates import cost
from query.emit.fallibility import has_query, is_harmless, may_be_repeated, may_fail
from query.emit.semi_joins import with_lazy_keys
from query.emit.terms import comparison_of, terms_of
from query.types import BOOL

BEFORE_ALL_ROWS, FOR_EACH_ROW, AS_A_JOIN = range(3)


def in_order_of_cost(where: Bound, scan: TableScan, catalog: Catalog) -> Bound:
    """A condition that holds for the same rows, and by which SQLite finds them as fast."""
    ranked = sorted(terms_of(where), key=lambda term: rank_in_scan(term, scan.source))
    terms: list[Bound] = []
    for is_free, some in groupby(ranked, lambda term: is_harmless(term) and not has_query(term)):
        run = list(some)
        terms += sorted(run, key=may_fail) if is_free else run  # what SQLite does by itself is much faster
    found: list[Bound] = []
    indexed = indexed_columns(catalog, scan.table)
    for leads, some in groupby(terms, lambda term: may_lead(term, scan.source, indexed)):
        together = list(map(with_lazy_keys, some))
        found += together if leads or all(map(is_harmless, together)) else [as_one(together)]
    return Logic("and", tuple(found))


def indexed_columns(catalog: Catalog, oid: int) -> set[int]:
    """Of a table, by their numbers; 0 is that of the row itself."""
    table = catalog.table(oid)
    keys = [*(key.columns for key in table.keys), *(key.columns for key in table.foreign_keys)]
    indexes = ([part.column for part in index.parts] for index in catalog.btrees(oid))
    pruning = [table.shard_key] if isinstance(table, ShardedTable) else []  # it finds shards as an index finds rows
    return {0}.union(pruning, *keys, *indexes)


def rank_in_scan(term: Bound, source: int) -> tuple[int, float, bool]:
    """Of those that cost the same, equalities are the last."""
    match term:
        case HasRows(is_joined=True) | ComparedWith(is_joined=True) | Logic("not", (HasRows(is_joined=True),)):
            return AS_A_JOIN, 0, False
    if not _speaks_of(term, source) and not is_volatile(term):
        return BEFORE_ALL_ROWS, 0, False
    match term:
        case HasRows() | ComparedWith(all=False) | Logic("not", (HasRows(),)):
            return AS_A_JOIN, 0, False
    sign, left, right = comparison_of(term) or ("", term, term)
    if sign == "=" and left == right:  # it becomes IS NOT NULL
        return FOR_EACH_ROW, cost(left), False
    return FOR_EACH_ROW, cost(term), sign == "="


def as_one(terms: list[Bound]) -> Bound:
    """SQLite takes no CASE apart; of separate terms it puts those off that have a query."""
    *others, last = terms
    others = [as_one([term]) if isinstance(term, Logic) and not may_be_repeated(term) else term for term in others]
    branches = ((IsWhat(term, "true", negated=True), Constant(BOOL, 0)) for term in others)
    return Choice(BOOL, (*branches, (last, Constant(BOOL, 1))), None)


def may_lead(term: Bound, source: int, indexed: set[int]) -> bool:
    """Whether SQLite may find rows by it: with an index, or with one that it makes for the rows of a query around."""
    match term:
        case Logic("and" | "or"):
            some = any if term.operator == "and" else all
            return some(may_lead(operand, source, indexed) for operand in term.operands)
        case ComparedWith(all=False) | ComparedWithItems(all=False):
            return not _varies(term, source) and _looks_up(term.condition, source, indexed)
        case HasRows():  # it may make a join of it, and an index for that
            return _speaks_of(term, source)
        case ComparedWith() | ComparedWithItems() | Logic():
            return False
    is_of_others = any(isinstance(part, ColumnOf) and part.source != source for part in all_parts(term))
    return (is_of_others and comparison_of(term) is not None) or _looks_up(term, source, indexed)


def _varies(term: ComparedWith | ComparedWithItems, source: int) -> bool:
    return _speaks_of(term.query if isinstance(term, ComparedWith) else term.array, source)


def _looks_up(test: Bound, source: int, indexed: set[int]) -> bool:
    """Whether it compares one of these columns, as it is, with what is the same for all rows."""
    if isinstance(test, Logic):
        return any(_looks_up(operand, source, indexed) for operand in test.operands)
    if not isinstance(test, Apply | Among | IsSame | IsWhat) or (comparison_of(test) or ("",))[0] == "<>":
        return False
    own = [part for part in parts_of(test) if _speaks_of(part, source)]
    column = own[0] if len(own) == 1 else None
    while isinstance(column, Relabel | Apply) and not may_fail(column):  # many casts are no more than a label
        column = next(parts_of(column), None) if len(list(parts_of(column))) == 1 else None
    return isinstance(column, ColumnOf) and column.column in indexed


def _speaks_of(part: object, source: int) -> bool:
    return any(column.source == source for column in within(part, ColumnOf))
