"""The built-in rows of `pg_type`, `pg_proc` and `pg_cast`, and the row types of tables.

Source: PostgreSQL 15, sections 53.39 and 53.64.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache

from query.catalog.definitions import Table, View
from query.extensions.signatures import extension_with
from query.resolution.user_types import enum_in
from query.system import extensions, routines
from query.system.enum_types import OF_ENUM_ARRAYS, OF_ENUMS, enums_of, type_rows
from query.system.library import CatalogContext, Record, SystemTables, system_records
from query.system.names import ROW_ARRAY, ROW_TYPE
from query.types import ARRAY_OF, CITEXT, TEXT, Value, enum_of, is_enum

TABLES = SystemTables()

OF_ROWS: Record = {
    "typlen": -1,
    "typtype": "c",
    "typcategory": "C",
    "typisdefined": 1,
    "typdelim": ",",
    "typinput": 2290,
    "typoutput": 2291,
    "typreceive": 2402,
    "typsend": 2403,
    "typalign": "d",
    "typstorage": "x",
    "typtypmod": -1,
}
OF_ROW_ARRAYS: Record = {
    **OF_ROWS,
    "typtype": "b",
    "typcategory": "A",
    "typsubscript": 6179,
    "typinput": 750,
    "typoutput": 751,
    "typreceive": 2400,
    "typsend": 2401,
    "typanalyze": 3816,
}


@lru_cache(maxsize=100)
def _system_type(number: int) -> Record | None:
    """For each column of each table somebody may ask for its type, and they are of a few types."""
    return next(system_records("pg_type", number), None)


@lru_cache(maxsize=100)
def type_facts(number: int) -> tuple[Value, ...]:
    """What `pg_attribute` repeats of a column's type: typlen, typbyval, typalign, typstorage, typcollation."""
    found = _system_type({CITEXT: TEXT, ARRAY_OF[CITEXT]: ARRAY_OF[TEXT]}.get(number, number)) or (
        OF_ENUMS if is_enum(number) else OF_ENUM_ARRAYS if enum_of(number) else OF_ROWS
    )
    names = ("typlen", "typbyval", "typalign", "typstorage", "typcollation")
    return tuple(found.get(name, 0) for name in names)


def _of_relation(relation: Table | View) -> Iterator[Record]:
    own: Record = {"typnamespace": relation.schema, "typowner": relation.owner}
    row, array = ROW_TYPE + relation.oid, ROW_ARRAY + relation.oid
    yield {**OF_ROWS, **own, "oid": row, "typname": relation.name, "typrelid": relation.oid, "typarray": array}
    yield OF_ROW_ARRAYS | own | {"oid": array, "typname": f"_{relation.name}", "typelem": row}


@TABLES.table("pg_type")
def types(seen: CatalogContext) -> Iterator[Record]:
    yield from system_records("pg_type")
    yield from extensions.type_rows(seen)
    for enum in enums_of(seen):
        yield from type_rows(seen, enum)
    for relation in seen.catalog.everything(seen.database.oid):
        if isinstance(relation, Table | View):
            yield from _of_relation(relation)


@TABLES.found_by("pg_type", "oid")
def type_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    if (enum := enum_in(seen.catalog, seen.database.oid, number)) is not None:
        return (row for row in type_rows(seen, enum) if row["oid"] == number)
    if number in (CITEXT, ARRAY_OF[CITEXT]):
        return (row for row in extensions.type_rows(seen) if row["oid"] == number)
    if number < ROW_TYPE:
        known = _system_type(number)
        return iter(() if known is None else (known,))
    found = seen.catalog.find(number - (ROW_ARRAY if number >= ROW_ARRAY else ROW_TYPE))
    rows = _of_relation(found) if isinstance(found, Table | View) else iter(())
    return (row for row in rows if row["oid"] == number)


@TABLES.found_by("pg_type", "typrelid")
def type_of_rows(seen: CatalogContext, number: int) -> Iterator[Record]:
    found = seen.catalog.find(number)
    if not number:
        rows = types(seen)
    elif isinstance(found, Table | View):
        rows = _of_relation(found)
    else:
        return iter(())
    return (row for row in rows if row.get("typrelid", 0) == number)


@TABLES.table("pg_proc")
def functions(seen: CatalogContext) -> Iterator[Record]:
    yield from system_records("pg_proc")
    yield from extensions.function_rows(seen)
    yield from routines.function_rows(seen)


@TABLES.found_by("pg_proc", "oid")
def function_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    yield from system_records("pg_proc", number)
    yield from routines.function_rows(seen, number)
    if extension_with(number):
        yield from (row for row in extensions.function_rows(seen) if row["oid"] == number)


@TABLES.table("pg_cast")
def casts(seen: CatalogContext) -> Iterator[Record]:
    return system_records("pg_cast")


@lru_cache(maxsize=1)
def _cast_functions() -> frozenset[Value]:
    return frozenset(cast["castfunc"] for cast in system_records("pg_cast"))


@TABLES.found_by("pg_cast", "castfunc")
def casts_by(seen: CatalogContext, number: int) -> Iterator[Record]:
    """`pg_dump` asks for each function."""
    return (cast for cast in (casts(seen) if number in _cast_functions() else ()) if cast["castfunc"] == number)
