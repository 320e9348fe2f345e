"""Run a statement that can fire triggers: its CTEs and main DML, then foreign key actions, then AFTER triggers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import field, replace
from functools import partial
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from query.emit.changes import EmittedChange
from query.execution.concurrency.locks import NO_KEY_UPDATE
from query.execution.fast_path.small_changes import as_query
from query.execution.uncommitted.overlay import tables_of
from query.execution.writing.executor import (
    Changed,
    Part,
    WriteExecutor,
    changed,
    changes_old,
    refuse_twice,
    touched_by,
)
from query.execution.writing.row_evaluator import Outcome, found_once
from query.prepared import Row
from query.triggers.actions import Actions, check_keys
from query.triggers.calls import Calls, Event
from query.triggers.rows import Applied, OldRows, RowWriter, identified, old_values
from query.triggers.steps import Steps
from query.triggers.tables import AFTER
from query.types import Value

if TYPE_CHECKING:
    from query.execution.planning.plans import Plan
    from query.execution.transaction import Transaction


async def run_with_triggers(transaction: Transaction, plan: Plan, inputs: Sequence[Value]) -> tuple[int, Sequence[Row]]:
    """Return the statement's row count and its result rows. If it fails, nothing of it or of its triggers remains."""
    transaction.tools.runner.may_leave = None
    transaction.returned = {}
    host = transaction.tools.connection.host()
    with host.statement(), host.subtransaction():
        return await _Statement(Steps(transaction, host), inputs).run(plan)


@dataclass(frozen=True, slots=True)
class _Found:
    """The target rows that a DML statement with triggers has found.

    Rows without BEFORE triggers are already written. The others still have to be passed to those triggers.
    """

    applied: list[tuple[Applied, OldRows]] = field(default_factory=list)  # the parts without BEFORE triggers
    proposed: list[Row] = field(default_factory=list)  # by the last part, if it has some
    old: dict[int, tuple[int, Row]] = field(default_factory=dict)


class _Statement:
    def __init__(self, steps: Steps, inputs: Sequence[Value]) -> None:
        self._steps, self._inputs = steps, inputs
        self._calls = Calls(steps)
        self._returned = steps.transaction.returned
        self._applied: list[Applied] = []

    async def run(self, plan: Plan) -> tuple[int, Sequence[Row]]:
        first, *others = _groups(plan.parts)
        found = await self._lock(first)
        with self._steps.host.without_restarts():  # beginning again would call the triggers again
            await self._write(first, found)
            for parts in others:
                await self._write(parts, await self._lock(parts))
            await Actions(self._steps, self._calls).follow(self._applied)
            await self._calls.after()
        self._steps.refuse_redefined()
        rows = self._returned[0]
        return self._applied[-1].change.outcome.count if plan.change else len(rows), rows

    async def _lock(self, parts: Sequence[Part]) -> _Found:
        like = [self._change_of(part.does) for part in parts if isinstance(part.does, EmittedChange)]
        return await self._steps.lock(partial(self._find, parts), *like)

    async def _write(self, parts: Sequence[Part], found: _Found) -> None:
        for applied, old in found.applied:
            self._note(applied, old)
        last = parts[-1]
        if isinstance(last.does, EmittedChange) and _proposed(last) is not None:
            writer = RowWriter(self._steps, self._calls, last.does, self._inputs)
            applied = await writer.apply(found.proposed, found.old)
            self._returned[last.number] = applied.change.outcome.returned
            self._applied.append(applied)
            await self._steps.lock(partial(self._check_keys, applied), applied.change)
        refuse_twice([each.change for each in self._applied])

    def _change_of(self, written: EmittedChange) -> Changed:
        return changed(written, self._steps.triggers_of(written.table).table, Outcome([], [], 0), self._steps.catalog)

    def _find(self, parts: Sequence[Part], settling: WriteExecutor) -> tuple[list[Changed], _Found]:
        """Find the rows of these parts in one snapshot. Write those without BEFORE triggers, and lock the others."""
        steps, last, found = self._steps, parts[-1], _Found()
        proposed = _proposed(last)
        if proposed is not None:
            parts = [*parts[:-1], Part(last.number, as_query(proposed))]
        with steps.as_at_start(frozenset().union(*(tables_of(part.does.text) for part in parts), _upserted(parts))):
            changes = settling.find_together(parts, self._inputs, self._returned)
            old = [self._old_rows(each) for each in changes]
            locked = [] if proposed is None else self._to_lock(proposed, self._returned[last.number], found)
        refuse_twice([*changes, *locked])
        before = [settling.show(each) for each in changes]
        changes = settling.check_keys(changes, before)
        found.applied.extend(zip(map(Applied, changes, before, strict=False), old, strict=True))
        return changes + locked, found

    def _old_rows(self, change: Changed) -> OldRows:
        plan = self._steps.triggers_of(change.table.oid)
        if not (changes_old(change.written) and any(trigger.timing == AFTER for trigger in plan.triggers)):
            return {}
        return self._steps.read(change.table, (row.number for row in change.outcome.rows))

    def _to_lock(self, proposed: EmittedChange, rows: Sequence[Row], found: _Found) -> list[Changed]:
        found.proposed.extend(found_once(iter(rows)) if proposed.is_joined and proposed.kind != "insert" else rows)
        if proposed.kind == "insert":
            return []
        table, existing = self._steps.catalog.table(proposed.table), [identified(row) for row in found.proposed]
        found.old.update(self._steps.read(table, (row.number for row in existing)))
        change = changed(proposed, table, Outcome(existing, [], len(existing)), self._steps.catalog)
        return [replace(change, strength=NO_KEY_UPDATE) if proposed.kind == "update" else change]

    def _check_keys(self, applied: Applied, settling: WriteExecutor) -> tuple[list[Changed], None]:
        change = applied.change
        if change.written.kind != "delete":
            rows = self._steps.current(change.table, change.outcome.rows)
            change = replace(change, outcome=replace(change.outcome, rows=rows))
        return check_keys([replace(applied, change=change)], settling)

    def _note(self, applied: Applied, old: OldRows) -> None:
        """Record a part without BEFORE triggers, and queue its AFTER triggers."""
        written, rows = applied.change.written, applied.change.outcome.rows
        plan = self._steps.triggers_of(written.table)
        self._applied.append(applied)
        self._steps.written.append((plan.table, rows, touched_by(written)))
        if written.firing is None or not any(trigger.timing == AFTER for trigger in plan.triggers):
            return
        for row in rows:
            is_new = written.kind == "insert" and row.number < 0 and row.number not in old
            kind = "insert" if is_new else "delete" if row.values is None else "update"
            was = None if is_new else old_values(old, row)
            self._calls.queue(Event(plan, kind, was, row.values, written.firing.given))


def _proposed(part: Part) -> EmittedChange | None:
    return part.does.firing.proposed if isinstance(part.does, EmittedChange) and part.does.firing else None


def _upserted(parts: Sequence[Part]) -> frozenset[int]:
    """Return the tables that ON CONFLICT looks at."""
    conflicts = (part.does.conflict for part in parts if isinstance(part.does, EmittedChange))
    return frozenset().union(*(tables_of(text) for each in conflicts if each is not None for text, _ in each.lookups))


def _groups(parts: Sequence[Part]) -> Iterator[list[Part]]:
    """Split a statement after each part that has BEFORE triggers, whose rows the later parts may read."""
    group: list[Part] = []
    for part in parts:
        group.append(part)
        if _proposed(part) is not None or part is parts[-1]:
            yield group
            group = []
