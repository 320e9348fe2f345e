"""Plan ALTER … RENAME, SET SCHEMA and OWNER TO.

Source: PostgreSQL 15, `tablecmds.c` (renameatt, RenameRelation, AlterTableNamespace, ATExecChangeOwner), `alter.c`.
"""

from __future__ import annotations

from dataclasses import replace

from query.attached.instances import MANAGED
from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import (
    Column,
    Database,
    DefaultPrivileges,
    Extension,
    Index,
    Instance,
    Object,
    Relation,
    Role,
    Schema,
    Sequence,
    Table,
    Trigger,
    View,
)
from query.catalog.privileges import handed_over, is_member, may, require
from query.defining.callers import rename_in_callers
from query.defining.columns import column_named, find_column, with_column
from query.defining.dependencies import tables, views_on
from query.defining.draft import Draft, kind_of
from query.defining.expressions import with_column_renamed
from query.defining.names import constraint_names, is_relation
from query.defining.queries import with_columns_renamed, with_relation_renamed
from query.defining.sequences import sequences_of
from query.errors import SqlError
from query.parse.table_tree import RoleName


def rename(draft: Draft, found: Object, name: str) -> None:
    """Give it another name."""
    _require_to_create(draft, found)
    if isinstance(found, Role | Schema) and name.startswith("pg_"):
        raise SqlError("42939", f'{kind_of(found)} name "{name}" is reserved')
    match found:
        case Role():
            if draft.catalog.role(name) is not None:
                raise SqlError("42710", f'role "{name}" already exists')
        case Instance():
            why = "on the PostgreSQL server" if found.role == MANAGED else "an attached instance"
            raise SqlError("42809", f'cannot rename database "{found.name}" because it is {why}')
        case Database():
            if draft.catalog.database(name) is not None:
                raise SqlError("42P04", f'database "{name}" already exists')
            if found.oid == draft.context.database:
                raise SqlError("0A000", "current database cannot be renamed")
        case Schema():
            if draft.catalog.schema(found.database, name) is not None:
                raise SqlError("42P06", f'schema "{name}" already exists')
            for relation in draft.catalog.relations(found.oid):
                _tell_views(draft, relation, (found.name, relation.name), (name, relation.name))
            rename_in_callers(draft, draft.catalog.functions(found.oid), name)
        case _:
            assert isinstance(found, Relation), "`members` renames the other kinds"
            if is_relation(draft.catalog, found.schema, name):
                raise SqlError("42P07", f'relation "{name}" already exists')
            schema = draft.catalog.schema_of(found).name
            _tell_views(draft, found, (schema, found.name), (schema, name))
    draft.put(replace(found, name=name))


def _require_to_create(draft: Draft, found: Object) -> None:
    """A schema or a database gets another name or owner only from who could make one: names decide what others find."""
    if isinstance(found, Schema):
        require(draft.catalog, draft.context.role, draft.database, "C")
    elif isinstance(found, Database) and not {"s", "d"} & set(draft.context.role.attributes):
        raise SqlError("42501", f"permission denied for database {found.name}")


def _tell_views(draft: Draft, found: Relation, old: tuple[str, str], new: tuple[str, str]) -> None:
    for view in views_on(draft, found.oid):
        draft.put(with_relation_renamed(view, old, new))


def rename_column(draft: Draft, found: Table | View, old: str, new: str) -> None:
    live = (each for each in found.columns if not isinstance(each, Column) or each.is_visible)
    names = [each.name for each in live]
    if old not in names:
        raise SqlError("42703", f'column "{old}" does not exist')
    if new in names:
        raise SqlError("42701", f'column "{new}" of relation "{found.name}" already exists')
    for view in views_on(draft, found.oid):
        draft.put(with_columns_renamed(view, found, draft.catalog.schema_of(found).name, {old: new}))
    if isinstance(found, View):
        columns = (replace(each, name=new) if each.name == old else each for each in found.columns)
        draft.put(replace(found, columns=tuple(columns)))
        return
    renamed = with_column(found, replace(column_named(found, old), name=new))
    generated = (_computed_with(each, old, new) for each in renamed.columns)
    checks = (replace(each, expression=with_column_renamed(each.expression, old, new)) for each in found.checks)
    draft.put(replace(renamed, columns=tuple(generated), checks=tuple(checks)))
    for trigger in draft.catalog.triggers(found.oid):
        if trigger.when:
            draft.put(replace(trigger, when=with_column_renamed(trigger.when, old, new)))
    for index in draft.catalog.indexes(found.oid):
        parts = (replace(each, expression=with_column_renamed(each.expression, old, new)) for each in index.parts)
        changed = replace(index, parts=tuple(parts), where=with_column_renamed(index.where, old, new))
        if changed != index:
            draft.put(changed)


