"""`pg_trigger`, the triggers of `information_schema`, and the functions about triggers.

PostgreSQL implements foreign keys as internal triggers. They have no rows here.

Source: PostgreSQL 15, sections 37.56, 37.57 and 53.58; `pg_get_triggerdef_worker` in `ruleutils.c`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import Table, Trigger
from query.catalog.privileges import usable_path
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library
from query.parse.statement import parse_expression
from query.parse.written import quoted
from query.spelling.terms import in_lines
from query.system import ddl_text
from query.system.access_lists import holds
from query.system.library import CatalogContext, Record, SystemTables, seen_at
from query.system.names import qualified, relation_name, shown_relation
from query.triggers.conditions import condition_scope
from query.triggers.firing_state import DEPTH
from query.values.array_form import listed

TABLES = SystemTables()
LIBRARY = Library()

TYPE_BITS = {"row": 1, "before": 2, "after": 0, "insert": 4, "delete": 8, "update": 16}

OLD, NEW = -1, -2
"""The sources that the speller knows by these names."""


def _triggers(seen: CatalogContext, table: int = 0) -> Iterator[Trigger]:
    return (each for each in seen.catalog.triggers(table) if seen.catalog.database_of(each) == seen.database.oid)


def _record(trigger: Trigger) -> Record:
    return {
        "oid": trigger.oid,
        "tgrelid": trigger.table,
        "tgname": trigger.name,
        "tgfoid": trigger.function,
        "tgtype": sum(TYPE_BITS[word] for word in ("row", trigger.timing, *trigger.events)),
        "tgenabled": trigger.enabled,
        "tgnargs": len(trigger.arguments),
        "tgattr": listed(trigger.columns, 0),
        "tgargs": b"".join(argument.encode() + b"\0" for argument in trigger.arguments),
        "tgqual": trigger.when or None,
    }


@TABLES.table("pg_trigger")
def triggers(seen: CatalogContext) -> Iterator[Record]:
    return map(_record, _triggers(seen))


@TABLES.found_by("pg_trigger", "tgrelid")
def triggers_on(seen: CatalogContext, table: int) -> Iterator[Record]:
    return map(_record, _triggers(seen, table) if table else ())


def _place(seen: CatalogContext, trigger: Trigger) -> Record:
    schema, database = seen.catalog.schema_of(trigger).name, seen.database.name
    found: Record = {"trigger_catalog": database, "trigger_schema": schema, "trigger_name": trigger.name}
    table = seen.catalog.table(trigger.table).name
    return found | {"event_object_catalog": database, "event_object_schema": schema, "event_object_table": table}


def _visible(seen: CatalogContext) -> Iterator[tuple[Trigger, Table]]:
    """Yield the triggers of the tables on which the role has a privilege other than SELECT."""
    for trigger in _triggers(seen):
        table = seen.catalog.table(trigger.table)
        if any(holds(seen.catalog, seen.role, table, letter) for letter in "awdDxt"):
            yield trigger, table


@TABLES.table("triggers")
def standard_triggers(seen: CatalogContext) -> Iterator[Record]:
    order: Counter[tuple[int, str, str]] = Counter()
    for trigger, table in _visible(seen):
        is_owner = "s" in seen.role.attributes or table.owner in (seen.role.oid, *seen.role.member_of)
        condition = _condition(seen, trigger, is_pretty=False) if trigger.when and is_owner else None
        for event in trigger.events:
            order[table.oid, event, trigger.timing] += 1
            yield _place(seen, trigger) | {
                "event_manipulation": event.upper(),
                "action_order": order[table.oid, event, trigger.timing],
                "action_condition": condition,
                "action_statement": _call(seen, trigger),
                "action_orientation": "ROW",
                "action_timing": trigger.timing.upper(),
            }


@TABLES.table("triggered_update_columns")
def update_columns(seen: CatalogContext) -> Iterator[Record]:
    for trigger, table in _visible(seen):
        for number in trigger.columns:
            yield _place(seen, trigger) | {"event_object_column": table.columns[number - 1].name}


@LIBRARY.scalar("pg_trigger_depth", momentary=True)
def depth(moment: StatementContext) -> int:
    return DEPTH.get()


@LIBRARY.scalar("pg_get_triggerdef", "pg_get_triggerdef_ext", momentary=True)
def definition(moment: StatementContext, oid: int, is_pretty: int = 0) -> str | None:
    seen = seen_at(moment)
    trigger = seen.catalog.find(oid)
    if not isinstance(trigger, Trigger) or not trigger.function:
        return None
    table = seen.catalog.table(trigger.table)
    events = " OR ".join(event.upper() for event in trigger.events)
    if trigger.columns:
        events += " OF " + ", ".join(quoted(table.columns[number - 1].name) for number in trigger.columns)
    on = shown_relation(seen, table.oid) if is_pretty else qualified(relation_name(seen, table.oid) or ())
    when = f"WHEN ({_condition(seen, trigger, is_pretty=bool(is_pretty))}) " if trigger.when else ""
    head = f"CREATE TRIGGER {quoted(trigger.name)} {trigger.timing.upper()} {events} ON {on}"
    return f"{head} FOR EACH ROW {when}{_call(seen, trigger)}"


def _condition(seen: CatalogContext, trigger: Trigger, *, is_pretty: bool) -> str:
    speller = ddl_text.new_speller(seen, is_pretty=is_pretty)
    try:
        found = parse_expression(trigger.when)
        speller.meanings.bind(found, condition_scope(speller.meanings, seen.catalog.table(trigger.table), OLD, NEW))
        return in_lines(speller.condition(found))
    except SqlError, RecursionError:  # a backup needs it all the same
        return ddl_text.with_relation_names(seen, trigger.when)


def _call(seen: CatalogContext, trigger: Trigger) -> str:
    catalog, database = seen.catalog, seen.database.oid
    function = catalog.function(trigger.function)
    path = usable_path(catalog, seen.role, database, seen.moment.search_path)
    schema = catalog.schema_of(function).name
    is_visible = schema != PG_TEMP and function in catalog.search_functions(database, path, function.name)
    arguments = ", ".join("'" + argument.replace("'", "''") + "'" for argument in trigger.arguments)
    return f"EXECUTE FUNCTION {qualified((function.name,) if is_visible else (schema, function.name))}({arguments})"
