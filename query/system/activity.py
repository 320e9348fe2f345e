"""The views of settings and sessions: `pg_settings`, `pg_stat_activity`, `pg_stat_database`.

Source: PostgreSQL 15, sections 54.24 and 28.2.3.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.context.parameter_values import checked, parameter_named
from query.system.library import CatalogContext, Record, SystemTables
from query.values.array_form import listed

TABLES = SystemTables()

WAITS = {"ClientRead": "Client", "PgSleep": "Timeout", "transactionid": "Lock", "advisory": "Lock"}
"""Of each `wait_event` its type."""


@TABLES.table("pg_settings")
def settings(seen: CatalogContext) -> Iterator[Record]:
    for name, shown in seen.session.all_parameters().items():
        known = parameter_named(name)
        if known is None:
            continue  # somebody's own, which has no description
        value = checked(known, name, shown) if known.unit else shown
        yield {
            "name": known.name,
            "setting": value,
            "unit": known.unit or None,
            "short_desc": known.text,
            "context": known.context,
            "vartype": known.type,
            "source": "default" if value == known.default else "session",
            "min_val": known.minimum or None,
            "max_val": known.maximum or None,
            "enumvals": listed(known.values) if any(known.values) else None,
            "boot_val": known.default,
            "reset_val": known.default,
            "pending_restart": 0,
        }


@TABLES.table("pg_stat_activity")
def activity(seen: CatalogContext) -> Iterator[Record]:
    """The sessions of this process: others are on other nodes. What they say is for themselves and for superusers."""
    for each in seen.session.activities():
        found: Record = {
            "datid": each.database,
            "datname": getattr(seen.catalog.find(each.database), "name", None),
            "pid": each.process_number,
            "usesysid": getattr(seen.catalog.role(each.user), "oid", None),
            "usename": each.user,
            "application_name": each.application,
            "backend_type": "client backend",
        }
        if each.user == seen.role.name or "s" in seen.role.attributes:
            found |= {"state": each.state, "query": each.statement, "query_start": each.statement_us}
            found |= {"xact_start": each.began_us or None, "state_change": each.statement_us}
            found |= {"wait_event_type": WAITS.get(each.waits_for), "wait_event": each.waits_for or None}
        else:
            found["query"] = "<insufficient privilege>"
        yield found


@TABLES.table("pg_prepared_statements")
def prepared_statements(seen: CatalogContext) -> Iterator[Record]:
    for name, prepared in seen.session.statements.items():
        if name:
            types = listed(prepared.parameter_types)
            yield {
                "name": name,
                "statement": prepared.source,
                "parameter_types": types,
                "from_sql": int(prepared.is_from_sql),
            }


@TABLES.table("pg_cursors")
def cursors(seen: CatalogContext) -> Iterator[Record]:
    for name, cursor in seen.session.cursors.items():
        yield {
            "name": name,
            "statement": cursor.source,
            "is_holdable": int(cursor.hold),
            "is_binary": int(cursor.binary),
            "is_scrollable": int(cursor.may_go_back),
            "creation_time": cursor.declared_us,
        }


@TABLES.table("pg_stat_database")
def databases(seen: CatalogContext) -> Iterator[Record]:
    """Which there are; nobody counts what is done in them."""
    return ({"datid": oid, "datname": name} for name, oid in seen.catalog.databases.items())
