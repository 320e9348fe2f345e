"""Plan CREATE TABLE, including LIKE and CREATE TABLE AS.

Source: PostgreSQL 15, `parse_utilcmd.c` (transformCreateStmt), `tablecmds.c` (DefineRelation), `createas.c`.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from query.catalog.definitions import Column, MaterializedView, ShardedTable, Table, View
from query.catalog.privileges import require
from query.defining.columns import (
    check_storable,
    column_named,
    default_of,
    find_column,
    generated,
    kept_collation,
    new_column,
    serial_type,
    with_column,
)
from query.defining.constraints import add_constraint, names_of
from query.defining.draft import Draft
from query.defining.expressions import describe
from query.defining.indexes import copy_index
from query.defining.names import is_relation
from query.defining.plan_types import Fill
from query.defining.sequences import BOUNDS, sequence_for, sequences_of
from query.defining.sharding import shard_new_table, with_required_key
from query.errors import SqlError
from query.parse import tree
from query.parse.definition_tree import CreateTable, CreateTableAs
from query.parse.statement import parse_expression
from query.parse.table_tree import CheckClause, ColumnClause, KeyClause, LikeClause, Names, ReferenceClause
from query.types import TEXT, UNKNOWN

PARAMETERS = frozenset(
    {"fillfactor", "parallel_workers", "user_catalog_table", "vacuum_index_cleanup", "vacuum_truncate"}
)
"""Of WITH (…): they are about PostgreSQL's disks, and change nothing here. So are those of autovacuum and toast."""


def create_table(draft: Draft, statement: CreateTable) -> str:
    before = Draft(draft.catalog, draft.context)  # the new table may hide the one that it is like
    table = new_table(draft, statement)
    if table is None:
        return "CREATE TABLE"
    clauses: list[KeyClause | CheckClause | ReferenceClause] = []
    computed: list[tuple[Column, tree.Expression]] = []
    for element in statement.elements:
        match element:
            case ColumnClause(identity=None) if element.generated is not None and serial_type(element) is None:
                # It may be made of columns that come behind it: until all are there, it is only known as generated.
                table = add_column(draft, table, replace(element, generated=None))
                table = with_column(table, replace(table.columns[-1], generated="NULL"))
                computed.append((table.columns[-1], element.generated))
                clauses += element.constraints
            case ColumnClause():
                table = add_column(draft, table, element)
                clauses += element.constraints
            case LikeClause():
                table = _like(draft, table, _model(before, element), element)
            case _:
                clauses.append(element)
    for column, expression in computed:
        table = with_column(table, replace(column, generated=generated(draft, table, column, expression)))
    draft.put(table)
    for clause in _in_order(clauses):
        table = add_constraint(draft, table, clause, has_rows=False)
    if not isinstance(shard_new_table(draft, table, statement.sharding), ShardedTable) and not draft.temporary:
        _note_whole_copy(
            draft, table, [_model(before, each) for each in statement.elements if isinstance(each, LikeClause)]
        )
    return "CREATE TABLE"


def _in_order(
    clauses: Iterable[KeyClause | CheckClause | ReferenceClause],
) -> list[KeyClause | CheckClause | ReferenceClause]:
    """Checks come first, then the primary key, then other keys, each once, and then what may refer to them."""
    found: dict[object, KeyClause | CheckClause | ReferenceClause] = {}
    for clause in clauses:
        known: object = clause
        if isinstance(clause, KeyClause) and clause.index:
            raise SqlError("0A000", "cannot use an existing index in CREATE TABLE", position=clause.at + 1)
        if isinstance(clause, KeyClause) and not clause.name:
            known = clause.columns, clause.deferrable, clause.deferred
        if known not in found or (isinstance(clause, KeyClause) and clause.primary):
            found[known] = clause
    order = {CheckClause: 0, KeyClause: 2, ReferenceClause: 3}
    return sorted(
        found.values(), key=lambda each: order[type(each)] - int(isinstance(each, KeyClause) and each.primary)
    )


def new_table(draft: Draft, statement: CreateTable | CreateTableAs) -> Table | None:
    """A table without columns, in the draft; None: there is one of this name, and that was said to be fine."""
    schema = draft.schema_to_create_in(statement.name, statement.at, temporary=statement.temporary)
    name = statement.name[-1]
    if is_relation(draft.catalog, schema.oid, name):
        if not statement.if_not_exists:
            raise SqlError("42P07", f'relation "{name}" already exists')
        draft.notice(f'relation "{name}" already exists, skipping', "42P07")
        return None
    if statement.on_commit and not draft.temporary:
        raise SqlError("42P16", "ON COMMIT can only be used on temporary tables")
    for parameter in statement.parameters:
        if parameter == "oids":
            raise SqlError("0A000", "tables declared WITH OIDS are not supported")
        if parameter not in PARAMETERS and not parameter.startswith(("autovacuum_", "toast_", "toast.")):
            raise SqlError("22023", f'unrecognized parameter "{parameter}"')
    draft.on_commit = statement.on_commit
    grants = draft.first_grants("relation", schema.oid)
    table = Table(draft.context.new_number(), schema.oid, name, draft.context.role.oid, (), grants=grants)
    draft.put(table)
    return table


