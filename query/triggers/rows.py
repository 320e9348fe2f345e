"""Write the rows of an INSERT, UPDATE or DELETE one by one, each after its BEFORE triggers."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.emit.changes import EmittedChange, Firing
from query.errors import SqlError
from query.execution.concurrency.locks import NO_KEY_UPDATE, NO_LOCK
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay import tables_of
from query.execution.writing.executor import Changed, WriteExecutor, changed
from query.execution.writing.row_evaluator import Outcome, affected_twice, check_row, row_in_the_way
from query.prepared import Row
from query.triggers.calls import Calls, Event
from query.triggers.steps import Steps
from query.types import Value

OldRows = Mapping[int, tuple[int, Row]]
"""The result of `Steps.read`."""


@dataclass(frozen=True, slots=True)
class Applied:
    """The rows that an INSERT, UPDATE or DELETE has written, before their foreign keys are checked."""

    change: Changed
    before: dict[int, Row]  # see `ConstraintChecker.keys_before`


def old_values(old: OldRows, row: ChangedRow) -> Row:
    """Return OLD. A row that changed before it was locked has been found again, unless its lock was lost."""
    stamp, values = old.get(row.number, (None, ()))
    if stamp != row.stamp:
        raise SqlError("40001", "could not serialize access due to concurrent update")
    return values


def by_column_number(table: Table, values: Row) -> Row:
    """Add the places of dropped columns, as in `ConstraintChecker.keys_before`."""
    given = iter(values)
    return tuple(None if column.dropped else next(given) for column in table.columns)


def identified(row: Row) -> ChangedRow:
    """Return the number and the stamp of an existing row that a query has found."""
    number, stamp = row[:2]
    assert isinstance(number, int) and isinstance(stamp, int), "the table is STRICT"
    return ChangedRow(number, stamp, None)


class RowWriter:
    """Writes the rows of one DML statement, firing BEFORE triggers for each. The caller locks existing rows first."""

    def __init__(self, steps: Steps, calls: Calls, written: EmittedChange, inputs: Sequence[Value]) -> None:
        assert written.firing is not None and written.firing.proposed is not None, "it has BEFORE triggers"
        self._steps, self._calls, self._written = steps, calls, written
        self._firing: Firing = written.firing
        self._proposed = written.firing.proposed
        self._inputs = (*inputs, *[None] * self._firing.parameters)[: self._firing.parameters]
        self._plan = steps.triggers_of(written.table)
        self._table, self._end = self._plan.table, 2 + len(written.columns)
        self._rows: dict[int, ChangedRow] = {}
        self._before: dict[int, Row] = {}
        self._touched = written.changed
        self._returned: list[Row] = []  # the parameters of RETURNING, after the statement's own

    async def apply(self, proposed: Sequence[Row], old: OldRows) -> Applied:
        """Fire the triggers of each proposed row and write it. Later triggers see the earlier rows."""
        for row in proposed:
            values = row[2 : self._end]
            if self._written.kind != "insert":
                await self._change(identified(row), old_values(old, identified(row)), values, row[self._end :])
            elif (new := await self._calls.before(self._event("insert", None, values))) is None:
                continue
            elif self._written.conflict is not None:
                await self._upsert(new)
            else:
                self._inserted(await self._steps.compute(partial(self._insert, new)))
        returned = await self._steps.compute(self._returning) if self._firing.returning else []
        written = replace(self._written, changed=self._touched, concerns_others=True)
        outcome = Outcome(list(self._rows.values()), returned, len(self._rows))
        return Applied(changed(written, self._table, outcome, self._steps.catalog), self._before)

    def _event(self, kind: str, old: Row | None, new: Row | None) -> Event:
        return Event(self._plan, kind, old, new, self._firing.given)

    def _finished(self, values: Row) -> Row:
        """Compute the generated columns, then check NOT NULL and CHECK constraints."""
        plan, row = self._plan, self._steps.row
        if plan.generate is not None:
            values = row(plan.generate, (None, None, *values))
        results = row(plan.checks, (None, None, *values)) if plan.checks is not None else ()
        check_row(self._written, self._table, values, results)
        return values

    def _returning(self) -> list[Row]:
        query = self._firing.returning
        assert query is not None, "the statement has RETURNING"
        with self._steps.as_at_start(tables_of(query.text)):
            return [self._steps.row(query, (*self._inputs, *given)) for given in self._returned]

    # --- INSERT -----------------------------------------------------------------------------------------------

    def _insert(self, values: Row) -> ChangedRow:
        return self._write_new(self._finished(values))

    def _write_new(self, values: Row) -> ChangedRow:
        row = ChangedRow(self._steps.overlay.new_row(), 0, values)
        self._steps.transaction.write(self._table, [row])
        return row

    def _inserted(self, row: ChangedRow) -> None:
        self._rows[row.number] = row
        self._steps.written.append((self._table, [row], None))
        self._calls.queue(self._event("insert", None, row.values))
        if self._firing.returning is not None:
            self._returned.append((None, None, *(row.values or ())))

    # --- UPDATE and DELETE ------------------------------------------------------------------------------------

    async def _change(self, found: ChangedRow, old: Row, values: Row, joined: Row) -> None:
        kind = "delete" if self._written.kind == "delete" else "update"
        new = await self._calls.before(self._event(kind, old, None if kind == "delete" else values))
        if new is None:
            return
        job = partial(self._write_over, replace(found, values=None if kind == "delete" else new), old)
        row, touched = await self._steps.compute(job)
        self._rows[row.number] = row
        self._touched |= touched or frozenset()
        self._steps.written.append((self._table, [row], touched))
        self._before[row.number] = by_column_number(self._table, old)
        self._calls.queue(self._event(kind, old, row.values))
        if self._firing.returning is not None:
            self._returned.append((*joined, row.number, row.stamp, *(row.values or old)))

    def _write_over(self, row: ChangedRow, old: Row) -> tuple[ChangedRow, frozenset[int] | None]:
        steps, touched = self._steps, None
        if steps.have_triggers_written and steps.read(self._table, [row.number]).get(row.number) != (row.stamp, old):
            verb = "deleted" if row.values is None else "updated"
            what = f"tuple to be {verb} was already modified by an operation triggered by the current command"
            hint = "Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows."
            raise SqlError("27000", what, hint=hint)
        if row.values is not None:
            row = replace(row, values=(values := self._finished(row.values)))
            if self._written.kind == "update":
                pairs = zip(self._written.columns, old, values, strict=True)
                more = {number for number, was, now in pairs if repr(was) != repr(now)} - self._written.changed
                touched = self._written.changed.union(more, self._plan.partly_unique if more else ())
        steps.transaction.write(self._table, [row], touched)
        return row, touched

    # --- ON CONFLICT ------------------------------------------------------------------------------------------

    async def _upsert(self, values: Row) -> None:
        like = changed(self._written, self._table, Outcome([], [], 0), self._steps.catalog)
        inserted, there, old = await self._steps.lock(partial(self._insert_or_lock, values), like)
        if inserted is not None:
            self._inserted(inserted)
        elif there is not None:
            await self._change(identified(there), old_values(old, identified(there)), there[2 : self._end], ())

    def _insert_or_lock(
        self, values: Row, settling: WriteExecutor
    ) -> tuple[list[Changed], tuple[ChangedRow | None, Row | None, OldRows]]:
        """Insert the row, or lock the one in its way and return the values that DO UPDATE proposes for that."""
        steps, table, conflict = self._steps, self._table, self._proposed.conflict
        assert conflict is not None, "it is an upsert"
        read = frozenset().union(*(tables_of(text) for text, _ in conflict.lookups))
        steps.refuse_written(read if conflict.reads_table else read - {table.oid})
        values = self._finished(values)
        steps.connection.provide(self._proposed.functions, self._proposed.system)
        there = row_in_the_way(steps.connection, self._proposed, self._inputs, (None, None, *values))
        if there is None:
            row = self._write_new(values)
            settling.rules.check_unique(table, [row], None, conflict)
            return [], (row, None, {})
        if conflict.updates and there[0] in self._rows:
            raise affected_twice()
        if not (conflict.updates and there[-1]):
            assert isinstance(there[0], int), "the table is STRICT"
            settling.rules.note_row(NO_KEY_UPDATE if conflict.updates else NO_LOCK, table, there[0])
            return [], (None, None, {})
        row = identified(there)
        found = changed(self._written, table, Outcome([row], [], 1), steps.catalog)
        return [replace(found, strength=NO_KEY_UPDATE)], (None, there, steps.read(table, [row.number]))
