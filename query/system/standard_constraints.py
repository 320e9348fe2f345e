"""The `information_schema` views of constraints and their columns.

Source: PostgreSQL 15, chapter 37.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.catalog import constraints_of
from query.catalog.definitions import Check, Column, ForeignKey, Index, Key, Table
from query.system import ddl_text
from query.system.indexes import index_referred_to
from query.system.library import CatalogContext, Record, SystemTables
from query.system.standard_tables import NO, YES, place, relations_seen

TABLES = SystemTables()

RULES = {"a": "NO ACTION", "r": "RESTRICT", "c": "CASCADE", "n": "SET NULL", "d": "SET DEFAULT"}


def _tables(seen: CatalogContext) -> Iterator[tuple[str, Table]]:
    return ((schema, each) for schema, each in relations_seen(seen) if isinstance(each, Table))


def _not_null(table: Table) -> Iterator[tuple[str, Column]]:
    """NOT NULL is a check in the standard's eyes, and has a name."""
    for column in table.columns:
        if column.not_null and column.is_visible:
            yield f"{table.schema}_{table.oid}_{column.number}_not_null", column


@TABLES.table("table_constraints")
def table_constraints(seen: CatalogContext) -> Iterator[Record]:
    for schema, table in _tables(seen):
        where = place(seen, schema, table.name) | {"enforced": YES}
        for part in constraints_of(table):
            yield place(seen, schema, part.name, "constraint") | where | _kind(part)
        for name, _ in _not_null(table):
            kind: Record = {"constraint_type": "CHECK", "is_deferrable": NO, "initially_deferred": NO}
            yield place(seen, schema, name, "constraint") | where | kind


def _kind(part: Key | ForeignKey | Check) -> Record:
    if isinstance(part, Check):
        return {"constraint_type": "CHECK", "is_deferrable": NO, "initially_deferred": NO}
    kind = "FOREIGN KEY" if isinstance(part, ForeignKey) else "PRIMARY KEY" if part.primary else "UNIQUE"
    return {
        "constraint_type": kind,
        "is_deferrable": YES if part.deferrable else NO,
        "initially_deferred": YES if part.deferred else NO,
        "nulls_distinct": YES if kind == "UNIQUE" else None,
    }


@TABLES.table("key_column_usage")
def columns_of_keys(seen: CatalogContext) -> Iterator[Record]:
    for schema, table in _tables(seen):
        where = place(seen, schema, table.name)
        keys: tuple[Key | ForeignKey, ...] = (*table.keys, *table.foreign_keys)
        for part in keys:
            target = seen.catalog.table(part.target) if isinstance(part, ForeignKey) else None
            referred = index_referred_to(seen, part) if isinstance(part, ForeignKey) else 0
            unique = next((key.columns for key in target.keys if key.oid == referred), ()) if target else ()
            if referred and isinstance(index := seen.catalog.find(referred), Index):
                unique = tuple(each.column for each in index.parts)
            for number, column in enumerate(part.columns, 1):
                found = place(seen, schema, part.name, "constraint") | where
                found |= {"column_name": table.columns[column - 1].name, "ordinal_position": number}
                if unique and isinstance(part, ForeignKey):
                    found["position_in_unique_constraint"] = unique.index(part.target_columns[number - 1]) + 1
                yield found


@TABLES.table("referential_constraints")
def referential_constraints(seen: CatalogContext) -> Iterator[Record]:
    for schema, table in _tables(seen):
        for foreign in table.foreign_keys:
            target = seen.catalog.table(foreign.target)
            number = index_referred_to(seen, foreign)
            key = next((key.name for key in target.keys if key.oid == number), "")
            unique = place(seen, seen.catalog.schema_of(target).name, key, "unique_constraint") if key else {}
            yield (
                place(seen, schema, foreign.name, "constraint")
                | unique
                | {
                    "match_option": "FULL" if foreign.match == "f" else "NONE",
                    "update_rule": RULES[foreign.on_update],
                    "delete_rule": RULES[foreign.on_delete],
                }
            )


@TABLES.table("check_constraints")
def check_constraints(seen: CatalogContext) -> Iterator[Record]:
    for schema, table in _tables(seen):
        for check in table.checks:
            text = ddl_text.constraint(seen, check.oid) or ""
            found = place(seen, schema, check.name, "constraint")
            yield found | {"check_clause": text.removeprefix("CHECK ")}
        for name, column in _not_null(table):
            yield place(seen, schema, name, "constraint") | {"check_clause": f"{column.name} IS NOT NULL"}


@TABLES.table("constraint_column_usage")
def columns_of_constraints(seen: CatalogContext) -> Iterator[Record]:
    for schema, table in _tables(seen):
        for part in constraints_of(table):
            used, numbers = table, part.columns
            if isinstance(part, ForeignKey):
                used, numbers = seen.catalog.table(part.target), part.target_columns
            where = place(seen, seen.catalog.schema_of(used).name, used.name)
            for number in numbers:
                column: Record = {"column_name": used.columns[number - 1].name}
                yield where | column | place(seen, schema, part.name, "constraint")


@TABLES.table("constraint_table_usage")
def tables_of_constraints(seen: CatalogContext) -> Iterator[Record]:
    for schema, table in _tables(seen):
        keys: tuple[Key | ForeignKey, ...] = (*table.keys, *table.foreign_keys)
        for part in keys:
            used = seen.catalog.table(part.target) if isinstance(part, ForeignKey) else table
            where = place(seen, seen.catalog.schema_of(used).name, used.name)
            yield where | place(seen, schema, part.name, "constraint")
