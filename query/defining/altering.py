"""Plan ALTER TABLE, and ALTER of other named objects.

Source: PostgreSQL 15, `tablecmds.c` (ATExecCmd and what it calls).
"""

from __future__ import annotations

import re
from dataclasses import replace

from query.catalog.catalog import constraints_of
from query.catalog.definitions import Key, MaterializedView, Object, Relation, Table, View
from query.defining.column_types import set_types
from query.defining.columns import check_collation, column_named, default_of, find_column, type_named, with_column
from query.defining.constraints import add_constraint, no_nulls, verify
from query.defining.dependencies import ObjectAddress, drop
from query.defining.draft import Draft, kind_of
from query.defining.names import constraint_names
from query.defining.plan_types import Fill
from query.defining.renaming import check_new_name, rename, rename_column, rename_constraint, set_owner, set_schema
from query.defining.roles import role_to_rename
from query.defining.sequences import sequence_for, sequences_of, with_options
from query.defining.sharding import refuse_lost_key, refuse_nullable_key, set_sharding
from query.defining.tables import add_column, check_identity, fill_with_default
from query.defining.triggers import enable_trigger
from query.errors import SqlError, unsupported
from query.parse.action_tree import (
    Action,
    AddColumn,
    AddConstraint,
    AlterConstraint,
    DropColumn,
    DropConstraint,
    DropExpression,
    DropIdentity,
    EnableTrigger,
    Rename,
    RenameColumn,
    RenameConstraint,
    SetDefault,
    SetIdentity,
    SetNotNull,
    SetOwner,
    SetSchema,
    SetSharding,
    SetType,
    Tune,
    ValidateConstraint,
)
from query.parse.definition_tree import Alter
from query.parse.table_tree import KeyClause, RoleName
from query.parse.tree import Update


def alter(draft: Draft, statement: Alter) -> str:
    tag = f"ALTER {statement.kind.upper()}"
    can_be_key = statement.kind in ("index", "table") and draft.find(statement.name) is None
    if can_be_key and (known := draft.key_named(statement.name)) is not None:
        _alter_key(draft, *known, statement)
        return tag
    found = _found(draft, statement)
    if found is None:
        draft.notice(f'relation "{statement.name[-1]}" does not exist, skipping')
        return tag
    types = tuple(action for action in statement.actions if isinstance(action, SetType))
    for each in types:
        check_collation(each.collation, type_named(each.type, draft)[0])
    for action in sorted(statement.actions, key=_pass):
        now = draft.catalog.find(found.oid)
        assert now is not None, "ALTER drops no object"
        if not isinstance(action, SetType):
            _act(draft, now, action)
        elif action is types[0]:
            set_types(draft, _table(now), types)
    return tag


def _alter_key(draft: Draft, table: Table, key: Key, statement: Alter) -> None:
    """The index of a key: it has the key's name."""
    draft.owned(table)
    for action in statement.actions:
        if isinstance(action, Rename):
            rename_constraint(draft, table, key.name, action.name)
        elif not isinstance(action, Tune):
            raise SqlError("42809", f'"{key.name}" is not a table')


def _pass(action: Action) -> int:
    """What is dropped goes first, and constraints are added to columns that are there."""
    match action:
        case DropColumn() | DropConstraint() | DropExpression() | DropIdentity() | SetDefault(default=None):
            return 0
        case SetNotNull(not_null=False):
            return 0
        case SetType():
            return 1
        case AddColumn():
            return 2
        case SetNotNull() | AddConstraint(constraint=KeyClause()):
            return 3
        case ValidateConstraint() | AlterConstraint():
            return 5
        case SetSharding():
            return 6
    return 4


def _found(draft: Draft, statement: Alter) -> Object | None:
    """What is to be altered, if this role may; None: there is no such thing, and IF EXISTS was said."""
    name = statement.name
    match statement.kind:
        case "role":
            return role_to_rename(draft, RoleName(name[0]))
        case "database":
            found: Object | None = draft.catalog.database(name[0])
            if found is None:
                raise SqlError("3D000", f'database "{name[0]}" does not exist')
        case "schema":
            found = draft.schema(name[0])
        case kind:
            relation = draft.find(name)
            if relation is None and statement.if_exists:
                return None
            relation = draft.relation(name)
            if kind_of(relation) != kind and kind != "table":
                raise SqlError("42809", f'"{relation.name}" is not {"an" if kind == "index" else "a"} {kind}')
            return draft.owned(relation)
    draft.require_owner(found)
    return found


