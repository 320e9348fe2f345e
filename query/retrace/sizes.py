"""Reproduce PostgreSQL's estimates of row counts and distinct values for tables that were never analyzed.

Source: PostgreSQL 15, `table_block_relation_estimate_size` in `tableam.c`, `get_typavgwidth` in `lsyscache.c`,
`get_variable_numdistinct`, `eqjoinsel` and `estimate_num_groups` in `selfuncs.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import prod

from query import types
from query.bound.bound import Bound, ColumnOf, ComparedWith, Constant, Derived, TableScan
from query.bound.bound_parts import within
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column
from query.emit.estimates import EQUAL, QUERY_COST, UNKNOWN, Selectivity, cost
from query.emit.terms import comparison_of
from query.resolution.types import type_of
from query.retrace.join_problem import Clause, JoinProblem, Sources, bare

PAGES, PAGE_BYTES, ROW_HEAD_BYTES = 10, 8168, 28
SOME_BYTES, MANY_BYTES = 32, 1000
WORTH_A_FILTER = 0.9
SOME_VALUES = 200
"""What is assumed of a column that nothing is known of."""

ROW, CALL = 0.01, 0.0025
"""Costs, in pages that are read one after the other."""


def whole(rows: float) -> int:
    """No estimate is below one."""
    return max(1, round(rows))


class Sizes:
    """Row count, selectivity and cost estimates for the relations of one SELECT."""

    def __init__(self, problem: JoinProblem, catalog: Catalog) -> None:
        self.problem, self._catalog = problem, catalog
        self.tuples = {source: self._tuples(each) for source, each in problem.relations.items()}
        self.filters = {source: [it for it in problem.clauses if it.sources == {source}] for source in self.tuples}
        self._counted: list[tuple[Clause, float]] = []  # ORs, and the share that a filter has left for them
        for part, clause in problem.parts:
            if 0 < (share := self.share([part])) <= WORTH_A_FILTER:
                self.filters[min(part.sources)].append(part)
                self._counted.append((clause, share))
        self.rows = {source: whole(count * self.share(self.filters[source])) for source, count in self.tuples.items()}
        """Those of the `tuples` that pass the `filters`."""

    def _tuples(self, relation: TableScan | Derived) -> int:
        if isinstance(relation, Derived):
            limit = relation.query.limit
            return whole(limit.value) if isinstance(limit, Constant) and isinstance(limit.value, int) else 1
        columns = self._catalog.table(relation.table).columns
        width = sum(_width(each) for each in columns if not (each.dropped or each.hidden))
        return whole(PAGES * (PAGE_BYTES // (width + ROW_HEAD_BYTES)))

    def is_key(self, value: Bound) -> bool:
        """Whether it is a column that is unique by itself, and so has an index."""
        column = bare(value)
        if isinstance(column, ColumnOf) and isinstance(scan := self.problem.relations.get(column.source), TableScan):
            return any(key.columns == (column.column,) for key in self._catalog.table(scan.table).keys)
        return False

    def distinct(self, value: Bound) -> int | None:
        """How many different ones there are; None: nobody knows."""
        if value.type == types.BOOL:
            return 2
        counts = [self.tuples[source] for source in self.problem.sources(value)]
        return counts[0] if len(counts) == 1 and (counts[0] < SOME_VALUES or self.is_key(value)) else None

    def share(self, clauses: Iterable[Clause], partners: Sources = frozenset()) -> float:
        """Of rows, or pairs, that pass; with `partners` of the rows that find one in this relation."""
        shares = Selectivity(lambda left, right: self._equal(left, right, partners))
        telling = [each for each in clauses if not each.is_implied]
        counted = prod(share for clause, share in self._counted if clause in telling)
        return min(1, shares.of_all([each.test for each in telling]) / counted)

    def _equal(self, left: Bound, right: Bound, partners: Sources) -> float:
        varying = [side for side in (left, right) if self.problem.sources(side)]
        if not varying or len(varying) > len(self.problem.sources((left, right))):
            return EQUAL
        of_pairs = 1 / max(self.distinct(side) or SOME_VALUES for side in varying)
        if not partners or len(varying) < 2:
            return of_pairs
        wanted, offered = map(self.distinct, sorted(varying, key=lambda side: self.problem.sources(side) == partners))
        rows = self.rows[min(partners)]
        offered = rows if (offered or SOME_VALUES) >= rows else offered
        return min(min(1, offered / wanted) if wanted and offered else UNKNOWN, rows * of_pairs)

    def bucket_share(self, key: Bound) -> float:
        """Of the rows in a hash table that lie together with any one."""
        values, sources = self.distinct(key), self.problem.sources(key)
        return 1 / whole(values * prod(self.rows[it] / self.tuples[it] for it in sources)) if values else 0.1

    def groups(self, keys: Sequence[Bound], rows: float) -> int:
        """That so many rows make."""
        found: float = 2 ** sum(key.type == types.BOOL for key in keys)
        columns = set(within(tuple(key for key in keys if key.type != types.BOOL), ColumnOf))
        for source, tuples in self.tuples.items():
            if each := [self.distinct(column) or SOME_VALUES for column in columns if column.source == source]:
                values = min(prod(each), tuples, max(tuples / 10, *each))
                found *= whole(values * (1 - (1 - self.rows[source] / tuples) ** (tuples / values)))
        return whole(min(found, rows))

    def cost(self, clauses: Iterable[Clause]) -> tuple[float, float]:
        """Of testing them: once, and for each row."""
        tests = tuple(each.test for each in clauses)
        once, each = 0.0, CALL * sum(map(cost, tests))
        for asked in within(tests, ComparedWith):
            rows = sum(map(self._tuples, within(asked.query, TableScan)))
            if asked.all or (comparison_of(asked.condition) or ("=",))[0] != "=":
                each += (PAGES + (ROW + 3 * CALL) * rows) / 2 - asked.all * CALL * QUERY_COST
            else:
                once += PAGES + (ROW + CALL) * rows
        return once, each


def _width(column: Column) -> int:
    if (fixed := type_of(column.type).length) > 0:
        return fixed
    if column.typmod < 0 or column.type not in (types.BPCHAR, types.VARCHAR, types.NUMERIC):
        return SOME_BYTES
    limit = column.typmod - 4
    most = 8 + ((limit >> 16) + 6) // 4 * 2 if column.type == types.NUMERIC else 4 + 4 * limit
    return most if column.type == types.BPCHAR else min(most, (SOME_BYTES + min(most, MANY_BYTES)) // 2)
