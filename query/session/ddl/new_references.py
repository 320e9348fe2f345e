"""Collect the sharded rows that foreign keys reference from a new table, or from one whose column types changed.

Every node checks all rows of a new table at commit but may lack the shards, so the commit carries copies of the
referenced rows. An INSERT collects them itself, but not for a foreign key that is added after it. A change of type with
USING computes new references too.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from query.catalog.definitions import ForeignKey, ShardedTable, Table
from query.defining.plan_types import Convert, DdlPlan
from query.execution.writing.constraints import places_of

if TYPE_CHECKING:
    from query.execution.transaction import Transaction


async def keep_referenced_rows(transaction: Transaction, planned: DdlPlan) -> None:
    """Save copies of the sharded rows that newly validated foreign keys reference, for every node's check at commit."""
    for table, key in _new_keys(transaction, planned):
        await transaction.tools.runner.run(partial(_keep, transaction, table, key))


def _new_keys(transaction: Transaction, planned: DdlPlan) -> Iterator[tuple[Table, ForeignKey]]:
    retyped = {step.table for step in planned.steps if isinstance(step, Convert)}
    for oid, table in planned.changes if planned.steps else ():
        if isinstance(table, Table) and (oid in retyped or transaction.stored.find(oid) is None):
            for key in table.foreign_keys:
                if isinstance(transaction.stored.find(key.target), ShardedTable) and key.oid not in table.not_valid:
                    yield table, key


def _keep(transaction: Transaction, table: Table, key: ForeignKey) -> None:
    places = [places_of(table)[number] for number in key.columns]
    rows = (row.values for row in transaction.tools.overlay.rows_of(table) if row.values is not None)
    wanted = {values for row in rows if None not in (values := tuple(row[place] for place in places))}
    found = transaction.tools.connection.shards.lookup(key.target, key.target_columns, wanted)
    numbers = [number for number, *_ in found if isinstance(number, int)]
    transaction.images.take_referenced(transaction.stored, {key.target: numbers})
