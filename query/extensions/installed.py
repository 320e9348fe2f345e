"""Lookups of the extensions that a database has installed."""

from __future__ import annotations

from collections.abc import Collection

from query.catalog.catalog import Catalog

STORED_SCHEMA = "pg_extension"
"""Stands for the schema of an extension's function in a stored expression, which then ignores the search path."""


def schema_of_extension(catalog: Catalog, database: int, name: str) -> str | None:
    """Return the name of an extension's schema, or None if it is not installed."""
    found = catalog.extension(database, name)
    return None if found is None else catalog.schema_of(found).name


def installed_in(catalog: Catalog, database: int, schemas: Collection[str]) -> tuple[str, ...]:
    """List the names of the extensions that are installed in any of these schemas."""
    return tuple(each.name for each in catalog.extensions(database) if catalog.schema_of(each).name in schemas)