def _computed_with(column: Column, old: str, new: str) -> Column:
    """A generated column when one that it may be computed from has another name."""
    if not column.generated:
        return column
    text = with_column_renamed(column.generated, old, new)
    return replace(column, generated=text, name=text if column.hidden else column.name)


def rename_constraint(draft: Draft, table: Table, old: str, new: str) -> None:
    if old not in constraint_names(table):
        raise SqlError("42704", f'constraint "{old}" for table "{table.name}" does not exist')
    if new in constraint_names(table):
        raise SqlError("42710", f'constraint "{new}" for relation "{table.name}" already exists')
    if any(key.name == old for key in table.keys) and is_relation(draft.catalog, table.schema, new):
        raise SqlError("42P07", f'relation "{new}" already exists')

    changed = replace(
        table,
        keys=tuple(replace(each, name=new) if each.name == old else each for each in table.keys),
        foreign_keys=tuple(replace(each, name=new) if each.name == old else each for each in table.foreign_keys),
        checks=tuple(replace(each, name=new) if each.name == old else each for each in table.checks),
    )
    draft.put(changed)


def set_schema(draft: Draft, found: Relation, name: str) -> None:
    """Move it, with what goes with it."""
    old = draft.catalog.schema_of(found)
    new = draft.schema(name)
    if PG_TEMP in (old.name, new.name):
        raise SqlError("0A000", "cannot move objects into or out of temporary schemas")
    require(draft.catalog, draft.context.role, new, "C")
    if isinstance(found, Sequence) and found.table:
        detail = f'Sequence "{found.name}" is linked to table "{draft.catalog.table(found.table).name}".'
        raise SqlError("0A000", "cannot move an owned sequence into another schema", detail=detail)
    if new.oid == old.oid:
        return
    moved: list[Relation] = [found]
    if isinstance(found, Table):
        moved += [*draft.catalog.indexes(found.oid), *sequences_of(draft, found)]
        for key in found.keys:
            _check_free(draft, new, key.name)
    for each in moved:
        _check_free(draft, new, each.name)
        _tell_views(draft, each, (old.name, each.name), (new.name, each.name))
        draft.put(replace(each, schema=new.oid))


def _check_free(draft: Draft, schema: Schema, name: str) -> None:
    if is_relation(draft.catalog, schema.oid, name):
        raise SqlError("42P07", f'relation "{name}" already exists in schema "{schema.name}"')


def set_owner(draft: Draft, found: Object, name: RoleName) -> None:
    new = draft.role(name)
    if isinstance(found, Role | Index | Trigger | Extension | DefaultPrivileges):
        raise SqlError("42809", f"cannot change owner of {kind_of(found)} {found.name}")
    if not is_member(draft.catalog, draft.context.role, new):
        raise SqlError("42501", f'must be member of role "{new.name}"')
    _require_to_create(draft, found)
    if not isinstance(found, Database | Schema):
        if isinstance(found, Sequence) and found.table:
            detail = f'Sequence "{found.name}" is linked to table "{draft.catalog.table(found.table).name}".'
            raise SqlError("0A000", "cannot change owner of an owned sequence", detail=detail)
        schema = draft.catalog.schema_of(found)
        if "s" not in draft.context.role.attributes and not may(draft.catalog, new, schema, "C"):
            raise SqlError("42501", f"permission denied for schema {schema.name}")
    if isinstance(found, Table):
        for sequence in sequences_of(draft, found):
            draft.put(handed_over(sequence, new.oid))
    draft.put(handed_over(found, new.oid))


def check_new_name(table: Table, name: str) -> None:
    """Raises if a column has it."""
    if find_column(table, name) is not None:
        raise SqlError("42701", f'column "{name}" of relation "{table.name}" already exists')


def referring(draft: Draft, table: Table) -> list[Table]:
    """The other tables whose foreign keys go to this one."""
    others = (other for other in tables(draft) if other.oid != table.oid)
    return [other for other in others if any(foreign.target == table.oid for foreign in other.foreign_keys)]
