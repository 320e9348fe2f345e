"""Look up system tables by name, and list their columns."""

from __future__ import annotations

from collections.abc import Sequence

from query.bound.bound import Output
from query.catalog.catalog import PG_CATALOG
from query.resolution.system_rows import SystemRelation, system_relation
from query.types import BOOL, INT8

INFORMATION_SCHEMA = "information_schema"

SEQUENCE = "sequence "
"""Begins the name of a `SystemScan` of one; its number follows."""

OF_A_SEQUENCE = (Output("last_value", INT8), Output("log_cnt", INT8), Output("is_called", BOOL))
"""What a sequence has when it is read like a table."""


YIELDING_VIEWS = frozenset(("db_instances", "freecloud_changes"))
"""System views without a reserved prefix. A user's relation of the same name comes first, so that it keeps working."""


def system_table_named(parts: Sequence[str], search_path: Sequence[str]) -> SystemRelation | None:
    """The system table that a name means; `pg_catalog` is searched by everybody, before all other schemas."""
    if len(parts) > 1:
        return system_relation(parts[-2], parts[-1])
    schemas = (PG_CATALOG, *(schema for schema in search_path if schema == INFORMATION_SCHEMA))
    return next((found for schema in schemas if (found := system_relation(schema, parts[0]))), None)


def columns_of(relation: SystemRelation) -> tuple[Output, ...]:
    """What its rows make known."""
    return tuple(
        Output(column.name, column.type, table=relation.oid, column=place, not_null=column.not_null)
        for place, column in enumerate(relation.columns, 1)
    )
