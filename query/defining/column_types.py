"""Plan ALTER COLUMN … TYPE: the new column definition and the conversion of existing values.

Source: PostgreSQL 15, `tablecmds.c` (ATPrepAlterColumnType, ATExecAlterColumnType).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from query.catalog.definitions import Column, ShardedTable, Table
from query.defining.columns import check_storable, column_named, kept_collation, type_named, with_column
from query.defining.constraints import check_comparable, check_ordered, no_nulls, verify
from query.defining.dependencies import describe, triggers_on, views_on
from query.defining.draft import Draft
from query.defining.expressions import bind, uses
from query.defining.indexes import is_unique, written_for
from query.defining.pinned_types import pinned
from query.defining.plan_types import Convert
from query.defining.queries import speaks_of_column
from query.defining.sequences import sequences_of, with_options
from query.defining.sharding import refuse_retyping
from query.defining.uses import ObjectAddress
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.action_tree import SetType
from query.parse.statement import parse_expression
from query.parse.table_tree import SequenceOption
from query.resolution.casts import Context as Occasion
from query.resolution.casts import find_cast
from query.resolution.types import format_type
from query.types import TEXT, UNKNOWN, VARCHAR


def set_types(draft: Draft, table: Table, actions: Sequence[SetType]) -> None:
    """All of one statement's, since the rows are written once."""
    changed = table
    assignments = []
    for action in actions:
        column = column_named(table, action.column)
        if sum(other.column == action.column for other in actions) > 1:
            raise SqlError("0A000", f'cannot alter type of column "{column.name}" twice')
        type_, typmod = type_named(action.type, draft)
        if not _keeps_values(draft, column, action):
            refuse_retyping(table, column.name)
        check_storable(column.name, type_)
        value = _value(draft, draft.before.table(table.oid), column, action, type_)
        _check_default(draft, table, column, type_)
        _check_unused(draft, table, column)
        canonical = column.canonical or not isinstance(table, ShardedTable)
        collation = kept_collation("".join(action.collation[-1:]), type_)
        changed = with_column(
            changed, replace(column, type=type_, typmod=typmod, canonical=canonical, collation=collation)
        )
        assignments.append(tree.Assignment((column.name,), value, 0))  # a CAST would cut texts that are too long
        for sequence in sequences_of(draft, table, column.number) if column.identity else ():
            draft.put(with_options(draft, sequence, [SequenceOption("as", action.type, 0)]))
    others = {was.name for was, now in zip(table.columns, changed.columns, strict=True) if was.type != now.type}
    pin = partial(pinned, draft, table, columns=others)
    changed = replace(changed, checks=tuple(replace(each, expression=pin(each.expression)) for each in table.checks))
    draft.put(changed)
    name = (draft.catalog.schema_of(table).name, table.name)
    if not isinstance(table, ShardedTable):  # its values stay as they are
        draft.steps.append(Convert(table.oid, tree.Update(name, "", tuple(assignments), (), None, (), 0)))
    names = {action.column for action in actions}
    draft.steps += (no_nulls(draft, changed, each) for each in changed.columns if each.not_null and each.name in names)
    _check_again(draft, changed, names)
    _index_again(draft, changed, names, pin)
    stay = all(_keeps_values(draft, column_named(table, action.column), action) for action in actions)
    _refer_again(draft, changed, {column_named(changed, name).number for name in names}, values_stay=stay)


def _keeps_values(draft: Draft, column: Column, action: SetType) -> bool:
    """Whether it is the type that the column has, or a longer text, and USING says nothing but the column."""
    type_, typmod = type_named(action.type, draft)
    is_longer = {type_, column.type} <= {TEXT, VARCHAR} and (typmod < 0 or 0 <= column.typmod <= typmod)
    if (type_, typmod) != (column.type, column.typmod) and not is_longer:
        return False
    using = action.using
    if isinstance(using, tree.Cast) and type_named(using.type, draft) == (type_, typmod):
        using = using.operand
    return using is None or (isinstance(using, tree.Name) and using.parts[-1] == column.name)


