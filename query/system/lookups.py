"""Resolves the object names in function arguments, and raises PostgreSQL's error for an unknown name."""

from __future__ import annotations

from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import Sequence, Table
from query.errors import SqlError
from query.parse.dotted_names import parts_of
from query.system.library import CatalogContext, system_records
from query.system.names import find_relation, relation_name, schema_number
from query.system.relations import attributes_of

SYSTEM_COLUMNS = {"ctid": -1, "xmin": -2, "cmin": -3, "xmax": -4, "cmax": -5, "tableoid": -6}


def database(seen: CatalogContext, name: str) -> int:
    found = seen.catalog.database(name)
    if found is None:
        raise SqlError("3D000", f'database "{name}" does not exist')
    return found.oid


def schema(seen: CatalogContext, name: str) -> int:
    number = schema_number(seen, name)
    if number is None:
        raise SqlError("3F000", f'schema "{name}" does not exist')
    return number


def relation(seen: CatalogContext, name: str) -> int:
    parts = parts_of(name)
    number = find_relation(seen, parts)
    if number is None:
        if len(parts) > 1 and parts[-2] != PG_TEMP:
            schema(seen, parts[-2])
        raise SqlError("42P01", f'relation "{".".join(parts)}" does not exist')
    return number


def column(seen: CatalogContext, of: int, which: str | int) -> int | None:
    """Of a relation of any kind. None: there is no such relation, or no column of this number."""
    for each in attributes_of(seen, of):
        if which in (each["attname"], each["attnum"]) and not each.get("attisdropped"):
            return int(str(each["attnum"]))
    if isinstance(seen.catalog.find(of), Table | Sequence):
        for named, number in SYSTEM_COLUMNS.items():
            if which in (named, number):
                return number
    if isinstance(which, str) and (name := relation_name(seen, of)) is not None:
        raise SqlError("42703", f'column "{which}" of relation "{name[1]}" does not exist')
    return None


def language(seen: CatalogContext, name: str) -> int:
    return _of_the_system("language", "lanname", name)


def tablespace(seen: CatalogContext, name: str) -> int:
    return _of_the_system("tablespace", "spcname", name)


def _of_the_system(kind: str, named_by: str, name: str) -> int:
    for each in system_records(f"pg_{kind}"):
        if each[named_by] == name:
            return int(str(each["oid"]))
    raise SqlError("42704", f'{kind} "{name}" does not exist')
