"""Databases and schemas, and descriptions: `pg_database`, `pg_namespace`, `pg_description` …

Source: PostgreSQL 15, sections 53.15, 53.19 and 53.32.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.attached.instances import HOLDER
from query.catalog.catalog import PG_CATALOG, constraints_of
from query.catalog.definitions import (
    Column,
    Database,
    EnumType,
    Extension,
    Function,
    Index,
    Instance,
    Object,
    Schema,
    Sequence,
    Table,
    Trigger,
    View,
    ViewColumn,
)
from query.resolution.system_tables import INFORMATION_SCHEMA
from query.system.access_lists import access_list, written
from query.system.extensions import comment_rows
from query.system.library import CatalogContext, Record, SystemTables, system_records
from query.system.names import INFORMATION_SCHEMA_OID, PG_CATALOG_OID, schema_number
from query.values.array_form import listed

TABLES = SystemTables()

MEMBER_TABLES: dict[type, int] = {EnumType: 1247, Function: 1255, Trigger: 2620, Extension: 3079}
"""The oids of `pg_type`, `pg_proc`, `pg_trigger` and `pg_extension`."""

DEFAULT_ACL_TYPES = {"relation": "r", "sequence": "S", "function": "f", "type": "T", "schema": "n"}

UTF8 = 6
DEFAULT_TABLESPACE = 1663

PG_CLASS, PG_CONSTRAINT, PG_NAMESPACE = 1259, 2606, 2615
"""Numbers of these tables themselves: an object is known by both."""


@TABLES.table("pg_database")
def databases(seen: CatalogContext) -> Iterator[Record]:
    for oid in seen.catalog.databases.values():
        found = seen.catalog.find(oid)
        assert isinstance(found, Database), "its name was found among theirs"
        yield {
            "oid": oid,
            "datname": found.name,
            "datdba": found.owner,
            "encoding": UTF8,
            "datlocprovider": "c",
            "datallowconn": int(not isinstance(found, Instance) or found.role != HOLDER),
            "datconnlimit": -1,
            "dattablespace": DEFAULT_TABLESPACE,
            "datcollate": "C.UTF-8",
            "datctype": "C.UTF-8",
            "datacl": access_list(seen.catalog, found),
        }


def _schema(seen: CatalogContext, schema: Schema) -> Record:
    granted = access_list(seen.catalog, schema)
    oid = schema_number(seen, schema.name)
    return {"oid": oid, "nspname": schema.name, "nspowner": schema.owner, "nspacl": granted}


def _information_schema(seen: CatalogContext) -> Record:
    return {"oid": INFORMATION_SCHEMA_OID, "nspname": INFORMATION_SCHEMA, "nspowner": seen.database.owner}


@TABLES.table("pg_namespace")
def schemas(seen: CatalogContext) -> Iterator[Record]:
    yield from (_schema(seen, schema) for schema in seen.catalog.schemas(seen.database.oid))
    yield _information_schema(seen)


@TABLES.found_by("pg_namespace", "oid")
def schema_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    is_system = number == PG_CATALOG_OID
    found = seen.catalog.schema(seen.database.oid, PG_CATALOG) if is_system else seen.catalog.find(number)
    if isinstance(found, Schema) and found.database == seen.database.oid:
        yield _schema(seen, found)
    elif number == INFORMATION_SCHEMA_OID:
        yield _information_schema(seen)


@TABLES.table("pg_init_privs")
def first_grants(seen: CatalogContext) -> Iterator[Record]:
    """Those that `pg_dump` need not write."""
    for schema in schema_with(seen, PG_CATALOG_OID):
        if granted := schema["nspacl"]:
            yield {"objoid": PG_CATALOG_OID, "classoid": PG_NAMESPACE, "privtype": "i", "initprivs": granted}


@TABLES.table("pg_default_acl")
def default_privileges(seen: CatalogContext) -> Iterator[Record]:
    for found in seen.catalog.default_privileges(seen.database.oid):
        schema = seen.catalog.find(found.schema)
        yield {
            "oid": found.oid,
            "defaclrole": found.owner,
            "defaclnamespace": schema_number(seen, schema.name) if schema else found.schema,
            "defaclobjtype": DEFAULT_ACL_TYPES[found.kind],
            "defaclacl": listed([written(seen.catalog, grant) for grant in found.grants]),
        }


def _comments(found: Object | None) -> Iterator[Record]:
    """On an object, and on what it is made of."""
    if isinstance(found, Schema):
        if found.comment:
            yield {"objoid": found.oid, "classoid": PG_NAMESPACE, "description": found.comment}
        return
    if isinstance(found, EnumType | Function | Trigger) and found.comment:
        yield {"objoid": found.oid, "classoid": MEMBER_TABLES[type(found)], "description": found.comment}
    if not isinstance(found, Table | View | Index | Sequence):
        return
    place: Record = {"objoid": found.oid, "classoid": PG_CLASS}
    if found.comment:
        yield place | {"description": found.comment}
    columns: list[Column | ViewColumn] = [*found.columns] if isinstance(found, Table | View) else []
    for number, column in enumerate(columns, 1):
        if column.comment:
            yield place | {"objsubid": number, "description": column.comment}
    if isinstance(found, Table):
        for constraint in constraints_of(found):
            if constraint.comment:
                yield {"objoid": constraint.oid, "classoid": PG_CONSTRAINT, "description": constraint.comment}


@TABLES.table("pg_description")
def descriptions(seen: CatalogContext) -> Iterator[Record]:
    yield from system_records("pg_description")
    yield from comment_rows(seen)
    for found in (*seen.catalog.schemas(seen.database.oid), *seen.catalog.everything(seen.database.oid)):
        yield from _comments(found)
    for member in seen.catalog.members(seen.database.oid):
        yield from _comments(member)


@TABLES.found_by("pg_description", "objoid")
def descriptions_of(seen: CatalogContext, number: int) -> Iterator[Record]:
    yield from system_records("pg_description", number)
    yield from (row for row in comment_rows(seen) if row["objoid"] == number)
    found = seen.catalog.find(number) or seen.catalog.owner_of(number)
    yield from (record for record in _comments(found) if record["objoid"] == number)
