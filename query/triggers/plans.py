"""Decide whether a DML statement can fire triggers, and plan the extra queries that BEFORE triggers need."""

from __future__ import annotations

from dataclasses import replace

from query.bound.bound import Apply, Bound, Choice, ColumnOf, Constant, Input, Joined
from query.bound.bound_changes import BoundChange
from query.bound.bound_parts import relations_of, with_columns, within
from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.emit.changes import ChangeEmitter, EmittedChange, Firing
from query.execution.writing.constraints import CASCADES, references_to
from query.triggers.row_queries import RowEmitter
from query.triggers.tables import BEFORE, enabled_triggers


def with_triggers(written: EmittedChange, change: BoundChange, catalog: Catalog, parameters: int) -> EmittedChange:
    """Return the change with its `firing`, if it or one of its referential actions can fire a trigger."""
    if change.into is not None:
        return written
    table, events = catalog.table(change.table), {change.kind}
    given = frozenset(change.given)
    if change.conflict is not None and change.conflict.values is not None:
        events.add("update")
        given = frozenset(change.conflict.given)
    triggers = [each for each in enabled_triggers(catalog, table.oid) if events.intersection(each.events)]
    if change.has_inlined_triggers:
        triggers = [each for each in triggers if each.timing != BEFORE]
    if any(trigger.timing == BEFORE for trigger in triggers):
        return replace(written, firing=_in_two_halves(change, table, given, catalog, parameters))
    if triggers or (written.concerns_others and _cascades_to_triggers(catalog, table, events)):
        return replace(written, firing=Firing(given))
    return written


def _cascades_to_triggers(catalog: Catalog, first: Table, events: set[str]) -> bool:
    waiting = [(first, event) for event in events - {"insert"}]
    seen = set()
    while waiting:
        table, event = waiting.pop()
        for referred in references_to(catalog, table):
            action = referred.key.on_delete if event == "delete" else referred.key.on_update
            caused = "delete" if event == "delete" and action == "c" else "update"
            if action in CASCADES and (referred.table.oid, caused) not in seen:
                if any(caused in each.events for each in enabled_triggers(catalog, referred.table.oid)):
                    return True
                seen.add((referred.table.oid, caused))
                waiting.append((referred.table, caused))
    return False


def _in_two_halves(
    change: BoundChange, table: Table, given: frozenset[int], catalog: Catalog, parameters: int
) -> Firing:
    """Split a change into a query for the proposed rows, and one for RETURNING of each row that the triggers keep."""
    joined = {each.source for each in relations_of(change.rows) if not isinstance(each, Joined)}
    joined.discard(change.source)
    passed = {(each.source, each.column): each for each in within(change.returning, ColumnOf) if each.source in joined}
    conflict = change.conflict
    if conflict is not None and conflict.values is not None:
        conflict = replace(conflict, values=_without_generated(table, conflict.values))
    values = _without_generated(table, change.values)
    proposing = replace(change, values=values, returning=tuple(passed.values()), checks=(), conflict=conflict)
    emitter = ChangeEmitter(catalog, parameters)
    emitter.has_key_columns = True
    returning = None
    if change.returning:
        numbered = enumerate(passed.items(), parameters + 1)
        inputs = {key: Input(column.type, number, column.typmod) for number, (key, column) in numbered}
        listed = [with_columns(value, inputs) for value in change.returning]
        rows = RowEmitter(catalog, table, [change.source], parameters + len(passed))
        returning = rows.of_values(listed, change.common)
    return Firing(given, emitter.change(proposing), returning, parameters)


def _without_generated(table: Table, values: tuple[tuple[int, Bound], ...]) -> tuple[tuple[int, Bound], ...]:
    """Generated columns are NULL until the BEFORE triggers have run."""
    return tuple((number, _null(value) if table.columns[number - 1].generated else value) for number, value in values)


def _null(value: Bound) -> Bound:
    """Return NULL, but still compute the volatile values of later columns (`bound.volatile.shared`)."""
    match value:
        case Choice(branches=((Apply(function="put_aside", arguments=(Constant(value=int(place)), _)) as put, body),)):
            if place < 0:
                return replace(value, branches=((put, _null(body)),))
    return Constant(value.type, None)