def _table(found: Object) -> Table:
    if not isinstance(found, Table) or isinstance(found, MaterializedView):
        raise SqlError("42809", f'"{found.name}" is not a table')
    return found


def _act(draft: Draft, found: Object, action: Action) -> None:
    match action:
        case Rename():
            rename(draft, found, action.name)
        case SetOwner():
            set_owner(draft, found, action.role)
        case SetSchema() if isinstance(found, Relation):
            set_schema(draft, found, action.name)
        case RenameColumn() if isinstance(found, Table | View):
            rename_column(draft, found, action.old, action.new)
        case SetDefault() if isinstance(found, View):
            raise unsupported("setting a default on a view column")
        case Tune(what="set storage parameters") if isinstance(found, View):
            raise unsupported("a view with check_option, security_barrier or security_invoker")
        case Tune():
            pass
        case _ if isinstance(found, MaterializedView):
            detail = "This operation is not supported for materialized views."
            raise SqlError(
                "42809", f'ALTER action {_called(action)} cannot be performed on relation "{found.name}"', detail=detail
            )
        case EnableTrigger():
            enable_trigger(draft, _table(found), action)
        case _:
            _act_on_table(draft, _table(found), action)


def _called(action: Action) -> str:
    """Name an action by the words of its class: ADD COLUMN for `AddColumn`."""
    return " ".join(re.findall("[A-Z][a-z]+", type(action).__name__)).upper()


def _act_on_table(draft: Draft, table: Table, action: Action) -> None:
    match action:
        case AddColumn():
            _add_column(draft, table, action)
        case DropColumn():
            _drop_column(draft, table, action)
        case SetDefault():
            _set_default(draft, table, action)
        case SetNotNull():
            _set_not_null(draft, table, action)
        case SetIdentity():
            _set_identity(draft, table, action)
        case DropIdentity():
            _drop_identity(draft, table, action)
        case DropExpression():
            column = column_named(table, action.column)
            if column.generated:
                draft.put(with_column(table, replace(column, generated="")))
            elif action.if_exists:
                text = f'column "{column.name}" of relation "{table.name}" is not a stored generated column, skipping'
                draft.notice(text)
            else:
                what = f'column "{column.name}" of relation "{table.name}" is not a stored generated column'
                raise SqlError("55000", what)
        case AddConstraint():
            add_constraint(draft, table, action.constraint, has_rows=_has_rows(draft, table))
        case SetSharding():
            set_sharding(draft, table, action.options, reset=action.reset)
        case RenameConstraint():
            rename_constraint(draft, table, action.old, action.new)
        case _:
            _act_on_constraint(draft, table, action)


def _has_rows(draft: Draft, table: Table) -> bool:
    """Whether there may be rows: a table that this very statement makes has none."""
    return draft.before.find(table.oid) is not None


# --- columns --------------------------------------------------------------------------------------------------


def _add_column(draft: Draft, table: Table, action: AddColumn) -> None:
    clause = action.column
    if find_column(table, clause.name) is not None:
        text = f'column "{clause.name}" of relation "{table.name}" already exists'
        if not action.if_not_exists:
            raise SqlError("42701", text)
        draft.notice(f"{text}, skipping", "42701")
        return
    check_new_name(table, clause.name)
    changed = add_column(draft, table, clause)
    draft.put(changed)
    column = changed.columns[-1]
    if column.default or column.identity or column.generated:
        _fill_together(draft, fill_with_default(draft, changed, column.name))
    elif column.not_null:
        draft.steps.append(no_nulls(draft, changed, column))
    for constraint in clause.constraints:
        changed = add_constraint(draft, changed, constraint, has_rows=True)


def _fill_together(draft: Draft, fill: Fill) -> None:
    """All new columns by one UPDATE: a row that has only some of them may break the rules of the others."""
    assert isinstance(fill.statement, Update), "the rows are there"
    for place, step in enumerate(draft.steps):
        if isinstance(step, Fill) and isinstance(first := step.statement, Update):
            both = first.assignments + fill.statement.assignments
            draft.steps[place] = Fill(fill.table, replace(first, assignments=both))
            return
    draft.steps.append(fill)


def _drop_column(draft: Draft, table: Table, action: DropColumn) -> None:
    column = find_column(table, action.name)
    if column is None:
        text = f'column "{action.name}" of relation "{table.name}" does not exist'
        if not action.if_exists:
            raise SqlError("42703", text)
        draft.notice(f"{text}, skipping")
        return
    drop(draft, [ObjectAddress(table.oid, column.number)], cascade=action.cascade)
    refuse_lost_key(draft, table)


