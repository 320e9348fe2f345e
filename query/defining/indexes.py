"""CREATE INDEX.

Source: PostgreSQL 15, `indexcmds.c` (DefineIndex, ComputeIndexAttrs, ChooseIndexNameAddition).
"""

from __future__ import annotations

from dataclasses import replace

from query.bind.coercions import located
from query.catalog.definitions import Column, Index, IndexPart, ShardedTable, Table, UnbuiltIndex, View
from query.defining.columns import find_column, with_column
from query.defining.constraints import check_ordered, no_duplicates
from query.defining.draft import Draft
from query.defining.expressions import bind, is_immutable, stored
from query.defining.names import first_free, index_columns, is_relation, joined
from query.defining.plan_types import Fill, Verify
from query.defining.stored_expressions import bounded, stored_key, stored_where
from query.defining.unbuilt_indexes import check_form, unbuilt, with_current_types
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.definition_tree import CreateIndex, IndexKey
from query.parse.statement import parse_expression
from query.parse.written import quoted
from query.resolution.types import format_type
from query.types import BOOL

KEYS_MAX = 32

AS_BTREE = ("btree", "hash")
"""The access methods whose indexes are built."""


def create_index(draft: Draft, statement: CreateIndex) -> str:
    table = draft.relation(statement.table, statement.at)
    if isinstance(table, View):
        _understand(draft, table, statement)
    if not isinstance(table, Table):
        raise SqlError("42809", f'cannot create index on relation "{table.name}"')
    draft.owned(table)
    if len(statement.keys) > KEYS_MAX:
        raise SqlError("54011", f"cannot use more than {KEYS_MAX} columns in an index")
    for name in statement.included:
        if find_column(table, name) is None:
            raise SqlError("42703", f'column "{name}" does not exist')
    is_built = statement.method in AS_BTREE
    if not is_built:
        check_form(statement)
    parts = bounded(tuple(_part(draft, table, key, is_built=is_built) for key in statement.keys))
    where, stored = _where(draft, table, statement.where) if statement.where is not None else ("", "")
    if statement.unique and bool(where) != bool(stored):
        raise unsupported("this WHERE clause in a partial unique index", position=statement.at + 1)
    name = statement.name or _free_name(draft, table, parts)
    if is_relation(draft.catalog, table.schema, name):
        if not statement.if_not_exists:
            raise SqlError("42P07", f'relation "{name}" already exists')
        draft.notice(f'relation "{name}" already exists, skipping', "42P07")
        return "CREATE INDEX"
    if statement.unique:
        parts = _computed(draft, table, parts)
    index = Index(draft.context.new_number(), table.schema, name, table.oid, parts, statement.unique, where, stored)
    draft.put(index if is_built else unbuilt(draft, table, index, statement))
    if index.unique:
        if isinstance(table, ShardedTable):  # only writers can check rows outside the buffer, so all must know of it
            draft.renew(table.oid)
        draft.steps.append(is_unique(draft, table, index))
        if any(part.expression for part in parts):
            draft.steps.append(_write_again(draft, table))
    return "CREATE INDEX"


def _understand(draft: Draft, view: View, statement: CreateIndex) -> None:
    """PostgreSQL tells of a wrong expression before it finds that a view can have no index."""
    draft.owned(view)
    columns = tuple(Column(place, each.name, each.type, each.typmod) for place, each in enumerate(view.columns, 1))
    table = Table(view.oid, view.schema, view.name, view.owner, columns)
    if statement.where is not None:
        bind(draft, statement.where, table, "index predicates")
    for key in statement.keys:
        if not isinstance(key.key.expression, tree.Name):
            bind(draft, key.key.expression, table, "index expressions")


def _computed(draft: Draft, table: Table, parts: tuple[IndexPart, ...]) -> tuple[IndexPart, ...]:
    """A unique index on an expression is one on a hidden column with its values: whoever writes a row keeps to it."""
    found = []
    for part in parts:
        if part.expression:
            type_ = bind(draft, parse_expression(part.expression), table, "index expressions").type
            column = Column(len(table.columns) + 1, part.expression, type_, generated=part.expression, hidden=True)
            table = with_column(table, column)
            part = replace(part, column=column.number, stored="")
        found.append(part)
    if table != draft.catalog.table(table.oid):
        draft.put(table)
    return tuple(found)


