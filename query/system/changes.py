"""The system view `freecloud_changes`: where in the Raft log each table of each database last changed.

It is read from the transaction's snapshot, so the SQL history can tell which tables it need not read again. Only a
superuser sees its rows.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.definitions import Table
from query.catalog.privileges import rights_of
from query.system.library import CatalogContext, Record, SystemTables

TABLES = SystemTables()


@TABLES.table("freecloud_changes")
def changes(seen: CatalogContext) -> Iterator[Record]:
    catalog = seen.catalog
    if not rights_of(catalog, seen.role).is_superuser:
        return
    for name, database in sorted(catalog.databases.items()):
        for table in catalog.everything(database):
            if isinstance(table, Table):
                yield {
                    "datname": name,
                    "relid": table.oid,
                    "rows_entry": seen.session.last_change(table.oid),
                    "definition_entry": catalog.entry_of(table.oid),
                    "catalog_entry": catalog.version,
                }
