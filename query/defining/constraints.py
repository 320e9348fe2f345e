"""Add PRIMARY KEY, UNIQUE, CHECK and FOREIGN KEY constraints, with queries that validate existing rows.

Source: PostgreSQL 15, `parse_utilcmd.c` (transformIndexConstraint), `tablecmds.c` (ATAddForeignKeyConstraint).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import fields, replace

from query.bind.coercions import located
from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import (
    Check,
    Column,
    ForeignKey,
    Index,
    Key,
    MaterializedView,
    ReferencedIndex,
    ShardedTable,
    Table,
)
from query.catalog.padded_references import may_be_padded, padding_refusal
from query.catalog.privileges import require
from query.catalog.referenced import can_be_referenced
from query.defining.columns import find_column, with_column
from query.defining.draft import Draft
from query.defining.expressions import bind, columns_in, stored, uses
from query.defining.index_keys import take_over_index
from query.defining.names import Constraint, constraint_names, first_free, is_constraint, is_relation, joined
from query.defining.plan_types import Verify
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.statement import parse
from query.parse.table_tree import CheckClause, ConstraintClause, KeyClause, Names, ReferenceClause
from query.parse.written import qualified, quoted
from query.resolution.operators import find_operator
from query.resolution.types import format_type
from query.store.numerics import scale_of
from query.types import BOOL, BPCHAR, INT2, INT4, INT8, NUMERIC, TEXT, VARCHAR

STORED_ALIKE = (frozenset({INT2, INT4, INT8}), frozenset({TEXT, VARCHAR, BPCHAR}))
"""Types whose equal values are stored in equal forms: a foreign key may go from one to another."""


def add_constraint(draft: Draft, table: Table, clause: ConstraintClause, *, has_rows: bool) -> Table:
    """The table with the constraint; it is in the draft.

    Args:
        has_rows: The rows that are there have to be looked at.
    """
    if isinstance(clause, KeyClause) and clause.index:
        clause = take_over_index(draft, table, clause)
    if clause.name in constraint_names(table) and not is_relation(draft.catalog, table.schema, clause.name):
        what = f'constraint "{clause.name}" for relation "{table.name}" already exists'
        raise SqlError("42710", what)
    made: Constraint
    match clause:
        case KeyClause():
            changed, made = _with_key(draft, table, clause)
        case CheckClause():
            changed, made = _with_check(draft, table, clause)
        case ReferenceClause():
            changed, made = _with_reference(draft, table, clause)
    if has_rows and getattr(clause, "not_valid", False):
        changed = replace(changed, not_valid=(*changed.not_valid, made.oid))
    draft.put(changed)
    if has_rows and isinstance(made, ForeignKey) and isinstance(table, ShardedTable):
        draft.renew(made.target)  # only its writers can find referencing rows outside the buffer
    if has_rows and made.oid not in changed.not_valid:
        for before, column in zip(table.columns, changed.columns, strict=True):
            if column.not_null and not before.not_null:
                draft.steps.append(no_nulls(draft, changed, column))
        draft.steps += verify(draft, changed, made)
    elif has_rows and isinstance(made, ForeignKey):
        draft.steps += _unpadded(draft, changed, made)
    return changed


# --- keys -----------------------------------------------------------------------------------------------------


def _with_key(draft: Draft, table: Table, clause: KeyClause) -> tuple[Table, Key]:
    what = "primary key" if clause.primary else "unique"
    columns = [_in_key(table, name, clause.at) for name in clause.columns]
    twice = next((name for name in clause.columns if clause.columns.count(name) > 1), "")
    if twice:
        raise SqlError("42701", f'column "{twice}" appears twice in {what} constraint', position=clause.at + 1)
    if clause.primary and any(key.primary for key in table.keys):
        what = f'multiple primary keys for table "{table.name}" are not allowed'
        raise SqlError("42P16", what, position=clause.at + 1)
    for column in columns:
        check_ordered(column.type)
    name = _name_of_index(draft, table, clause)
    if clause.primary:
        for column in columns:
            if not column.not_null:
                table = with_column(table, replace(column, not_null=True))
    numbers = tuple(column.number for column in columns)
    key = Key(draft.context.new_number(), name, numbers, clause.primary, clause.deferrable, clause.deferred)
    return replace(table, keys=(*table.keys, key)), key


def _in_key(table: Table, name: str, at: int) -> Column:
    found = find_column(table, name)
    if found is None:
        raise SqlError("42703", f'column "{name}" named in key does not exist', position=at + 1)
    return found


def _name_of_index(draft: Draft, table: Table, clause: KeyClause) -> str:
    def is_taken(name: str) -> bool:
        return is_relation(draft.catalog, table.schema, name) or is_constraint(draft.catalog, table.schema, name)

    if clause.name:
        if is_relation(draft.catalog, table.schema, clause.name):
            raise SqlError("42P07", f'relation "{clause.name}" already exists')
        return clause.name
    if clause.primary:
        return first_free(table.name, "", "pkey", is_taken)
    return first_free(table.name, joined(clause.columns), "key", is_taken)


def check_ordered(type_: int) -> None:
    """Raises unless an index can have values of this type."""
    try:
        find_operator("<", type_, type_)
    except SqlError as error:
        what = f'data type {format_type(type_)} has no default operator class for access method "btree"'
        hint = "You must specify an operator class for the index or define a default operator class for the data type."
        raise SqlError("42704", what, hint=hint) from error


# --- checks ---------------------------------------------------------------------------------------------------


def _with_check(draft: Draft, table: Table, clause: CheckClause) -> tuple[Table, Check]:
    with located(clause.at):
        found = bind(draft, clause.expression, table, "check constraints")
        if found.type != BOOL and not (isinstance(clause.expression, tree.Literal)):
            raise SqlError("42804", f"argument of CHECK must be type boolean, not type {format_type(found.type)}")
    columns = columns_in(table, clause.expression)
    text = stored(draft, clause.expression, table)
    if uses(text, "ctid"):
        raise SqlError("42P10", 'system column "ctid" reference in check constraint is invalid')
    name = clause.name
    if not name:
        named = table.columns[columns[0] - 1].name if len(columns) == 1 else ""
        name = first_free(table.name, named, "check", lambda each: is_constraint(draft.catalog, table.schema, each))
    check = Check(draft.context.new_number(), name, text, columns)
    return replace(table, checks=(*table.checks, check)), check


# --- foreign keys ---------------------------------------------------------------------------------------------


def _with_reference(draft: Draft, table: Table, clause: ReferenceClause) -> tuple[Table, ForeignKey]:
    own = [_referring(table, name) for name in clause.columns]
    target = _target(draft, table, clause)
    names = clause.target_columns
    if names:
        wanted = tuple(_referred(target, name).number for name in names)
    else:
        primary = next((key for key in target.keys if key.primary), None)
        if primary is None:
            raise SqlError("42704", f'there is no primary key for referenced table "{target.name}"')
        wanted = primary.columns
    _require_key(draft, target, wanted)
    if len(wanted) != len(own):
        raise SqlError("42830", "number of referencing and referenced columns for foreign key disagree")
    name = clause.name or first_free(
        table.name,
        joined(clause.columns),
        "fkey",
        lambda each: is_constraint(draft.catalog, table.schema, each),
    )
    _check_actions(own, clause)
    theirs = [target.columns[number - 1] for number in wanted]
    for column, other in zip(own, theirs, strict=True):
        check_comparable(name, column, other)
    made = ForeignKey(
        draft.context.new_number(),
        name,
        tuple(column.number for column in own),
        target.oid,
        wanted,
        clause.on_update,
        clause.on_delete,
        clause.match,
        clause.deferrable,
        clause.deferred,
    )
    return replace(table, foreign_keys=(*table.foreign_keys, made)), made


def _require_key(draft: Draft, target: Table, wanted: tuple[int, ...]) -> None:
    fitting = [key for key in target.keys if sorted(key.columns) == sorted(wanted)]
    if not all(key.deferrable for key in fitting):
        return
    if indexes := [index for index in draft.catalog.indexes(target.oid) if can_be_referenced(index, wanted)]:
        oldest = min(indexes, key=lambda index: index.oid)
        if not isinstance(oldest, ReferencedIndex):
            draft.put(ReferencedIndex(*(getattr(oldest, field.name) for field in fields(Index))))
        return
    if fitting:
        raise SqlError("55000", f'cannot use a deferrable unique constraint for referenced table "{target.name}"')
    raise SqlError("42830", f'there is no unique constraint matching given keys for referenced table "{target.name}"')


def _check_actions(own: Sequence[Column], clause: ReferenceClause) -> None:
    for event, sets in (("UPDATE", clause.on_update in "cnd"), ("DELETE", clause.on_delete in "nd")):
        if sets and any(column.generated for column in own):
            raise SqlError("42601", f"invalid ON {event} action for foreign key constraint containing generated column")


def _referring(table: Table, name: str) -> Column:
    found = find_column(table, name)
    if found is None:
        raise SqlError("42703", f'column "{name}" referenced in foreign key constraint does not exist')
    return found


_referred = _referring


def _target(draft: Draft, table: Table, clause: ReferenceClause) -> Table:
    found = draft.relation(clause.table)
    if not isinstance(found, Table) or isinstance(found, MaterializedView):
        raise SqlError("42809", f'referenced relation "{found.name}" is not a table')
    if found.oid == table.oid:
        return table
    is_temporary = draft.temporary
    if is_temporary != (draft.catalog.schema_of(found).name == PG_TEMP):
        kind = "temporary" if is_temporary else "permanent"
        what = f"constraints on {kind} tables may reference only {kind} tables"
        raise SqlError("42P16", what)
    require(draft.catalog, draft.context.role, found, "x")
    return found


def check_comparable(name: str, column: Column, other: Column) -> None:
    """Raise unless equal values of a foreign key's column and of its target are stored alike."""
    if column.type == other.type == NUMERIC and scale_of(column.typmod) != scale_of(other.typmod):
        raise unsupported("a foreign key between numeric columns of different scales")
    if column.type == other.type or any({column.type, other.type} <= alike for alike in STORED_ALIKE):
        return
    types = f"{format_type(column.type)} and {format_type(other.type)}"
    try:
        find_operator("=", column.type, other.type)
    except SqlError as error:
        detail = f'Key columns "{column.name}" and "{other.name}" are of incompatible types: {types}.'
        raise SqlError("42804", f'foreign key constraint "{name}" cannot be implemented', detail=detail) from error
    raise unsupported(f"a foreign key between columns of types {types}")