def add_column(draft: Draft, table: Table, clause: ColumnClause) -> Table:
    """The table with one column more, and its sequence; its constraints are for the caller."""
    if find_column(table, clause.name) is not None:
        raise SqlError("42701", f'column "{clause.name}" specified more than once')
    column = new_column(draft, len(table.columns) + 1, clause)
    table = with_column(table, column)
    if serial_type(clause) is not None:
        for what, given in (
            ("multiple default values", clause.default),
            ("both default and identity", clause.identity),
            ("both default and generation expression", clause.generated),
        ):
            if given is not None:  # serial is a default already
                raise SqlError("42601", f'{what} specified for column "{clause.name}" of table "{table.name}"')
        sequence = sequence_for(draft, table, column, column.type)
        draft.put(sequence)
        column = replace(column, default=f"nextval('{sequence.oid}'::regclass)")
    elif clause.identity is not None:
        check_identity(column.type)
        draft.put(sequence_for(draft, table, column, column.type, clause.identity.options))
        column = replace(column, identity="a" if clause.identity.always else "d")
    elif clause.generated is not None:
        column = replace(column, generated=generated(draft, table, column, clause.generated))
    else:
        column = replace(column, default=default_of(draft, column, clause.default))
    return with_column(table, column)


def check_identity(type_: int) -> None:
    if type_ not in BOUNDS:
        raise SqlError("22023", "identity column type must be smallint, integer, or bigint")


# --- LIKE -----------------------------------------------------------------------------------------------------


def _model(draft: Draft, clause: LikeClause) -> Table:
    """What LIKE names; a view as a table of its columns."""
    view = draft.find(clause.table)
    found = view if isinstance(view, View | MaterializedView) else draft.table(clause.table, clause.at)
    require(draft.catalog, draft.context.role, found, "r")
    if isinstance(found, Table):
        return found
    numbered = enumerate(found.columns, 1)
    columns = (
        Column(number, each.name, each.type, each.typmod, comment=each.comment, collation=each.collation)
        for number, each in numbered
    )
    return Table(found.oid, found.schema, found.name, found.owner, tuple(columns))


def _note_whole_copy(draft: Draft, table: Table, models: list[Table]) -> None:
    """Tell the client that LIKE has not copied the sharding. It copies no storage parameters, as in PostgreSQL."""
    for model in models:
        if isinstance(model, ShardedTable):
            detail = f'LIKE does not copy the sharding of "{model.name}". Add WITH (shard_key = ...) to shard the copy.'
            draft.notice(f'table "{table.name}" is not sharded', detail=detail)


def _like(draft: Draft, table: Table, source: Table, clause: LikeClause) -> Table:
    """The columns of another table, and what else was asked for."""
    including = clause.including
    for theirs in source.columns:
        if not theirs.is_visible:
            continue
        if find_column(table, theirs.name) is not None:
            raise SqlError("42701", f'column "{theirs.name}" specified more than once')
        column = Column(
            len(table.columns) + 1, theirs.name, theirs.type, theirs.typmod, theirs.not_null, collation=theirs.collation
        )
        if "defaults" in including:
            column = replace(column, default=theirs.default)
        if "generated" in including:
            column = replace(column, generated=theirs.generated)
        if "comments" in including:
            column = replace(column, comment=theirs.comment)
        table = with_column(table, column)
        if "identity" in including and theirs.identity:
            before = sequences_of(draft, source, theirs.number)[0]
            made = sequence_for(draft, table, column, column.type)
            copied = replace(
                before, oid=made.oid, schema=made.schema, name=made.name, owner=made.owner, table=table.oid
            )
            draft.put(replace(copied, column=column.number))
            table = with_column(table, replace(column, identity=theirs.identity))
    draft.put(table)
    if "constraints" in including:
        for check in source.checks:
            table = add_constraint(
                draft, table, CheckClause(check.name, parse_expression(check.expression), clause.at), has_rows=False
            )
    if "indexes" in including:
        for key in source.keys:
            made_again = KeyClause(
                "", names_of(source, key.columns), key.primary, clause.at, key.deferrable, key.deferred
            )
            table = add_constraint(draft, table, made_again, has_rows=False)
        for index in draft.catalog.indexes(source.oid):
            table = copy_index(draft, index, source, table)
    return table


# --- AS -------------------------------------------------------------------------------------------------------


def create_table_as(draft: Draft, statement: CreateTableAs) -> str:
    """The table that a query's rows fit in; they come with a step."""
    outputs = describe(draft, statement.query)
    table = new_table(draft, statement)
    if table is None:
        return "CREATE TABLE AS"
    if len(statement.columns) > len(outputs):
        raise SqlError("42601", "too many column names were specified")
    names: Names = (*statement.columns, *(output.name for output in outputs[len(statement.columns) :]))
    for name, output in zip(names, outputs, strict=True):
        if find_column(table, name) is not None:
            raise SqlError("42701", f'column "{name}" specified more than once')
        type_ = TEXT if output.type == UNKNOWN else output.type
        check_storable(name, type_)
        column = Column(
            len(table.columns) + 1, name, type_, output.typmod, collation=kept_collation(output.collation, type_)
        )
        table = with_column(table, column)
    shard_new_table(draft, with_required_key(table, statement.sharding), statement.sharding)
    if statement.with_data:
        schema = draft.catalog.schema_of(table).name
        insert = tree.Insert((schema, table.name), "", (), statement.query, "", None, (), statement.at)
        draft.steps.append(Fill(table.oid, insert))
    return "CREATE TABLE AS"


def fill_with_default(draft: Draft, table: Table, name: str) -> Fill:
    """Has a new column get its default in the rows that are there."""
    column = column_named(table, name)
    value = parse_expression(column.default) if column.default else tree.Default(0)  # the statement may set another
    assignment = tree.Assignment((column.name,), value, 0)
    schema = draft.catalog.schema_of(table).name
    return Fill(table.oid, tree.Update((schema, table.name), "", (assignment,), (), None, (), 0))
