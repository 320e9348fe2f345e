"""Helps decide whether a statement would see the same data if it moved to the worker process for long statements.

A transaction's snapshot is tied to its SQLite connection, so that process must take a newer snapshot. The two are
equivalent if none of the statement's tables changed in between (docs/design/sql.md).
"""

from __future__ import annotations

from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.emit.changes import EmittedChange
from query.execution.planning.plans import Plan
from query.execution.transaction import Transaction
from query.execution.uncommitted.overlay import tables_of
from query.execution.writing.constraints import references_to
from query.store.entries import CATALOG


def last_changes(transaction: Transaction) -> dict[int, int]:
    """The entry that has changed each table last, and the catalog, in its snapshot; nothing if it has none."""
    if not transaction.has_snapshot:
        return {}
    return dict(transaction.tools.connection.sqlite.execute("SELECT oid, entry FROM store.changed"))


def looked_at(plan: Plan, catalog: Catalog) -> set[int]:
    """All that a statement may read: the catalog, the tables that it names, and those of references and cascades."""
    found = {CATALOG, *(relation for relation, _, _ in plan.privileges)}
    found.update(*(tables_of(part.does.text) for part in plan.parts))
    written = [part.does.table for part in plan.parts if isinstance(part.does, EmittedChange)]
    done: set[int] = set()
    while written:
        table = catalog.find(written.pop())
        if isinstance(table, Table) and table.oid not in done:
            done.add(table.oid)
            found.update(key.target for key in table.foreign_keys)
            written += [referred.table.oid for referred in references_to(catalog, table)]
    return found | done
