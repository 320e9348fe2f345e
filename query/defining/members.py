"""ALTER, DROP and COMMENT for enums, functions, triggers and extensions, and the rules that they all follow.

Source: PostgreSQL 15, `dropcmds.c` (RemoveObjects, does_not_exist_skipping), `alter.c`, `typecmds.c`.
"""

from __future__ import annotations

from dataclasses import replace

from query.catalog.catalog import PG_CATALOG, PG_TEMP, Member
from query.catalog.definitions import EnumType, Extension, Function, Schema, Table, Trigger
from query.catalog.privileges import require
from query.defining.callers import rename_in_callers
from query.defining.dependencies import ObjectAddress, describe, drop
from query.defining.draft import Draft, kind_of
from query.defining.enums import add_value, create_enum, rename_value
from query.defining.extensions import create_extension
from query.defining.functions import create_function, with_options
from query.defining.names import has_type
from query.defining.renaming import set_owner
from query.defining.signatures import find_function, require_type, type_list
from query.defining.triggers import create_trigger, find_trigger
from query.defining.unsupported_objects import missing_object, skipped_function
from query.defining.uses import definer_of
from query.errors import SqlError, unsupported
from query.extensions import known
from query.parse import routine_tree as tree
from query.parse.action_tree import Rename, SetOwner, SetSchema
from query.parse.routine_tree import MemberName

MISSING = ("3F000", "42704", "42883", "42P01")
"""The errors that IF EXISTS turns into a notice."""


def define_member(draft: Draft, statement: tree.MemberDefinition) -> str:
    """Plan a statement, and return its tag."""
    match statement:
        case tree.CreateEnum():
            return create_enum(draft, statement)
        case tree.CreateFunction():
            return create_function(draft, statement)
        case tree.CreateTrigger():
            return create_trigger(draft, statement)
        case tree.CreateExtension():
            return create_extension(draft, statement)
        case tree.DropMembers():
            wanted = [thing for target in statement.targets if (thing := _to_drop(draft, statement, target))]
            drop(draft, list(dict.fromkeys(wanted)), cascade=statement.cascade)
            return f"DROP {statement.kind.upper()}"
        case tree.AlterMember():
            _alter(draft, _owned(draft, statement.kind, statement.target), statement.action)
            return f"ALTER {statement.kind.upper()}"
        case tree.CommentOnMember():
            if (statement.kind, statement.target.name) != ("extension", (known.ALWAYS,)):  # older dumps set this one
                draft.put(replace(_owned(draft, statement.kind, statement.target), comment=statement.text or ""))
            return "COMMENT"


def _owned(draft: Draft, kind: str, target: MemberName) -> Member:
    """Find an object that the role owns."""
    name = target.name[-1]
    found: Member | None
    match kind:
        case "type":
            found = _enum(draft, target)
        case "function" | "routine":
            found = find_function(draft, target, kind)
        case "trigger":
            table = draft.relation(target.on)
            found = find_trigger(draft, table, name) if isinstance(table, Table) else None
            if found is None:
                raise SqlError("42704", f'trigger "{name}" for table "{table.name}" does not exist')
            draft.require_owner(table)
        case _:
            found = draft.catalog.extension(draft.context.database, name)
            if found is None and name != known.ALWAYS:
                raise SqlError("42704", f'extension "{name}" does not exist')
    if found is None:
        raise unsupported(f"changing the built-in {kind} {name}")
    return draft.owned(found)


def _enum(draft: Draft, target: MemberName) -> EnumType | None:
    assert target.arguments is not None, "the parser gives a type as the only argument"
    type_ = require_type(draft, target.arguments[0])
    found = draft.catalog.find(definer_of(draft.catalog, draft.context.database, type_))
    if isinstance(found, EnumType) and found.oid == type_:
        return found
    if found is None:
        return None
    whose = describe(draft, ObjectAddress(found.oid))
    what = f"cannot change or drop type {draft.shown_type(type_)} because {whose} requires it"
    raise SqlError("2BP01", what, hint=f"You can change or drop {whose} instead.")


def _to_drop(draft: Draft, statement: tree.DropMembers, target: MemberName) -> ObjectAddress | None:
    try:
        if statement.kind not in tree.MEMBER_KINDS:
            raise missing_object(draft, statement, target)
        return ObjectAddress(_owned(draft, statement.kind, target).oid)
    except SqlError as error:
        if error.sqlstate not in MISSING or not statement.if_exists:
            raise
        text = error.what
        if error.sqlstate == "42883" and statement.kind in tree.MEMBER_KINDS:
            text = skipped_function(statement.kind, target)
        elif error.sqlstate == "42704" and statement.kind == "trigger":
            text = f'trigger "{target.name[0]}" for relation "{".".join(target.on)}" does not exist'
        draft.notice(f"{text}, skipping")
        return None


def _alter(draft: Draft, found: Member, action: tree.MemberAction) -> None:
    match action, found:
        case Rename(name), Trigger():
            table = draft.catalog.table(found.table)
            if find_trigger(draft, table, name) not in (None, found):
                raise SqlError("42710", f'trigger "{name}" for relation "{table.name}" already exists')
            draft.put(replace(found, name=name))
        case Rename(name), EnumType() | Function():
            _move(draft, found, draft.catalog.schema_of(found), name)
        case SetSchema(name), EnumType() | Function() | Extension():
            schema = draft.schema(name)
            if PG_TEMP in (name, draft.catalog.schema_of(found).name):
                raise SqlError("0A000", "cannot move objects into or out of temporary schemas")
            if schema.oid != found.schema:
                _move(draft, found, schema, found.name)
        case SetOwner(role), _:
            set_owner(draft, found, role)
        case tree.AddValue(), EnumType():
            add_value(draft, found, action)
        case tree.RenameValue(), EnumType():
            rename_value(draft, found, action)
        case tree.SetOptions(options), Function():
            draft.put(with_options(draft, found, options))
        case tree.UpdateExtension(version), Extension():
            known.require(found.name, version)
            draft.notice(f'version "{found.version}" of extension "{found.name}" is already installed')
        case _:
            raise AssertionError(f"the parser allows no {action} on a {kind_of(found)}")


def _move(draft: Draft, found: EnumType | Function | Extension, schema: Schema, name: str) -> None:
    """Give an object another name or another schema."""
    require(draft.catalog, draft.context.role, schema, "C")
    where = f' in schema "{schema.name}"'
    if isinstance(found, Extension):
        if found.name == "citext" and schema.oid != found.schema and has_type(draft.catalog, schema.oid, found.name):
            raise SqlError("42710", f'type "citext" already exists{where}')
    elif schema.name == PG_CATALOG:
        raise unsupported(f"moving a {kind_of(found)} into {PG_CATALOG}")
    elif isinstance(found, EnumType):
        if has_type(draft.catalog, schema.oid, name):
            raise SqlError("42710", f'type "{name}" already exists{where * (schema.oid != found.schema)}')
    elif draft.catalog.overload(schema.oid, name, found.signature) is not None:
        raise SqlError("42723", f"function {name}({type_list(draft, found.signature)}) already exists{where}")
    else:
        rename_in_callers(draft, [found], schema.name, name)
    draft.put(replace(found, schema=schema.oid, name=name))
