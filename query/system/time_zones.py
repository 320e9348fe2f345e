"""The system views `pg_timezone_names` and `pg_timezone_abbrevs`.

Source: PostgreSQL 15, sections 54.31 and 54.32.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.functions.date_zones import abbreviation_rows, zone_rows
from query.system.library import CatalogContext, Record, SystemTables

TABLES = SystemTables()


@TABLES.table("pg_timezone_names")
def names(seen: CatalogContext) -> Iterator[Record]:
    for row in zone_rows(seen.moment):
        yield dict(zip(("name", "abbrev", "utc_offset", "is_dst"), row, strict=True))


@TABLES.table("pg_timezone_abbrevs")
def abbreviations(seen: CatalogContext) -> Iterator[Record]:
    for row in abbreviation_rows(seen.moment):
        yield dict(zip(("abbrev", "utc_offset", "is_dst"), row, strict=True))
