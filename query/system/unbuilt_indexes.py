"""The catalog rows and the definition text of GIN, GiST and BRIN indexes."""

from __future__ import annotations

from collections.abc import Iterable

from query.catalog.definitions import UnbuiltIndex
from query.extensions.index_methods import METHODS, OperatorClass, class_named, default_class
from query.extensions.installed import schema_of_extension
from query.parse.written import qualified, quoted, string
from query.system.library import CatalogContext, Record
from query.values.array_form import listed


def class_columns(index: UnbuiltIndex) -> Record:
    """Return the columns of `pg_class` in which the index differs from a B-tree."""
    return {"relam": METHODS[index.method], "reloptions": listed(index.options) if index.options else None}


def classes_of(index: UnbuiltIndex) -> list[OperatorClass]:
    """List the operator class of each key."""
    return [found for name in index.classes if (found := class_named(index.method, name))]


def class_clause(seen: CatalogContext, index: UnbuiltIndex, place: int, type_: int) -> str:
    """Write the operator class that follows a key, or nothing if it is the default."""
    found, options = classes_of(index)[place], index.class_options[place]
    if found == default_class(index.method, type_) and not options:
        return ""
    schema = schema_of_extension(seen.catalog, seen.database.oid, found.extension)
    is_visible = schema in (None, "pg_catalog", *seen.moment.search_path)
    name = quoted(found.name) if is_visible else qualified((str(schema), found.name))
    return f" {name} ({_assignments(options)})" if options else f" {name}"


def with_clause(index: UnbuiltIndex) -> str:
    """Write the storage parameters."""
    return f" WITH ({_assignments(index.options)})" if index.options else ""


def _assignments(options: Iterable[str]) -> str:
    pairs = (each.split("=", 1) for each in options)
    return ", ".join(f"{name}={value if quoted(value) == value else string(value)}" for name, value in pairs)
