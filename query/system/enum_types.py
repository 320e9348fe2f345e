"""`pg_enum`, and the rows of `pg_type` for enums and their array types.

Source: PostgreSQL 15, sections 53.20 and 53.64.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.definitions import EnumType
from query.resolution.user_types import array_name, enum_in
from query.system.access_lists import access_list
from query.system.library import CatalogContext, Record, SystemTables

TABLES = SystemTables()

OF_ENUMS: Record = {
    "typlen": 4,
    "typbyval": 1,
    "typtype": "e",
    "typcategory": "E",
    "typisdefined": 1,
    "typdelim": ",",
    "typinput": 3506,
    "typoutput": 3507,
    "typreceive": 3532,
    "typsend": 3533,
    "typalign": "i",
    "typstorage": "p",
    "typtypmod": -1,
}
OF_ENUM_ARRAYS: Record = {
    **OF_ENUMS,
    "typlen": -1,
    "typbyval": 0,
    "typtype": "b",
    "typcategory": "A",
    "typsubscript": 6179,
    "typinput": 750,
    "typoutput": 751,
    "typreceive": 2400,
    "typsend": 2401,
    "typanalyze": 3816,
    "typstorage": "x",
}


def enums_of(seen: CatalogContext) -> Iterator[EnumType]:
    """List the enums of the session's database, oldest first."""
    schemas = seen.catalog.schemas(seen.database.oid)
    return iter(sorted((enum for each in schemas for enum in seen.catalog.enums(each.oid)), key=lambda enum: enum.oid))


def type_rows(seen: CatalogContext, enum: EnumType) -> Iterator[Record]:
    """Give the rows of `pg_type` for an enum and its array type."""
    own: Record = {"typnamespace": enum.schema, "typowner": enum.owner}
    grants = access_list(seen.catalog, enum)
    yield {**OF_ENUMS, **own, "oid": enum.oid, "typname": enum.name, "typarray": enum.array, "typacl": grants}
    yield OF_ENUM_ARRAYS | own | {"oid": enum.array, "typname": array_name(seen.catalog, enum), "typelem": enum.oid}


def _label_rows(enum: EnumType) -> Iterator[Record]:
    for label in sorted(enum.labels, key=lambda label: label.oid):
        yield {"oid": label.oid, "enumtypid": enum.oid, "enumsortorder": label.order, "enumlabel": label.name}


@TABLES.table("pg_enum")
def labels(seen: CatalogContext) -> Iterator[Record]:
    return (row for enum in enums_of(seen) for row in _label_rows(enum))


@TABLES.found_by("pg_enum", "enumtypid")
def labels_of_type(seen: CatalogContext, number: int) -> Iterator[Record]:
    enum = enum_in(seen.catalog, seen.database.oid, number)
    return _label_rows(enum) if enum is not None and enum.oid == number else iter(())
