"""Resolves and prints object names. A name is schema-qualified if the search path would not find the object.

Source: PostgreSQL 15, section 8.19; `regproc.c`.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.catalog.catalog import PG_CATALOG, PG_TEMP
from query.catalog.definitions import FIRST_OID, Index, Table, View
from query.catalog.definitions import ROW_ARRAY as ROW_ARRAY
from query.catalog.definitions import ROW_TYPE as ROW_TYPE
from query.catalog.definitions import Sequence as SequenceOf
from query.catalog.privileges import may_look_into, usable_path
from query.errors import SqlError
from query.parse.dotted_names import parts_of
from query.parse.written import quoted
from query.resolution.system_rows import system_relation_with
from query.resolution.system_tables import INFORMATION_SCHEMA, YIELDING_VIEWS, system_table_named
from query.resolution.types import DIMENSIONS, LAST_BUILT_IN, array_of, format_type, read_type
from query.resolution.user_types import find_user_type, shown_user_type
from query.system.library import CatalogContext

PG_CATALOG_OID = 11
"""As it is shown in every database, for that is where types and functions say they are."""

INFORMATION_SCHEMA_OID = 13207
"""As `initdb` has it."""


# --- relations ------------------------------------------------------------------------------------------------


def find_relation(seen: CatalogContext, parts: Sequence[str]) -> int | None:
    """The number of the relation that a name means."""
    if len(parts) == 1 and (found := _find_in(seen, PG_TEMP, parts[0])) is not None:
        return found
    system = system_table_named(parts, seen.moment.search_path)
    if system is not None and system.name not in YIELDING_VIEWS:
        return system.oid
    schemas = parts[-2:-1] or usable_path(seen.catalog, seen.role, seen.database.oid, seen.moment.search_path)
    named = seen.catalog.schema(seen.database.oid, parts[-2]) if parts[1:] else None
    if named is not None and not may_look_into(seen.catalog, seen.role, named):
        raise SqlError("42501", f"permission denied for schema {named.name}")
    numbers = (_find_in(seen, schema, parts[-1]) for schema in schemas)
    return next((number for number in numbers if number is not None), None if system is None else system.oid)


def _find_in(seen: CatalogContext, schema: str, name: str) -> int | None:
    known = seen.catalog.schema(seen.database.oid, schema)
    return None if known is None else seen.catalog.number_in(known.oid, name)


def relation_name(seen: CatalogContext, number: int) -> tuple[str, str] | None:
    """Schema and name of a relation; None: there is none of this number."""
    found = seen.catalog.find(number)
    if isinstance(found, Table | Index | View | SequenceOf):
        return seen.catalog.schema_of(found).name, found.name
    if number >= FIRST_OID and (owner := seen.catalog.owner_of(number)) is not None:
        name = next((key.name for key in owner.keys if key.oid == number), None)
        return (seen.catalog.schema_of(owner).name, name) if name is not None else None
    system = system_relation_with(number)
    return (system.schema, system.name) if system is not None else None


def is_visible(seen: CatalogContext, number: int) -> bool | None:
    """Whether a relation is the one that its name means without a schema; None: there is none."""
    name = relation_name(seen, number)
    return None if name is None else find_relation(seen, name[1:]) == number


def shown_relation(seen: CatalogContext, number: int) -> str:
    """A relation as it has to be written to be meant; its number if there is none."""
    name = relation_name(seen, number)
    if name is None:
        return str(number)
    return quoted(name[1]) if find_relation(seen, name[1:]) == number else qualified(name)


def qualified(name: Sequence[str]) -> str:
    """`schema.table`"""
    return ".".join(map(quoted, name))


def schema_name(seen: CatalogContext, number: int) -> str | None:
    """The name of the schema of this number."""
    found = seen.catalog.find(number)
    return INFORMATION_SCHEMA if number == INFORMATION_SCHEMA_OID else getattr(found, "name", None)


def schema_number(seen: CatalogContext, name: str) -> int | None:
    """The number of the schema of this name."""
    if name == PG_CATALOG:
        return PG_CATALOG_OID
    if name == INFORMATION_SCHEMA:
        return INFORMATION_SCHEMA_OID
    found = seen.catalog.schema(seen.database.oid, name)
    return None if found is None else found.oid


# --- types ----------------------------------------------------------------------------------------------------


def shown_type(seen: CatalogContext, number: int, typmod: int | None = None) -> str:
    """A type as SQL has it; tables are types, too."""
    if number >= ROW_TYPE:
        is_array = number >= ROW_ARRAY
        relation = number - (ROW_ARRAY if is_array else ROW_TYPE)
        if relation_name(seen, relation) is not None:
            return shown_relation(seen, relation) + "[]" * is_array
    own = shown_user_type(seen.catalog, seen.database.oid, type_path(seen), number) if number > LAST_BUILT_IN else None
    return own or format_type(number, typmod)


def type_path(seen: CatalogContext) -> list[str]:
    """List the schemas in which a type without one is looked for."""
    return [PG_TEMP, *usable_path(seen.catalog, seen.role, seen.database.oid, seen.moment.search_path)]


def find_type(seen: CatalogContext, text: str) -> int | None:
    """The number of the type that a text names."""
    found = read_type(text)
    if found is not None:
        return found[0]
    name = text.rstrip()
    element = DIMENSIONS.sub("", name)
    own = find_user_type(seen.catalog, seen.database.oid, type_path(seen), parts_of(element))
    if own is not None:
        return own if element == name else array_of(own)
    relation = find_relation(seen, parts_of(name.removesuffix("[]")))
    return None if relation is None else relation + (ROW_ARRAY if name.endswith("[]") else ROW_TYPE)
