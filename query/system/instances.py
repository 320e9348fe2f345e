"""The system view `db_instances`: the attached external PostgreSQL servers on which the role has ALL."""

from __future__ import annotations

from collections.abc import Iterator

from query.attached.instances import MANAGED
from query.catalog.definitions import Instance
from query.catalog.privileges import may
from query.system.library import CatalogContext, Record, SystemTables

TABLES = SystemTables()


@TABLES.table("db_instances")
def instances(seen: CatalogContext) -> Iterator[Record]:
    for name in sorted(seen.catalog.databases):
        found = seen.catalog.database(name)
        if isinstance(found, Instance) and found.role != MANAGED and may(seen.catalog, seen.role, found, "c"):
            yield {
                "name": name,
                "role": found.role,
                "state": "detaching" if found.is_detaching else "attached",
                "host": found.host,
                "port": found.port,
                "database": found.database,
                "size_bytes": found.size or None,
            }
