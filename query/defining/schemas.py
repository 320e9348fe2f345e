"""CREATE SCHEMA and CREATE DATABASE.

Source: PostgreSQL 15, `schemacmds.c`, `dbcommands.c` (createdb).
"""

from __future__ import annotations

from query.catalog.catalog import PG_CATALOG
from query.catalog.definitions import PUBLIC, Database, EnumType, Grant, Schema
from query.catalog.privileges import is_member, may
from query.context.function_context import ObjectNames
from query.defining.draft import Draft
from query.defining.expressions import binder
from query.errors import SqlError, unsupported
from query.parse.definition_tree import CreateDatabase, CreateSchema
from query.types import REGCLASS

SAME_AS_HERE = {
    "encoding": {"utf8", "utf-8", "unicode", "6"},
    "lc_collate": {"c", "posix", "c.utf-8", "c.utf8"},
    "lc_ctype": {"c", "posix", "c.utf-8", "c.utf8"},
    "locale": {"c", "posix", "c.utf-8", "c.utf8"},
    "template": {"template0", "template1"},
    "connection limit": {"-1"},
    "allow_connections": {"true", "on", "1"},
    "is_template": {"false", "off", "0"},
}
"""What can be asked of a new database, and is so in any case."""

WITHOUT_MEANING = frozenset({"tablespace", "strategy", "oid"})


class DraftedNames:
    """Resolves `regclass` names inside CREATE SCHEMA, including the relations that the same statement creates."""

    def __init__(self, draft: Draft, known: ObjectNames) -> None:
        self._draft = draft
        self._known = known

    def number_of(self, type_: int, name: str) -> int:
        if type_ == REGCLASS:
            return binder(self._draft).context.relation_number(name)
        return self._known.number_of(type_, name)

    def name_of(self, type_: int, number: int) -> str:
        return self._known.name_of(type_, number)

    def enum(self, type_: int, *, newest: bool = False) -> EnumType | None:
        return self._known.enum(type_, newest=newest)

    def is_new_label(self, type_: int, key: bytes) -> bool:
        return self._known.is_new_label(type_, key)


def create_schema(draft: Draft, statement: CreateSchema) -> str:
    owner = draft.context.role if statement.owner is None else draft.role(statement.owner)
    name = statement.name or owner.name
    database = draft.catalog.find(draft.context.database)
    assert isinstance(database, Database), "a session has a database"
    if not may(draft.catalog, draft.context.role, database, "C"):
        raise SqlError("42501", f"permission denied for database {database.name}")
    if not is_member(draft.catalog, draft.context.role, owner):
        raise SqlError("42501", f'must be member of role "{owner.name}"')
    if name.startswith("pg_"):
        detail = 'The prefix "pg_" is reserved for system schemas.'
        raise SqlError("42939", f'unacceptable schema name "{name}"', detail=detail)
    if draft.catalog.schema(database.oid, name) is not None:
        if not statement.if_not_exists:
            raise SqlError("42P06", f'schema "{name}" already exists')
        draft.notice(f'schema "{name}" already exists, skipping', "42P06")
        return "CREATE SCHEMA"
    grants = draft.first_grants("schema", owner=owner.oid)
    draft.put(Schema(draft.context.new_number(), database.oid, name, owner.oid, grants))
    return "CREATE SCHEMA"


def create_database(draft: Draft, statement: CreateDatabase) -> str:
    """An empty one: with the schemas that each begins with."""
    options = dict(statement.options)
    owner = draft.context.role
    if name := options.pop("owner", ""):
        found = draft.catalog.role(name)
        if found is None:
            raise SqlError("42704", f'role "{name}" does not exist')
        owner = found
    for option, value in options.items():
        if option in SAME_AS_HERE:
            if value and value.lower() not in SAME_AS_HERE[option]:
                raise unsupported(f"CREATE DATABASE with {option} {value}", position=statement.at + 1)
        elif option not in WITHOUT_MEANING:
            raise SqlError("42601", f'option "{option}" not recognized', position=statement.at + 1)
    if not {"s", "d"} & set(draft.context.role.attributes):
        raise SqlError("42501", "permission denied to create database")
    if not is_member(draft.catalog, draft.context.role, owner):
        raise SqlError("42501", f'must be member of role "{owner.name}"')
    if draft.catalog.database(statement.name) is not None:
        raise SqlError("42P04", f'database "{statement.name}" already exists')
    database = Database(draft.context.new_number(), statement.name, owner.oid)
    draft.put(database)
    system = draft.schema(PG_CATALOG).owner
    for name, whose in ((PG_CATALOG, system), ("public", owner.oid)):
        grants = (Grant(PUBLIC, "U", "", whose),)
        draft.put(Schema(draft.context.new_number(), database.oid, name, whose, grants))
    return "CREATE DATABASE"
