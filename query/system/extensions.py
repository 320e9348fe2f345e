"""`pg_extension` and the views of available extensions, and the rows that extensions add to other system tables.

Source: PostgreSQL 15, sections 53.22, 54.2 and 54.3.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.catalog import PG_CATALOG
from query.catalog.definitions import Extension
from query.extensions import index_methods, signatures
from query.extensions.known import ALWAYS, KNOWN
from query.resolution.types import declared_types
from query.system.library import CatalogContext, Record, SystemTables, system_records
from query.system.names import PG_CATALOG_OID
from query.types import ARRAY_OF, CITEXT, TEXT
from query.values.array_form import listed

TABLES = SystemTables()

PG_TYPE, PG_PROC, PG_NAMESPACE, PG_OPCLASS, PG_EXTENSION = 1247, 1255, 2615, 2616, 3079

PLPGSQL = 13559
"""The oid of the extension that every database has. `pg_dump` skips it because it is below 16384."""

LANGUAGE_C = 13


def installed(seen: CatalogContext) -> list[Extension]:
    """List the database's extensions, with `plpgsql` first."""
    known, database = KNOWN[ALWAYS], seen.database
    always = Extension(PLPGSQL, database.oid, PG_CATALOG_OID, ALWAYS, database.owner, known.version, known.comment)
    return [always, *sorted(seen.catalog.extensions(database.oid), key=lambda each: each.oid)]


def _namespace(seen: CatalogContext, extension: Extension) -> int:
    is_system = extension.name == ALWAYS or seen.catalog.schema_of(extension).name == PG_CATALOG
    return PG_CATALOG_OID if is_system else extension.schema


@TABLES.table("pg_extension")
def extensions(seen: CatalogContext) -> Iterator[Record]:
    for each in installed(seen):
        found: Record = {"oid": each.oid, "extname": each.name, "extowner": each.owner, "extversion": each.version}
        yield found | {"extnamespace": _namespace(seen, each), "extrelocatable": int(each.name != ALWAYS)}


@TABLES.table("pg_available_extensions")
def available(seen: CatalogContext) -> Iterator[Record]:
    versions = {each.name: each.version for each in installed(seen)}
    for each in KNOWN.values():
        found: Record = {"name": each.name, "default_version": each.version, "comment": each.comment}
        yield found | {"installed_version": versions.get(each.name)}


@TABLES.table("pg_available_extension_versions")
def available_versions(seen: CatalogContext) -> Iterator[Record]:
    names = {each.name for each in installed(seen)}
    for each in KNOWN.values():
        found: Record = {"name": each.name, "version": each.version, "installed": int(each.name in names)}
        found |= {"superuser": 1, "trusted": int(each.trusted), "relocatable": int(each.name != ALWAYS)}
        yield found | {"schema": PG_CATALOG if each.name == ALWAYS else None, "comment": each.comment}


def comment_rows(seen: CatalogContext) -> Iterator[Record]:
    """Yield the rows of `pg_description`."""
    for each in installed(seen):
        if each.comment:
            yield {"objoid": each.oid, "classoid": PG_EXTENSION, "description": each.comment}


def type_rows(seen: CatalogContext) -> Iterator[Record]:
    """Yield the rows of `pg_type`."""
    extension = seen.catalog.extension(seen.database.oid, "citext")
    if extension is not None:
        own: Record = {"typnamespace": _namespace(seen, extension), "typowner": extension.owner, "typispreferred": 0}
        (text,), (array,) = system_records("pg_type", TEXT), system_records("pg_type", ARRAY_OF[TEXT])
        yield text | own | {"oid": CITEXT, "typname": "citext", "typarray": ARRAY_OF[CITEXT]}
        yield array | own | {"oid": ARRAY_OF[CITEXT], "typname": "_citext", "typelem": CITEXT}


def function_rows(seen: CatalogContext) -> Iterator[Record]:
    """Yield the rows of `pg_proc`. Aggregates are left out, because `pg_aggregate` does not describe them."""
    types = declared_types()
    for extension in seen.catalog.extensions(seen.database.oid):
        own: Record = {"pronamespace": _namespace(seen, extension), "proowner": extension.owner, "procost": 1.0}
        for name, oid, kind, declared, result, flags, function, *_ in signatures.functions_of(extension.name):
            takes = [types[each].oid for each in declared.split(",") if each]
            found: Record = {
                **own,
                "oid": int(oid),
                "proname": name,
                "prolang": LANGUAGE_C,
                "prokind": kind,
                "prosrc": function,
            }
            found |= {"proisstrict": int("s" in flags[1:]), "proretset": int("r" in flags), "provolatile": flags[0]}
            found |= {"pronargs": len(takes), "proargtypes": listed(takes, 0), "prorettype": types[result].oid}
            if kind == "f":
                yield found | {"proparallel": "s", "prorows": 1000.0 * ("r" in flags)}


def _class_rows(seen: CatalogContext, extension: Extension) -> Iterator[Record]:
    for each in index_methods.of_extensions():
        if each.extension == extension.name:
            found: Record = {"oid": each.oid, "opcmethod": index_methods.METHODS[each.method], "opcname": each.name}
            found |= {"opcnamespace": _namespace(seen, extension), "opcowner": extension.owner}
            yield found | {"opcintype": each.type, "opcdefault": int(each.is_default)}


@TABLES.table("pg_opclass")
def operator_classes(seen: CatalogContext) -> Iterator[Record]:
    yield from system_records("pg_opclass")
    for extension in seen.catalog.extensions(seen.database.oid):
        yield from _class_rows(seen, extension)


@TABLES.found_by("pg_opclass", "oid")
def operator_class_with(seen: CatalogContext, number: int) -> Iterator[Record]:
    if number < index_methods.FIRST_CLASS:
        return system_records("pg_opclass", number)
    return (row for row in operator_classes(seen) if row["oid"] == number)


def dependency_rows(seen: CatalogContext) -> Iterator[Record]:
    """Yield the rows of `pg_depend`. `pg_dump` skips the objects that they mark as members of an extension."""
    for extension in seen.catalog.extensions(seen.database.oid):
        own: Record = {"classid": PG_EXTENSION, "objid": extension.oid, "deptype": "n"}
        yield own | {"refclassid": PG_NAMESPACE, "refobjid": _namespace(seen, extension)}
        members = [(PG_PROC, int(fields[1])) for fields in signatures.functions_of(extension.name) if fields[2] == "f"]
        members += [
            (PG_OPCLASS, each.oid) for each in index_methods.of_extensions() if each.extension == extension.name
        ]
        members += [(PG_TYPE, CITEXT), (PG_TYPE, ARRAY_OF[CITEXT])] if extension.name == "citext" else []
        for table, oid in members:
            yield {
                "classid": table,
                "objid": oid,
                "refclassid": PG_EXTENSION,
                "refobjid": extension.oid,
                "deptype": "e",
            }