def _set_default(draft: Draft, table: Table, action: SetDefault) -> None:
    column = column_named(table, action.column)
    whose = f'column "{column.name}" of relation "{table.name}"'
    if column.identity:
        hint = "" if action.default is not None else "Use ALTER TABLE ... ALTER COLUMN ... DROP IDENTITY instead."
        raise SqlError("42601", f"{whose} is an identity column", hint=hint)
    if column.generated:
        hint = "" if action.default is not None else "Use ALTER TABLE ... ALTER COLUMN ... DROP EXPRESSION instead."
        raise SqlError("42601", f"{whose} is a generated column", hint=hint)
    draft.put(with_column(table, replace(column, default=default_of(draft, column, action.default))))


def _set_not_null(draft: Draft, table: Table, action: SetNotNull) -> None:
    column = column_named(table, action.column)
    if action.not_null == column.not_null:
        return
    if not action.not_null:
        if column.identity:
            what = f'column "{column.name}" of relation "{table.name}" is an identity column'
            raise SqlError("42601", what)
        if any(key.primary and column.number in key.columns for key in table.keys):
            raise SqlError("42P16", f'column "{column.name}" is in a primary key')
        refuse_nullable_key(table, column)
    changed = with_column(table, replace(column, not_null=action.not_null))
    draft.put(changed)
    if action.not_null:
        draft.steps.append(no_nulls(draft, changed, column))


def _set_identity(draft: Draft, table: Table, action: SetIdentity) -> None:
    column = column_named(table, action.column)
    whose = f'column "{column.name}" of relation "{table.name}"'
    if action.is_new:
        if not column.not_null:
            raise SqlError("55000", f"{whose} must be declared NOT NULL before identity can be added")
        if column.identity:
            raise SqlError("55000", f"{whose} is already an identity column")
        if column.default:
            raise SqlError("55000", f"{whose} already has a default value")
        check_identity(column.type)
        draft.put(sequence_for(draft, table, column, column.type, action.options))
    elif not column.identity:
        raise SqlError("55000", f"{whose} is not an identity column")
    else:
        sequence = sequences_of(draft, table, column.number)[0]
        draft.put(with_options(draft, sequence, action.options))
    kind = column.identity if action.always is None else "a" if action.always else "d"
    draft.put(with_column(table, replace(column, identity=kind)))


def _drop_identity(draft: Draft, table: Table, action: DropIdentity) -> None:
    column = column_named(table, action.column)
    if not column.identity:
        text = f'column "{column.name}" of relation "{table.name}" is not an identity column'
        if not action.if_exists:
            raise SqlError("55000", text)
        draft.notice(f"{text}, skipping")
        return
    for sequence in sequences_of(draft, table, column.number):
        draft.remove(sequence.oid)
    draft.put(with_column(table, replace(column, identity="")))


# --- constraints ----------------------------------------------------------------------------------------------


def _act_on_constraint(draft: Draft, table: Table, action: Action) -> None:
    assert isinstance(action, DropConstraint | AlterConstraint | ValidateConstraint), f"{action} is known"
    if action.name not in constraint_names(table):
        text = f'constraint "{action.name}" of relation "{table.name}" does not exist'
        if not isinstance(action, DropConstraint) or not action.if_exists:
            raise SqlError("42704", text)
        draft.notice(f"{text}, skipping")
        return
    found = next(each for each in constraints_of(table) if each.name == action.name)
    match action:
        case DropConstraint():
            drop(draft, [ObjectAddress(table.oid, constraint=found.oid)], cascade=action.cascade)
        case AlterConstraint():
            if all(each.oid != found.oid for each in table.foreign_keys):
                what = f'constraint "{found.name}" of relation "{table.name}" is not a foreign key constraint'
                raise SqlError("42809", what)
            changed = (
                replace(each, deferrable=action.deferrable, deferred=action.deferred) if each.oid == found.oid else each
                for each in table.foreign_keys
            )
            draft.put(replace(table, foreign_keys=tuple(changed)))
        case ValidateConstraint():
            if isinstance(found, Key):
                what = f'constraint "{found.name}" of relation "{table.name}" is not a foreign key or check constraint'
                raise SqlError("42809", what)
            if found.oid in table.not_valid:
                draft.put(replace(table, not_valid=tuple(oid for oid in table.not_valid if oid != found.oid)))
            draft.steps += verify(draft, table, found)
