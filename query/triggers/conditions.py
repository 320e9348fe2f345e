"""Build the name scope, with OLD and NEW, in which a trigger's WHEN condition is resolved."""

from __future__ import annotations

from query.bind.queries import Binder
from query.bind.scope import Clause, Scope
from query.catalog.definitions import Table
from query.parse import tree


def condition_scope(binder: Binder, table: Table, old: int, new: int) -> Scope:
    """Return the scope with OLD and NEW as these sources. A BEFORE trigger may see NULL in any column."""
    rows = binder.table_columns(table, old, tree.Alias("old"), "", 0)
    rows = rows.beside(binder.table_columns(table, new, tree.Alias("new"), "", 0))
    return Scope(rows.with_nulls(), clause=Clause("trigger WHEN conditions"))
