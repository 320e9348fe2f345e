"""Looks up user-defined functions by name or OID, and prints their names as `regproc` and `regprocedure` do."""

from __future__ import annotations

from collections.abc import Sequence

from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import Function
from query.catalog.privileges import usable_path
from query.extensions.members import functions_in
from query.parse.written import quoted
from query.resolution.functions import builtin_signatures
from query.system.library import CatalogContext
from query.system.names import qualified, shown_type


def routine_with(seen: CatalogContext, oid: int) -> Function | None:
    """Return the function of this oid in the current database."""
    found = seen.catalog.find(oid)
    return found if isinstance(found, Function) and seen.catalog.database_of(found) == seen.database.oid else None


def routines_named(seen: CatalogContext, parts: Sequence[str]) -> list[Function]:
    """List the overloads that a name may mean."""
    catalog, database = seen.catalog, seen.database.oid
    if len(parts) == 1:
        path = tuple(usable_path(catalog, seen.role, database, seen.moment.search_path))
        found = catalog.search_functions(database, path, parts[0])
        return found + [each for each in functions_in(catalog, database, path) if each.name == parts[0]]
    schema = catalog.schema(database, parts[-2])
    found = [] if schema is None else catalog.functions(schema.oid, parts[-1])
    return found + [each for each in functions_in(catalog, database, parts[-2:-1]) if each.name == parts[-1]]


def named_with(seen: CatalogContext, oid: int) -> Function | None:
    """Return the function of this oid, which may also be an extension's."""
    members = functions_in(seen.catalog, seen.database.oid)
    return routine_with(seen, oid) or next((each for each in members if each.oid == oid), None)


def is_visible(seen: CatalogContext, function: Function) -> bool:
    """Return whether the function's name and argument types find it without its schema."""
    if seen.catalog.schema_of(function).name == PG_TEMP or function not in routines_named(seen, (function.name,)):
        return False
    count = len(function.signature)
    built_in = builtin_signatures(function.name, count, (), variadic=True, extensions=(), built_in=True)
    return function.signature not in built_in


def full_name(seen: CatalogContext, function: Function) -> str:
    return qualified((seen.catalog.schema_of(function).name, function.name))


def shown_name(seen: CatalogContext, function: Function) -> str:
    """Write a `regproc`."""
    is_only = is_visible(seen, function) and len(routines_named(seen, (function.name,))) == 1
    return quoted(function.name) if is_only else full_name(seen, function)


def shown_signature(seen: CatalogContext, function: Function) -> str:
    """Write a `regprocedure`."""
    name = quoted(function.name) if is_visible(seen, function) else full_name(seen, function)
    return f"{name}({','.join(shown_type(seen, each) for each in function.signature)})"
