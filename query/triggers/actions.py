"""Run foreign key actions such as ON DELETE CASCADE, firing the triggers of the tables that they change.

The order is the same as without triggers (`query.execution.writing.cascades`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from query.bind.foreign_key_actions import SET_DEFAULT
from query.catalog.definitions import Function
from query.emit.changes import EmittedChange
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.writing.cascades import ChangeBatch, CycleDetector, RemovedKey, action_inputs, planned_action
from query.execution.writing.constraints import CASCADES
from query.execution.writing.executor import Changed, WriteExecutor, changed
from query.execution.writing.row_evaluator import Outcome, RowEvaluator
from query.prepared import Row
from query.triggers.calls import Calls, Event
from query.triggers.firing_state import one_level_deeper
from query.triggers.rows import Applied, OldRows, RowWriter, by_column_number, old_values
from query.triggers.steps import Steps
from query.types import VOID


class Actions:
    """Runs the foreign key actions and checks for the rows that one statement wrote, firing triggers as it goes."""

    def __init__(self, steps: Steps, calls: Calls) -> None:
        self._steps, self._calls = steps, calls
        self._moves = CycleDetector()

    async def follow(self, first: Sequence[Applied]) -> None:
        """Change the referencing rows, and check all references."""
        done, waiting = list(first), deque(first)
        while waiting:
            applied = waiting.popleft()
            if not (applied.before and self._steps.catalog.is_referred_to(applied.change.table.oid)):
                continue
            following: dict[tuple[int, bool], list[Applied]] = {}
            for left in await self._steps.lock(partial(self._lock_referring, applied), applied.change):
                is_complete = False
                if left.action in CASCADES:
                    caused = await self._act(left)
                    following.setdefault(left.kind_of_action, []).append(caused)
                    is_complete = left.action != SET_DEFAULT and _proposed(caused.change.written) is None
                if not is_complete:  # a BEFORE trigger may have kept the reference
                    await self._steps.check(partial(_check_left, left), applied.change)
            for caused in map(_merged, following.values()):
                await self._steps.lock(partial(check_keys, [caused]), caused.change)
                waiting.append(caused)
                done.append(caused)
        if any(each.change.table.foreign_keys and each.change.written.kind != "delete" for each in done):
            await self._steps.check(partial(self._check_targets, done), *(each.change for each in first))

    def _planned(self, left: RemovedKey) -> EmittedChange:
        return planned_action(self._steps.catalog, left, self._steps.connection.moment.settings)

    def _lock_referring(self, applied: Applied, settling: WriteExecutor) -> tuple[list[Changed], list[RemovedKey]]:
        wave = ChangeBatch(
            applied.change.table, {row.number: row for row in applied.change.outcome.rows}, applied.before
        )
        found = list(settling.cascades().left(wave))
        locked: dict[tuple[int, bool], tuple[RemovedKey, list[ChangedRow]]] = {}
        for left in found:
            if left.action in CASCADES:
                rows = locked.setdefault(left.kind_of_action, (left, []))[1]
                rows += [ChangedRow(number, stamp, None) for number, stamp in left.referring]
        return [self._changed(left, rows) for left, rows in locked.values()], found

    def _changed(self, left: RemovedKey, rows: list[ChangedRow]) -> Changed:
        return changed(self._planned(left), left.referred.table, Outcome(rows, [], len(rows)), self._steps.catalog)

    async def _act(self, left: RemovedKey) -> Applied:
        steps, written = self._steps, self._planned(left)
        plan = steps.triggers_of(written.table)
        rows, old = await steps.compute(partial(self._still_referring, left))
        for row in rows if written.kind == "update" else ():
            self._moves.note(left, row.number)
        if (proposed := _proposed(written)) is not None:
            found = await steps.compute(partial(self._propose, proposed, left, rows))
            table = left.referred.table
            as_owner = Function(0, table.schema, table.name, table.owner, (), VOID, "sql", "", security_definer=True)
            # In PostgreSQL an action is itself a trigger, and runs as the owner of the table that it changes.
            with one_level_deeper(), steps.host.calling(as_owner):
                return await RowWriter(steps, self._calls, written, ()).apply(found, old)
        rows = await steps.compute(partial(self._write, left, rows))
        for row in rows:
            given = frozenset(left.referred.key.columns)
            self._calls.queue(Event(plan, written.kind, old_values(old, row), row.values, given))
        before = {row.number: by_column_number(plan.table, old_values(old, row)) for row in rows}
        return Applied(self._changed(left, rows), before)

    def _still_referring(self, left: RemovedKey) -> tuple[list[ChangedRow], OldRows]:
        """Leave out the rows that an earlier action or a trigger has changed."""
        still = set(self._steps.transaction.settling().rules.referring(left.referred, left.was))
        rows = [ChangedRow(number, stamp, None) for number, stamp in left.referring if (number, stamp) in still]
        return rows, self._steps.read(left.referred.table, (row.number for row in rows))

    def _propose(self, proposed: EmittedChange, left: RemovedKey, rows: Sequence[ChangedRow]) -> list[Row]:
        connection, key = self._steps.connection, action_inputs(self._steps.catalog, left)
        connection.provide(proposed.functions, proposed.system)
        inputs = ((row.number, *key)[: proposed.inputs] for row in rows)
        return [found for each in inputs for found in connection.execute(proposed.text, each)]

    def _write(self, left: RemovedKey, rows: list[ChangedRow]) -> list[ChangedRow]:
        steps, written, table = self._steps, self._planned(left), left.referred.table
        if written.kind == "update":
            changing, key = RowEvaluator(steps.connection, steps.overlay), action_inputs(steps.catalog, left)
            found = (changing.find(written, table, (row.number, *key), lambda row: None) for row in rows)
            rows = [row for outcome in found for row in outcome.rows]
        steps.transaction.write(table, rows)
        return rows

    def _check_targets(self, done: Sequence[Applied], settling: WriteExecutor) -> None:
        """Check the last version of each row against what it was before the statement."""
        latest: dict[int, dict[int, ChangedRow]] = {}
        before: dict[int, dict[int, Row]] = {}
        for each in done:
            oid = each.change.table.oid
            latest.setdefault(oid, {}).update((row.number, row) for row in each.change.outcome.rows)
            before[oid] = each.before | before.get(oid, {})
        for oid, rows in latest.items():
            table = self._steps.catalog.table(oid)
            if table.foreign_keys:
                settling.rules.check_targets(table, self._steps.current(table, list(rows.values())), before[oid])


def check_keys(applied: Sequence[Applied], settling: WriteExecutor) -> tuple[list[Changed], None]:
    """Check the unique keys of written rows, and return the changes to lock."""
    return settling.check_keys([each.change for each in applied], [each.before for each in applied]), None


def _check_left(left: RemovedKey, settling: WriteExecutor) -> None:
    settling.rules.check_left(left.referred, left.was, left.action)


def _proposed(written: EmittedChange) -> EmittedChange | None:
    return written.firing.proposed if written.firing is not None else None


def _merged(alike: Sequence[Applied]) -> Applied:
    """Combine what one action has done for several keys."""
    rows = {row.number: row for each in alike for row in each.change.outcome.rows}
    before = {number: old for each in reversed(alike) for number, old in each.before.items()}
    first = alike[0].change
    written = replace(first.written, changed=frozenset().union(*(each.change.written.changed for each in alike)))
    outcome, strength = Outcome(list(rows.values()), [], len(rows)), max(each.change.strength for each in alike)
    return Applied(Changed(written, first.table, outcome, {number for number in rows if number > 0}, strength), before)
