"""DROP of relations, schemas and databases.

Source: PostgreSQL 15, `dropcmds.c`, `tablecmds.c` (RemoveRelations), `dbcommands.c` (dropdb).
"""

from __future__ import annotations

from query.attached.instances import MANAGED
from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import Instance, Relation, Sequence
from query.defining.dependencies import ObjectAddress, drop
from query.defining.draft import Draft, kind_of
from query.defining.roles import drop_roles
from query.errors import SqlError
from query.parse.definition_tree import Drop
from query.parse.table_tree import Names

MISSING = {"index": "42704"}
"""Of other relations it is 42P01."""


def drop_objects(draft: Draft, statement: Drop) -> str:
    tag = f"DROP {statement.kind.upper()}"
    match statement.kind:
        case "role":
            drop_roles(draft, statement)
        case "database":
            _drop_database(draft, statement)
        case "schema":
            wanted = [thing for name in statement.names if (thing := _schema(draft, name[0], statement)) is not None]
            drop(draft, wanted, cascade=statement.cascade)
        case _:
            wanted = [thing for name in statement.names if (thing := _relation(draft, name, statement)) is not None]
            drop(draft, list(dict.fromkeys(wanted)), cascade=statement.cascade)
    return tag


def _schema(draft: Draft, name: str, statement: Drop) -> ObjectAddress | None:
    found = draft.catalog.schema(draft.context.database, name)
    if found is None:
        if not statement.if_exists:
            raise SqlError("3F000", f'schema "{name}" does not exist')
        draft.notice(f'schema "{name}" does not exist, skipping')
        return None
    draft.require_owner(found)
    if name == "pg_catalog":
        raise SqlError("2BP01", f"cannot drop schema {name} because it is required by the database system")
    return ObjectAddress(found.oid)


def _relation(draft: Draft, name: Names, statement: Drop) -> ObjectAddress | None:
    kind = statement.kind
    found = draft.find(name)
    if found is None:
        if kind == "index":
            _refuse_key(draft, name)
        elif draft.key_named(name) is not None:
            hint = "Use DROP INDEX to remove an index."
            raise SqlError("42809", f'"{name[-1]}" is not {_with_article(kind)}', hint=hint)
        has_schema = len(name) == 1 or draft.catalog.schema(draft.context.database, name[-2]) is not None
        what = f'{kind} "{name[-1]}"' if has_schema else f'schema "{name[-2]}"'
        sqlstate = MISSING.get(kind, "42P01") if has_schema else "3F000"
        if not statement.if_exists:
            raise SqlError(sqlstate, f"{what} does not exist")
        draft.notice(f"{what} does not exist, skipping")
        return None
    if kind_of(found) != kind:
        hint = f"Use DROP {kind_of(found).upper()} to remove {_with_article(kind_of(found))}."
        raise SqlError("42809", f'"{found.name}" is not {_with_article(kind)}', hint=hint)
    draft.owned(found)
    _refuse_identity(draft, found)
    return ObjectAddress(found.oid)


def _with_article(kind: str) -> str:
    return f"an {kind}" if kind == "index" else f"a {kind}"


def _refuse_key(draft: Draft, name: Names) -> None:
    """The index of a key goes with the key."""
    found = draft.key_named(name)
    if found is not None:
        table, key = found
        constraint = f"constraint {key.name} on table {draft.shown(table)}"
        what = f"cannot drop index {key.name} because {constraint} requires it"
        raise SqlError("2BP01", what, hint=f"You can drop {constraint} instead.")


def _refuse_identity(draft: Draft, found: Relation) -> None:
    if not isinstance(found, Sequence) or not found.table:
        return
    table = draft.catalog.table(found.table)
    column = table.columns[found.column - 1]
    if column.identity:
        whose = f"column {column.name} of table {draft.shown(table)}"
        what = f"cannot drop sequence {draft.shown(found)} because {whose} requires it"
        raise SqlError("2BP01", what, hint=f"You can drop {whose} instead.")


def _drop_database(draft: Draft, statement: Drop) -> None:
    name = statement.names[0][0]
    found = draft.catalog.database(name)
    if found is None:
        if not statement.if_exists:
            raise SqlError("3D000", f'database "{name}" does not exist')
        draft.notice(f'database "{name}" does not exist, skipping')
        return
    draft.require_owner(found)
    if isinstance(found, Instance) and found.role == MANAGED:
        hint = f"Run `freecloud db postgres drop {name}`."
        raise SqlError("42809", f'cannot drop database "{name}" because it is on the PostgreSQL server', hint=hint)
    if isinstance(found, Instance):
        hint = f"Run `freecloud db detach {name}`."
        raise SqlError("42809", f'cannot drop database "{name}" because it is an attached instance', hint=hint)
    if found.oid == draft.context.database:
        raise SqlError("55006", "cannot drop the currently open database")
    for defaults in draft.catalog.default_privileges(found.oid):
        draft.remove(defaults.oid)
    for member in draft.catalog.members(found.oid):
        draft.remove(member.oid)
    for schema in draft.catalog.schemas(found.oid):
        if schema.name != PG_TEMP:
            for relation in draft.catalog.relations(schema.oid):
                draft.remove(relation.oid)
            draft.remove(schema.oid)
    draft.remove(found.oid)
