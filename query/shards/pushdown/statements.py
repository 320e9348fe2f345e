"""The part of a statement's plan that concerns sharded tables. Sessions use this package through it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from query.bound.bound import BoundQuery
from query.bound.bound_changes import BoundChange
from query.catalog.catalog import Catalog
from query.prepared import Row
from query.shards.pushdown.partial_aggregates import NotPushable
from query.shards.pushdown.plans import Pushdown, plan_pushdown
from query.shards.pushdown.running import pushed_rows
from query.types import Value

if TYPE_CHECKING:
    from query.execution.connection import Connection


@dataclass(frozen=True, slots=True)
class ShardPlan:
    """The sharding part of a statement's plan: its tree, kept for EXPLAIN, and any work to push down to the shards."""

    statements: tuple[BoundQuery | BoundChange, ...]  # the steps of its WITH, and the statement itself
    pushdown: Pushdown | None
    reason: str = ""  # why there is no pushdown

    def rows(self, connection: Connection, inputs: Sequence[Value]) -> Iterator[Row] | None:
        """Return the rows of a query, or None if this execution has to run on streamed rows."""
        return None if self.pushdown is None else pushed_rows(self.pushdown, connection, inputs)


def plan_shards(statements: tuple[BoundQuery | BoundChange, ...], catalog: Catalog, parameters: int) -> ShardPlan:
    """Plan a statement that names a sharded table."""
    if len(statements) > 1 or not isinstance(statements[0], BoundQuery):
        is_change = any(isinstance(each, BoundChange) for each in statements)
        return ShardPlan(statements, None, "the statement changes rows" if is_change else "the query locks rows")
    try:
        return ShardPlan(statements, plan_pushdown(statements[0], catalog, parameters))
    except NotPushable as error:
        return ShardPlan(statements, None, str(error))