# --- whether rows obey ----------------------------------------------------------------------------------------


def table_text(draft: Draft, table: Table) -> str:
    """The table's full name, for a statement."""
    return qualified((draft.catalog.schema_of(table).name, table.name))


def query_of(text: str) -> tree.Query:
    """A query that is written here."""
    found = parse(text)
    assert isinstance(found, tree.Query), text
    return found


def no_nulls(draft: Draft, table: Table, column: Column) -> Verify:
    """Whether a column has a value in each row."""
    text = f"SELECT 1 FROM {table_text(draft, table)} WHERE {quoted(column.name)} IS NULL LIMIT 1"
    what = f'column "{column.name}" of relation "{table.name}" contains null values'
    return Verify(query_of(text), SqlError("23502", what, fields={"c": column.name, "t": table.name}))


def _obeys(draft: Draft, table: Table, check: Check) -> Verify:
    text = f"SELECT 1 FROM {table_text(draft, table)} WHERE NOT {check.expression} LIMIT 1"
    what = f'check constraint "{check.name}" of relation "{table.name}" is violated by some row'
    return Verify(query_of(text), SqlError("23514", what, fields={"n": check.name, "t": table.name}))


def verify(draft: Draft, table: Table, constraint: Constraint) -> list[Verify]:
    """Looks at the rows that were there when a constraint was added NOT VALID."""
    match constraint:
        case Check():
            return [_obeys(draft, table, constraint)]
        case ForeignKey():
            target = draft.catalog.table(constraint.target)
            return [*_unpadded(draft, table, constraint), _has_targets(draft, table, target, constraint)]
        case Key():
            keys = [quoted(table.columns[number - 1].name) for number in constraint.columns]
            return [no_duplicates(draft, table, constraint.name, keys)]


