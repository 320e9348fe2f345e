"""Look up a table's enabled triggers, and plan the queries needed to fire them.

The queries evaluate WHEN conditions and, once BEFORE triggers have run, a row's generated columns and CHECK
constraints.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache

from query.bind.changes import ChangeBinder
from query.bind.context import Context
from query.bound.bound import Bound, ColumnOf
from query.bound.bound_parts import within
from query.catalog.catalog import Catalog
from query.catalog.definitions import Role, Table, Trigger
from query.context.settings import Settings
from query.emit.queries import EmittedQuery
from query.parse.statement import parse_expression
from query.triggers.conditions import condition_scope
from query.triggers.row_queries import RowEmitter, live_columns

BEFORE, AFTER = "before", "after"

TABLES_KEPT = 64


def enabled_triggers(catalog: Catalog, table: int) -> list[Trigger]:
    """List them in firing order. Which of them fire depends on the session's replication role."""
    return [trigger for trigger in catalog.triggers(table) if trigger.enabled != "D"]


class _RowBinder(ChangeBinder):
    def generated(self, table: Table, source: int) -> dict[int, Bound]:
        live = live_columns(table)
        own: dict[int, Bound] = {each.number: ColumnOf(each.type, source, each.number, each.typmod) for each in live}
        return {number: value for number, value in self._generated(table, source, own).items() if value != own[number]}

    def checks(self, table: Table, source: int) -> list[Bound]:
        return [check.condition for check in self._checks(table, source)]


class TableTriggers:
    """One table's enabled triggers and their query plans, for one version of the catalog."""

    def __init__(self, catalog: Catalog, table: Table, settings: Settings, is_replica: bool) -> None:
        self.table = table
        self.columns = live_columns(table)
        modes = "RA" if is_replica else "OA"
        self.triggers = [trigger for trigger in catalog.triggers(table.oid) if trigger.enabled in modes]
        owner = catalog.find(table.owner)
        assert isinstance(owner, Role), "an owner cannot be dropped"
        binder = _RowBinder(Context(catalog, catalog.database_of(table), owner, settings=settings))
        source = binder.context.new_source()
        generated, checks = binder.generated(table, source), binder.checks(table, source)
        self.generate = RowEmitter(catalog, table, [source]).of_columns(generated) if generated else None
        self.checks = RowEmitter(catalog, table, [source]).of_values(checks) if checks else None
        self.conditions: dict[int, EmittedQuery] = {}
        """By the oid of the trigger. Each takes OLD and NEW."""
        rows = binder.context.new_source(), binder.context.new_source()
        for trigger in self.triggers:
            if trigger.when:
                scope = condition_scope(binder, table, *rows)
                condition = binder.truth(binder.bind(parse_expression(trigger.when), scope), "WHEN", 0)
                self.conditions[trigger.oid] = RowEmitter(catalog, table, rows).of_values([condition])
        self._inputs = {number: {c.column for c in within(value, ColumnOf)} for number, value in generated.items()}
        self.generated_from: frozenset[int] = frozenset().union(*self._inputs.values())
        """The columns from which others are generated."""
        partial = (index for index in catalog.indexes(table.oid) if index.unique and index.where)
        self.partly_unique = frozenset(part.column for index in partial for part in index.parts)
        """The columns of partial unique indexes. A change of any other column may move a row into one."""

    def has(self, timing: str, event: str) -> bool:
        return any(trigger.timing == timing and event in trigger.events for trigger in self.triggers)

    def matching(self, timing: str, event: str, given: frozenset[int]) -> Iterator[Trigger]:
        """Yield the triggers for an event. `given` are the columns that an UPDATE names in SET."""
        for trigger in self.triggers:
            is_wanted = trigger.timing == timing and event in trigger.events
            if is_wanted and (event != "update" or not trigger.columns or self._is_set(trigger.columns, given)):
                yield trigger

    def _is_set(self, columns: tuple[int, ...], given: frozenset[int]) -> bool:
        """A generated column counts as set if one of its inputs is, or if a BEFORE trigger might change one."""
        inputs = (self._inputs[number] for number in columns if number in self._inputs)
        return not given.isdisjoint(columns) or any(each & given or self.has(BEFORE, "update") for each in inputs)


@lru_cache(TABLES_KEPT)
def table_triggers(catalog: Catalog, table: int, settings: Settings, is_replica: bool) -> TableTriggers:
    return TableTriggers(catalog, catalog.table(table), settings, is_replica)
