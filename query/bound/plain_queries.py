"""Pull a simple FROM subquery up into its outer query, so that the conditions of both are ordered together.

Source: PostgreSQL 15, `pull_up_simple_subquery` and `is_simple_subquery` in `prepjointree.c`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from query.bound.bound import Bound, BoundQuery, BoundSelect, ColumnOf, CommonScan, Derived, Logic, TableScan, Windowed
from query.bound.bound_parts import all_parts, common_uses, relations_of, rewritten, within
from query.bound.volatile import gives_volatile


def plain_targets(query: BoundQuery) -> tuple[Bound, ...]:
    """Those of a query that PostgreSQL makes one with the query around it; else none."""
    body = query.body
    if not isinstance(body, BoundSelect) or query.order or query.limit or query.offset or query.locked or query.common:
        return ()
    if body.is_grouped or body.distinct or body.distinct_on or body.rows or gives_volatile(query):
        return ()
    return () if any(isinstance(part, Windowed) for each in body.targets for part in all_parts(each)) else body.targets


def pulled_up(query: BoundQuery) -> BoundQuery | None:
    """One query for two, if all its FROM is a plain query of tables. None: they stay two."""
    body, common = query.body, query.common
    if not isinstance(body, BoundSelect) or query.locked or body.is_grouped or body.rows:
        return None  # the columns of an aggregate tell which query's it is
    match body.source, common:
        case Derived(source, inner, lateral=False), _:
            pass
        case CommonScan(source, number), (only,) if only.number == number and not only.materialized:
            if common_uses(query)[number] > 1:
                return None
            inner, common = only.query, ()
        case _:
            return None
    targets, rows = plain_targets(inner), inner.body
    if not targets or not isinstance(rows, BoundSelect) or rows.source is None:
        return None
    if not all(isinstance(each, TableScan) for each in relations_of(rows.source)):
        return None
    if within(targets, BoundQuery):  # its relations must not be there twice
        return None

    def column(part: Any) -> Any:
        return targets[part.column - 1] if isinstance(part, ColumnOf) and part.source == source else None

    around, order = rewritten((replace(body, source=None), query.order), column)
    where = Logic("and", (rows.where, around.where)) if rows.where and around.where else rows.where or around.where
    return replace(query, body=replace(around, source=rows.source, where=where), order=order, common=common)