def _write_again(draft: Draft, table: Table) -> Fill:
    """An UPDATE that changes nothing; what is computed is computed with it."""
    column = next(
        (each for each in table.columns if each.is_visible and each.identity != "a" and not each.generated), None
    )
    if column is None:
        raise unsupported("a unique expression index on a table with only generated or identity columns")
    assignment = tree.Assignment((column.name,), tree.Name((column.name,), 0), 0)
    schema = draft.catalog.schema_of(table).name
    return Fill(table.oid, tree.Update((schema, table.name), "", (assignment,), (), None, (), 0))


def copy_index(draft: Draft, index: Index, source: Table, table: Table) -> Table:
    """The same index on a table that was made LIKE another one; returns that table, which may have changed."""
    parts = []
    for part in index.parts:
        name = "" if part.expression else source.columns[part.column - 1].name
        column = find_column(table, name)
        parts.append(replace(part, column=0 if column is None else column.number))
    name = _free_name(draft, table, tuple(parts))
    copied = _computed(draft, table, tuple(parts)) if index.unique else tuple(parts)
    number = draft.context.new_number()
    made = replace(index, oid=number, schema=table.schema, name=name, table=table.oid, parts=copied)
    draft.put(written_for(draft, table, made))
    return draft.catalog.table(table.oid)


def written_for(draft: Draft, table: Table, index: Index) -> Index:
    """What SQLite is told of an index goes by the numbers and the stored forms of its table's columns."""
    if isinstance(index, UnbuiltIndex):
        return with_current_types(draft, table, index)
    parts = tuple(
        part if part.column else replace(part, stored=_key(draft, table, parse_expression(part.expression)))
        for part in index.parts
    )
    where = _where(draft, table, parse_expression(index.where))[1] if index.where else ""
    if index.unique and index.where and not where:
        raise unsupported("this WHERE clause in a partial unique index")
    return replace(index, parts=bounded(parts), stored_where=where)


def is_unique(draft: Draft, table: Table, index: Index) -> Verify:
    """Looks at the rows that are there."""
    keys = [part.expression or quoted(table.columns[part.column - 1].name) for part in index.parts]
    return no_duplicates(draft, table, index.name, keys, index.where)


def _part(draft: Draft, table: Table, key: IndexKey, *, is_built: bool) -> IndexPart:
    expression = key.key.expression
    descending = key.key.descending
    nulls_first = descending if key.key.nulls_first is None else key.key.nulls_first
    if is_built and key.parameters:
        raise SqlError("22023", f"operator class {key.operator_class[-1]} has no options")
    if is_built and key.operator_class and not key.operator_class[-1].endswith("_ops"):
        what = f'operator class "{".".join(key.operator_class)}" does not exist for access method "btree"'
        raise SqlError("42704", what)
    if isinstance(expression, tree.Collate):
        expression = expression.operand
    if isinstance(expression, tree.Name) and len(expression.parts) == 1:
        column = find_column(table, expression.parts[0])
        if column is None:
            raise SqlError("42703", f'column "{expression.parts[0]}" does not exist', position=expression.at + 1)
        if is_built:
            check_ordered(column.type)
        return IndexPart(column.number, descending=descending, nulls_first=nulls_first)
    for_sqlite = _key(draft, table, expression, is_built=is_built)
    return IndexPart(0, stored(draft, expression, table), for_sqlite, descending, nulls_first)


def _key(draft: Draft, table: Table, expression: tree.Expression, *, is_built: bool = True) -> str:
    found = bind(draft, expression, table, "index expressions")
    if not is_immutable(found):
        raise SqlError("42P17", "functions in index expression must be marked IMMUTABLE")
    if not is_built:
        return ""
    check_ordered(found.type)
    return stored_key(draft.catalog, table, found)


def _where(draft: Draft, table: Table, expression: tree.Expression) -> tuple[str, str]:
    """Which rows are in the index, for people and for SQLite."""
    with located(getattr(expression, "at", 0)):
        found = bind(draft, expression, table, "index predicates")
        if found.type != BOOL:
            raise SqlError("42804", f"argument of WHERE must be type boolean, not type {format_type(found.type)}")
    if not is_immutable(found):
        raise SqlError("42P17", "functions in index predicate must be marked IMMUTABLE")
    return stored(draft, expression, table), stored_where(draft.catalog, table, found)


def _free_name(draft: Draft, table: Table, parts: tuple[IndexPart, ...]) -> str:
    """`t_a_lower_idx`, as PostgreSQL puts it together."""
    names = index_columns(table, parts)
    return first_free(table.name, joined(names), "idx", lambda each: is_relation(draft.catalog, table.schema, each))
