"""Look up per-database types: enums and the types of installed extensions.

Stored expressions and views refer to an enum as `"pg_type OID".name`, and to a label by a marker and its oid. Renaming
either therefore changes no other catalog object.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from query.catalog.catalog import Catalog
from query.catalog.definitions import EnumType
from query.context.type_scope import SCOPE, TypeScope
from query.errors import SqlError
from query.extensions.installed import STORED_SCHEMA
from query.parse import tree
from query.parse.written import qualified, quoted
from query.resolution.types import SPELLINGS, all_types, array_of
from query.types import ARRAY_OF, CITEXT, ELEMENT_OF, enum_of

EXTENSION_TYPES: dict[str, int] = {"citext": CITEXT}
"""The oids of types that belong to the extension of the same name."""

NUMBERED = re.compile(r'"pg_type (\d{1,10})"\.(?:"(?:[^"]|"")+"|[\w$]+)')
_NUMBERED_SCHEMA = re.compile(r"pg_type (\d{1,10})", re.ASCII)


def find_user_type(catalog: Catalog, database: int, path: Iterable[str], parts: Sequence[str]) -> int | None:
    """Return the oid of the type that a name means. A built-in type hides one whose name has no schema."""
    name = parts[-1]
    if len(parts) == 1 and (name in all_types().by_name or name in SPELLINGS):
        return None
    if len(parts) == 2 and (numbered := _NUMBERED_SCHEMA.fullmatch(parts[0])):
        return enum.oid if (enum := enum_in(catalog, database, int(numbered[1]))) else None
    if tuple(parts[:-1]) == (STORED_SCHEMA,):
        return EXTENSION_TYPES.get(name) if catalog.extension(database, name) else None
    for schema in filter(None, (catalog.schema(database, each) for each in parts[-2:-1] or path)):
        if (enum := catalog.enum_named(schema.oid, name)) is not None:
            return enum.oid
        if name.startswith("_"):
            for enum in catalog.enums(schema.oid):
                if array_name(catalog, enum) == name:
                    return enum.array
        extension = catalog.extension(database, name) if name in EXTENSION_TYPES else None
        if extension is not None and extension.schema == schema.oid:
            return EXTENSION_TYPES[name]
    return None


def written_type(catalog: Catalog, database: int, path: Iterable[str], name: tree.TypeName) -> int | None:
    """Return the oid of a type as a statement has written it, or None if it is not the database's own."""
    found = find_user_type(catalog, database, path, name.name)
    if found is not None and name.modifiers:
        what = f'type modifier is not allowed for type "{".".join(name.name)}"'
        raise SqlError("42601", what, position=name.at + 1)
    return array_of(found) if found is not None and name.dimensions else found


def enum_in(catalog: Catalog, database: int, type_: int) -> EnumType | None:
    """Find an enum of this database by its oid, or by that of its array type."""
    found = catalog.enum(type_) if enum_of(type_) else None
    return found if found is not None and catalog.database_of(found) == database else None


def array_name(catalog: Catalog, enum: EnumType) -> str:
    """Return the name of an enum's array type: as many underscores in front as it takes to be unique."""
    name = f"_{enum.name}"
    while catalog.enum_named(enum.schema, name) is not None:
        name = f"__{name}"
    return name.encode()[:63].decode(errors="ignore")


def user_type_name(catalog: Catalog, database: int, type_: int) -> tuple[str, str] | None:
    """Return a type's schema and its name in `pg_type`, or None if it is not the database's own."""
    if (enum := enum_in(catalog, database, type_)) is not None:
        return catalog.schema_of(enum).name, enum.name if type_ == enum.oid else array_name(catalog, enum)
    element = ELEMENT_OF.get(type_, type_)
    for name, oid in EXTENSION_TYPES.items():
        if oid == element and (extension := catalog.extension(database, name)) is not None:
            return catalog.schema_of(extension).name, name if type_ == oid else f"_{name}"
    return None


def shown_user_type(catalog: Catalog, database: int, path: Sequence[str], type_: int) -> str | None:
    """Write a type's name, with its schema if the name alone means something else. None: it is not one of these."""
    element = ELEMENT_OF.get(type_, type_)
    name = user_type_name(catalog, database, element)
    if name is None:
        return None
    shown = quoted(name[1]) if find_user_type(catalog, database, path, name[1:]) == element else qualified(name)
    return shown if element == type_ else f"{shown}[]"


@contextmanager
def naming(catalog: Catalog, database: int, path: Sequence[str]) -> Iterator[None]:
    """Have `format_type` and enum codecs use this catalog. The block must neither await nor yield."""
    token = SCOPE.set(TypeScope(catalog, partial(shown_user_type, catalog, database, path)))
    try:
        yield
    finally:
        SCOPE.reset(token)


def numbered_type(type_: int, name: str = "enum") -> tree.TypeName:
    """Return the name by which a stored expression refers to an enum. `name` only names a cast's result column."""
    enum = enum_of(type_)
    return tree.TypeName((f"pg_type {enum}", name), (), int(type_ == ARRAY_OF[enum]), 0)


def types_in(text: str) -> list[int]:
    """List the enums that a stored expression or query names."""
    return [int(number) for number in NUMBERED.findall(text)]