def _as_texts(columns: Iterable[str]) -> str:
    return ", ".join(f"({column})::text" for column in columns)


def no_duplicates(draft: Draft, table: Table, name: str, keys: Sequence[str], where: str = "") -> Verify:
    """Looks at the rows that a unique index is made for.

    Args:
        name: Of the index.
        keys: Names of columns and expressions, as statements have them.
        where: Of which rows it speaks.
    """
    known = " AND ".join(f"{key} IS NOT NULL" for key in keys)
    text = (
        f"SELECT {_as_texts(keys)} FROM {table_text(draft, table)} WHERE {f'{where} AND ' if where else ''}{known} "
        f"GROUP BY {', '.join(keys)} HAVING count(*) > 1 LIMIT 1"
    )
    refusal = SqlError("23505", f'could not create unique index "{name}"', fields={"n": name, "t": table.name})
    return Verify(query_of(text), refusal, ", ".join(keys), "is duplicated.")


def _unpadded(draft: Draft, table: Table, foreign: ForeignKey) -> Iterator[Verify]:
    """Refuse rows whose text refers to a char(n) and ends in a space; see `refuse_padded`."""
    for column in may_be_padded(table, foreign, draft.catalog.table(foreign.target)):
        text = f"SELECT 1 FROM {table_text(draft, table)} WHERE {quoted(column.name)} LIKE '% ' LIMIT 1"
        yield Verify(query_of(text), padding_refusal(column, foreign))


def _has_targets(draft: Draft, table: Table, target: Table, foreign: ForeignKey) -> Verify:
    columns = [table.columns[number - 1] for number in foreign.columns]
    theirs = [target.columns[number - 1] for number in foreign.target_columns]
    own = [f"a.{quoted(column.name)}" for column in columns]
    known = (" OR " if foreign.match == "f" else " AND ").join(f"{column} IS NOT NULL" for column in own)
    casts = ["::text" * (mine.type == BPCHAR != other.type) for mine, other in zip(columns, theirs, strict=True)]
    same = " AND ".join(f"b.{quoted(b.name)} = {a}{cast}" for b, a, cast in zip(theirs, own, casts, strict=True))
    text = (
        f"SELECT {_as_texts(own)} FROM {table_text(draft, table)} a WHERE ({known}) "
        f"AND NOT EXISTS (SELECT 1 FROM {table_text(draft, target)} b WHERE {same}) LIMIT 1"
    )
    names = ", ".join(column.name for column in columns)
    what = f'insert or update on table "{table.name}" violates foreign key constraint "{foreign.name}"'
    fields = {"n": foreign.name, "t": table.name}
    wrong = f'is not present in table "{target.name}".'
    return Verify(query_of(text), SqlError("23503", what, fields=fields), names, wrong)


def names_of(table: Table, numbers: Iterable[int]) -> Names:
    """The columns of these numbers."""
    return tuple(table.columns[number - 1].name for number in numbers)
