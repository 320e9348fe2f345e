"""Add table and schema names to constraint violations (SQLSTATE class 23), and redact values the role may not read.

Source: PostgreSQL 15, `genam.c` (BuildIndexValueDescription), `ri_triggers.c` (ri_ReportViolation).
"""

from __future__ import annotations

from query.catalog.catalog import Catalog, constraints_of
from query.catalog.definitions import PUBLIC, ForeignKey, Key, Role, Table, View
from query.catalog.privileges import is_member, may, on_column
from query.errors import SqlError

OF_RULES = "23"
"""The SQLSTATE class of integrity constraint violations."""


def name_table(error: SqlError, catalog: Catalog, database: int) -> None:
    """Set the schema and table fields of a constraint violation.

    If two tables have a constraint of the same name, the table name already in the error decides.
    """
    fields = error.fields
    if not error.sqlstate.startswith(OF_RULES) or "s" in fields:
        return
    name = fields.get("n")
    for table in catalog.everything(database):
        if not isinstance(table, Table) or (name is None and table.name != fields.get("t")):
            continue
        if name is None or (name in _rules(catalog, table) and (fields.get("t") in (None, table.name))):
            fields |= {"s": catalog.schema_of(table).name, "t": table.name}
            return


def _rules(catalog: Catalog, table: Table) -> list[str]:
    return [part.name for part in (*constraints_of(table), *catalog.indexes(table.oid))]


def hide_values(error: SqlError, catalog: Catalog, database: int, acting: str, login: str) -> None:
    """Remove row values from a constraint violation unless the current role may read them.

    An error identifies its table only by name, and any user can create another table of that name. So the role must be
    able to read every matching table that the session can reach.
    """
    if not error.sqlstate.startswith(OF_RULES) or not error.detail.startswith(("Key ", "Failing row ")):
        return
    role, user = catalog.role(acting), catalog.role(login)
    if role is not None and user is not None:
        if "s" in role.attributes or error.what.startswith("could not create unique index"):  # only owners create one
            return
        name, rule = error.fields.get("t"), error.fields.get("n")
        tables = _within_reach(catalog, database, user)
        meant = [table for table in tables if (table.name == name if name else rule in _rules(catalog, table))]
        if meant and all(_may_read(catalog, role, *_shown(error, catalog, table)) for table in meant):
            return
    error.detail = error.why = ""


def _within_reach(catalog: Catalog, database: int, user: Role) -> list[Table]:
    """Return the tables whose constraints a user could violate, through any of its roles, views or foreign keys."""
    roles = {PUBLIC, *(role.oid for role in catalog.roles() if is_member(catalog, user, role))}
    every = [found for found in catalog.everything(database) if isinstance(found, Table | View)]
    tables = [found for found in every if isinstance(found, Table)]
    ways = [(view.oid, below) for view in every if isinstance(view, View) for below in view.needs]
    ways += [(key.target, table.oid) for table in tables for key in table.foreign_keys]
    reached = {found.oid for found in every if roles & {found.owner, *(grant.role for grant in found.grants)}}
    while more := {end for start, end in ways if start in reached} - reached:
        reached |= more
    return [table for table in tables if table.oid in reached]


def _shown(error: SqlError, catalog: Catalog, table: Table) -> tuple[Table, tuple[int, ...]]:
    """Return the table and columns whose values the error shows; all columns if the constraint does not say."""
    for rule in constraints_of(table):
        if isinstance(rule, Key | ForeignKey) and rule.name == error.fields.get("n"):
            if isinstance(rule, ForeignKey) and error.what.startswith("update or delete"):
                return catalog.table(rule.target), rule.target_columns
            return table, rule.columns
    return table, tuple(column.number for column in table.columns if column.is_visible)


def _may_read(catalog: Catalog, role: Role, table: Table, columns: tuple[int, ...]) -> bool:
    return may(catalog, role, table, "r") or all(may(catalog, role, table, on_column("r", each)) for each in columns)
