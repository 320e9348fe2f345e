"""Call trigger functions, and keep the queue of a statement's AFTER triggers."""

from __future__ import annotations

from functools import partial

from mesh.dataclass import dataclass
from query.catalog.definitions import Column, Function, Trigger
from query.errors import SqlError
from query.execution.writing.cascades import as_input
from query.plpgsql import TriggerCall, run_trigger
from query.prepared import Row
from query.routines.host import Host
from query.store.numerics import key_of, scale_of, scaled
from query.triggers.copying import POSTPONED
from query.triggers.firing_state import DEPTH, one_level_deeper
from query.triggers.steps import Steps
from query.triggers.tables import AFTER, BEFORE, TableTriggers
from query.types import NUMERIC, Value


@dataclass(frozen=True, slots=True)
class Event:
    """The insert, update or delete of one row for which triggers may fire, with OLD and NEW as SQLite stores them."""

    plan: TableTriggers
    kind: str  # insert, update, delete
    old: Row | None
    new: Row | None
    given: frozenset[int]  # see `TableTriggers.matching`


class Calls:
    """Fires the triggers of one statement."""

    def __init__(self, steps: Steps) -> None:
        self._steps = steps
        self._queue: list[Event] = []

    async def before(self, event: Event) -> Row | None:
        """Fire the BEFORE triggers. Return the row to write (for DELETE the old one), or None to skip it."""
        plan, new = event.plan, event.new
        for trigger in plan.matching(BEFORE, event.kind, event.given):
            now = Event(plan, event.kind, event.old, new, event.given)
            if trigger.when and not await self._steps.compute(partial(self._holds, trigger, now)):
                continue
            version = self._steps.overlay.version
            returned = await _call(self._steps.host, trigger, now)
            self._steps.have_triggers_written |= self._steps.overlay.version != version
            if returned is None:
                return None
            if new is not None:
                given = iter(returned)
                values = [_as_stored(each, next(given)) if each.is_visible else None for each in plan.columns]
                new = tuple(None if each.generated else value for each, value in zip(plan.columns, values, strict=True))
        return event.old if new is None else new

    def queue(self, event: Event) -> None:
        if event.plan.has(AFTER, event.kind):
            self._queue.append(event)

    async def after(self) -> None:
        """Fire the AFTER triggers in the order of the rows. All conditions are evaluated before the first call."""

        def due() -> list[tuple[Trigger, Event]]:
            return [
                (trigger, event)
                for event in self._queue
                for trigger in event.plan.matching(AFTER, event.kind, event.given)
                if not trigger.when or self._holds(trigger, event)
            ]

        calls = await self._steps.compute(due) if self._queue else ()
        if (postponed := POSTPONED.get()) is not None and not DEPTH.get():
            postponed += (partial(_call_later, self._steps.host, trigger, event) for trigger, event in calls)
            return
        for trigger, event in calls:
            await _call(self._steps.host, trigger, event)

    def _holds(self, trigger: Trigger, event: Event) -> bool:
        nothing = (None,) * len(event.plan.columns)
        rows = (None, None, *(event.old or nothing), None, None, *(event.new or nothing))
        return bool(self._steps.row(event.plan.conditions[trigger.oid], rows)[0])


async def _call(host: Host, trigger: Trigger, event: Event) -> Row | None:
    await host.check()
    function, plan = host.catalog.find(trigger.function), event.plan
    if not isinstance(function, Function):
        raise SqlError("42883", f'the function of trigger "{trigger.name}" was dropped during the statement')
    old, new = _visible(plan, event.old), _visible(plan, event.new)
    with one_level_deeper(), host.calling(function):
        return await run_trigger(host, function, TriggerCall(trigger, plan.table, event.kind.upper(), new, old))


async def _call_later(host: Host, trigger: Trigger, event: Event) -> None:
    with host.statement():
        await _call(host, trigger, event)


def _visible(plan: TableTriggers, row: Row | None) -> Row | None:
    if row is None:
        return None
    return tuple(as_input(column, value) for column, value in zip(plan.columns, row, strict=True) if column.is_visible)


def _as_stored(column: Column, value: Value) -> Value:
    if column.type != NUMERIC or value is None:
        return value
    digits = scale_of(column.typmod)
    return key_of(str(value)) if digits is None else scaled(str(value), digits)
