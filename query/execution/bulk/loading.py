"""Write a batch of copied rows to a transaction, with the checks and locks of an INSERT.

This only admits rows. If one is wrong, nothing is written, and COPY runs INSERTs for the batch to report the error.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import repeat

from query.bind.changes import ChangeBinder
from query.bind.context import Context
from query.catalog.catalog import Catalog
from query.catalog.definitions import Column, ShardedTable, Table
from query.errors import SqlError
from query.execution.bulk.columns import ColumnPlan, DrawValues
from query.execution.bulk.key_ranges import KeyRanges
from query.execution.planning.plans import Plan, PlanEnvironment, inlined, understand
from query.execution.transaction import Transaction
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.writing.executor import Changed, WriteExecutor, changed
from query.execution.writing.row_evaluator import Outcome
from query.parse.tree import Insert
from query.prepared import Row
from query.resolution.user_types import naming
from query.shards.writing.row_limit import check_row_sizes

OF_A_ROW = ("22", "23", "54")
"""The SQLSTATE classes of the errors that a row can cause."""


class BulkLoader:
    """Inserts the batches of one COPY.

    Args:
        targets: The copied columns.
        place: Returns the session's environment for planning.
    """

    def __init__(
        self,
        transaction: Transaction,
        targets: Sequence[Column],
        place: Callable[[Catalog], PlanEnvironment],
        draw: DrawValues,
    ) -> None:
        self._transaction, self._targets, self._place, self._draw = transaction, targets, place, draw
        self._planned: tuple[Plan, ColumnPlan] | None = None
        self._ranges = KeyRanges()

    async def insert(self, rows: Sequence[Row], plan: Plan) -> int:
        """Insert all of the rows or none, and return their number. `plan` is the current plan of a one-row INSERT."""
        transaction, written = self._transaction, plan.change
        if written is None or plan.fires_triggers or plan.calls_routines:
            return 0
        if self._planned is None or self._planned[0] is not plan:
            self._planned = plan, await understand(written.text, partial(self._plan, plan), transaction.tools.runner)
        table, columns = transaction.catalog.table(written.table), self._planned[1]

        def write(executor: WriteExecutor) -> list[Changed]:
            transaction.tools.runner.require_thread()
            version = transaction.tools.overlay.version
            try:
                if self._write(executor, table, columns, rows):
                    return [changed(written, table, Outcome([], [], len(rows)), transaction.catalog)]
            except SqlError as error:
                if not error.sqlstate.startswith(OF_A_ROW):
                    raise
            transaction._again(version)
            executor.rules.keys.clear()
            return []

        return sum(each.outcome.count for each in await transaction._changed([written], write, is_last=False))

    def _plan(self, plan: Plan) -> ColumnPlan:
        assert isinstance(plan.statement, Insert), "COPY has written it"
        catalog = self._transaction.catalog
        place = self._place(catalog)
        context = Context(catalog, place.database, place.role, place.search_path, place.settings, list(plan.parameters))
        with naming(catalog, place.database, place.search_path):
            insert = inlined(ChangeBinder(context).change(plan.statement), catalog, place)
            return ColumnPlan(insert, self._targets, catalog)

    def _write(self, executor: WriteExecutor, table: Table, plan: ColumnPlan, given: Sequence[Row]) -> bool:
        transaction, tools = self._transaction, self._transaction.tools
        columns = plan.compute(tools.connection, given, self._draw)
        if columns is None:
            return False
        rows, stored = list(zip(*columns.values(), strict=True)), transaction.stored.find(table.oid)
        free = self._ranges.free_keys(transaction, table, columns)
        spill = None if free is None else tools.access.spill
        numbers = tools.overlay.insert(table, stored if isinstance(stored, Table) else None, rows, spill)
        if isinstance(table, ShardedTable):
            check_row_sizes(table, map(ChangedRow, numbers, repeat(0), rows))
        if free is None:
            executor.rules.check_unique(table, list(map(ChangedRow, numbers, repeat(0), rows)), None)
        for oid, keys in (free or {}).items():
            executor.rules.note_copied(oid, keys)
        for key in table.foreign_keys:
            executor.rules.check_references(table, key, zip(*(columns[number] for number in key.columns), strict=True))
        return True
