"""Index a transaction's uncommitted rows to validate a new foreign key quickly, as when a dump is restored."""

from __future__ import annotations

from collections.abc import Iterable

from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.execution.uncommitted.overlay import Overlay


def index_referenced(overlay: Overlay, catalog: Catalog, tables: Iterable[int], name: str) -> None:
    """Index the uncommitted rows of the named foreign key's parent table, so that validation need not scan them."""
    for table in map(catalog.find, tables):
        for key in table.foreign_keys if isinstance(table, Table) else ():
            if key.name == name:
                target = catalog.table(key.target)
                oid = next((each.oid for each in target.keys if each.columns == key.target_columns), key.oid)
                overlay.index(target, oid, key.target_columns)