def _check_unused(draft: Draft, table: Table, column: Column) -> None:
    for other in table.columns:
        if other.hidden and uses(other.generated, column.name):
            raise unsupported("changing the type of a column used in a unique index expression")
        if other.generated and uses(other.generated, column.name):
            what = "cannot alter type of a column used by a generated column"
            detail = f'Column "{column.name}" is used by generated column "{other.name}".'
            raise SqlError("0A000", what, detail=detail)
    for trigger in triggers_on(draft, table, column.number):
        detail = f'{describe(draft, ObjectAddress(trigger.oid))} depends on column "{column.name}"'
        raise SqlError("0A000", "cannot alter type of a column used in a trigger definition", detail=detail)
    for view in views_on(draft, table.oid):
        if speaks_of_column(draft, view, table, column.number):
            detail = f'rule _RETURN on {describe(draft, ObjectAddress(view.oid))} depends on column "{column.name}"'
            raise SqlError("0A000", "cannot alter type of a column used by a view or rule", detail=detail)


def _value(draft: Draft, table: Table, column: Column, action: SetType, type_: int) -> tree.Expression:
    if action.using is None:
        if find_cast(column.type, type_, Occasion.ASSIGNMENT) is None and column.type != type_:
            what = f'column "{column.name}" cannot be cast automatically to type {format_type(type_)}'
            hint = f'You might need to specify "USING {column.name}::{format_type(type_)}".'
            raise SqlError("42804", what, hint=hint)
        return tree.Name((column.name,), 0)
    if column.generated:
        detail = f'Column "{column.name}" is a generated column.'
        raise SqlError("42611", "cannot specify USING when altering type of generated column", detail=detail)
    found = bind(draft, action.using, table, "transform expressions")
    if found.type not in (type_, UNKNOWN) and find_cast(found.type, type_, Occasion.ASSIGNMENT) is None:
        what = f'result of USING clause for column "{column.name}" cannot be cast automatically'
        hint = "You might need to add an explicit cast."
        raise SqlError("42804", f"{what} to type {format_type(type_)}", hint=hint)
    return action.using


def _check_default(draft: Draft, table: Table, column: Column, type_: int) -> None:
    if not (text := column.default or column.generated):
        return
    given = bind(draft, parse_expression(text), table, "DEFAULT expressions").type
    if given != type_ and find_cast(given, type_, Occasion.ASSIGNMENT) is None:
        what = f'{"default" if column.default else "generation expression"} for column "{column.name}"'
        raise SqlError("42804", f"{what} cannot be cast automatically to type {format_type(type_)}")


def _check_again(draft: Draft, table: Table, names: set[str]) -> None:
    """Checks of these columns have to have a meaning with the new types, and to hold for the new values."""
    for check in table.checks:
        if any(uses(check.expression, name) for name in names):
            bind(draft, parse_expression(check.expression), table, "check constraints")
            draft.steps += [] if check.oid in table.not_valid else verify(draft, table, check)


def _index_again(draft: Draft, table: Table, names: set[str], pin: Callable[[str], str]) -> None:
    """Likewise keys and indexes: values that were different may be equal now."""
    numbers = {column_named(table, name).number for name in names}
    indexed = {number for key in table.keys for number in key.columns}
    for key in table.keys:
        if not numbers.isdisjoint(key.columns):
            draft.steps += verify(draft, table, key)
    for index in draft.catalog.indexes(table.oid):
        own = {part.column for part in index.parts}
        texts = [text for text in (index.where, *(part.expression for part in index.parts)) if text]
        indexed |= own
        if own & numbers or any(uses(text, name) for text in texts for name in names):
            parts = tuple(replace(part, expression=pin(part.expression)) for part in index.parts)
            now = written_for(draft, table, replace(index, parts=parts, where=pin(index.where)))
            if now != index:
                draft.put(now)
            if now.unique:
                draft.steps.append(is_unique(draft, table, now))
    for number in indexed & numbers:
        check_ordered(table.columns[number - 1].type)


def _refer_again(draft: Draft, table: Table, numbers: set[int], *, values_stay: bool) -> None:
    """Likewise the foreign keys from and to these columns.

    If no value changes, only a deferred reference can be wrong. PostgreSQL 15 then forgets it, and commits the row.
    """
    forgotten = unsupported("ALTER COLUMN TYPE while a deferred foreign key on that column is violated")
    for other in (each for each in draft.catalog.everything(draft.context.database) if isinstance(each, Table)):
        for key in other.foreign_keys:
            own = (key.columns if other.oid == table.oid else ()) + (key.target_columns * (key.target == table.oid))
            if not numbers.isdisjoint(own):
                target = draft.catalog.table(key.target)
                for number, theirs in zip(key.columns, key.target_columns, strict=True):
                    check_comparable(key.name, other.columns[number - 1], target.columns[theirs - 1])
                for step in () if key.oid in other.not_valid else verify(draft, other, key):
                    draft.steps.append(replace(step, refusal=forgotten) if values_stay and key.deferrable else step)
