"""CREATE EXTENSION.

Source: PostgreSQL 15, `extension.c` (CreateExtension).
"""

from __future__ import annotations

from query.catalog.catalog import PG_CATALOG, PG_TEMP
from query.catalog.definitions import Extension, Schema
from query.catalog.privileges import may
from query.defining.draft import Draft
from query.defining.names import has_type
from query.errors import SqlError, unsupported
from query.extensions import known
from query.parse.routine_tree import CreateExtension
from query.resolution.user_types import EXTENSION_TYPES


def create_extension(draft: Draft, statement: CreateExtension) -> str:
    name, database, role = statement.name, draft.database, draft.context.role
    if name == known.ALWAYS or draft.catalog.extension(database.oid, name) is not None:
        if not statement.if_not_exists:
            raise SqlError("42710", f'extension "{name}" already exists')
        draft.notice(f'extension "{name}" already exists, skipping', "42710")
        return "CREATE EXTENSION"
    found = known.require(name, statement.version)
    schema = _schema(draft, statement.schema)
    if not may(draft.catalog, role, database, "C"):
        hint = "Must have CREATE privilege on current database to create this extension."
        raise SqlError("42501", f'permission denied to create extension "{name}"', hint=hint)
    if name in EXTENSION_TYPES and has_type(draft.catalog, schema.oid, name):
        raise SqlError("42710", f'type "{name}" already exists')
    oid = draft.context.new_number()
    draft.put(Extension(oid, database.oid, schema.oid, name, role.oid, found.version, found.comment))
    return "CREATE EXTENSION"


def _schema(draft: Draft, name: str) -> Schema:
    """Choose the schema. A trusted extension needs no CREATE privilege on it."""
    if name == PG_TEMP:
        raise unsupported("an extension in a temporary schema")
    name = name or next((each for each in draft.path if each not in (PG_TEMP, PG_CATALOG)), "")
    if not name:
        raise SqlError("3F000", "no schema has been selected to create in")
    return draft.schema(name)
