"""Build column definitions: types, defaults, identity and generated values.

Source: PostgreSQL 15, `tablecmds.c` (BuildDescForRelation), `heap.c` (cookDefault), `parse_utilcmd.c`.
"""

from __future__ import annotations

from dataclasses import replace

from mesh.levels import GATE
from query.bind.coercions import located
from query.bind.collations import OF_ASCII, OF_UNICODE
from query.bind.context import refuse_row_type
from query.catalog.definitions import Column, Table
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.defining.draft import Draft
from query.defining.expressions import bind, binder, columns_in, is_immutable, is_untyped, plain_type, stored
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.rewriting import nodes
from query.parse.table_tree import ColumnClause, Names
from query.parse.written_queries import QueryWriter
from query.resolution.casts import Context as Occasion
from query.resolution.casts import find_cast
from query.resolution.types import format_type, read_type, type_of
from query.types import BOOL, INT2, INT4, INT8, INTERVAL, UNKNOWN, collation_for
from query.values.codecs import codec_of

SERIALS = {"smallserial": INT2, "serial2": INT2, "serial": INT4, "serial4": INT4, "bigserial": INT8, "serial8": INT8}

SYSTEM_COLUMNS = frozenset({"cmax", "cmin", "ctid", "tableoid", "xmax", "xmin"})

COLUMNS_MAX = 1600

COLLATIONS = frozenset((*OF_ASCII, *OF_UNICODE))
COLLATIONS_LEVEL = 31
"""All the same here: text is ordered by its bytes."""


def type_named(name: tree.TypeName, draft: Draft | None = None) -> tuple[int, int]:
    """A type's number and modifier. With a draft the name of a table is told from a mistake.

    Raises:
        SqlError: 42704, there is none of this name; 0A000, this database has none of its values.
    """
    if draft is not None and (own := binder(draft).context.user_type(name)) is not None:
        return own, -1
    text = QueryWriter().type_name(name)
    with located(name.at):
        found = read_type(text.removeprefix("pg_catalog."))
    if found is None:
        refuse_row_type(draft.find(name.name) if draft is not None else None)
        what = f'type "{".".join(name.name)}{"[]" * bool(name.dimensions)}" does not exist'
        raise SqlError("42704", what, position=name.at + 1)
    return found


def column_type(draft: Draft, clause: ColumnClause) -> tuple[int, int]:
    """The type of a table's column."""
    if (serial := serial_type(clause)) is not None:
        return serial, -1
    found, typmod = type_named(clause.type, draft)
    check_storable(clause.name, found)
    return found, typmod


def check_storable(column: str, type_: int) -> None:
    """Raises unless a table can have a column of this type."""
    if type_of(type_).kind == "p" or type_ == UNKNOWN:
        raise SqlError("42P16", f'column "{column}" has pseudo-type {format_type(type_)}')
    try:
        codec_of(type_)
    except SqlError as error:
        raise unsupported(f"a column of type {format_type(type_)}") from error


def serial_type(clause: ColumnClause) -> int | None:
    """What `serial` and its like stand for; None: it is a type of its own."""
    name = clause.type.name
    if len(name) != 1 or name[0] not in SERIALS:
        return None
    if clause.type.dimensions:
        raise SqlError("0A000", "array of serial is not implemented", position=clause.at + 1)
    return SERIALS[name[0]]


def new_column(draft: Draft, number: int, clause: ColumnClause) -> Column:
    """A column as far as it can be told without its table; `with_values` has the rest."""
    if clause.name in SYSTEM_COLUMNS:
        raise SqlError("42701", f'column name "{clause.name}" conflicts with a system column name')
    if number > COLUMNS_MAX:
        raise SqlError("54011", f"tables can have at most {COLUMNS_MAX} columns")
    type_, typmod = column_type(draft, clause)
    check_collation(clause.collation, type_)
    is_filled = clause.identity is not None or serial_type(clause) is not None
    if is_filled and clause.not_null is False:
        what = f'conflicting NULL/NOT NULL declarations for column "{clause.name}"'
        raise SqlError("42601", what, position=clause.at + 1)
    collation = kept_collation("".join(clause.collation[-1:]), type_)
    return Column(number, clause.name, type_, typmod, bool(clause.not_null) or is_filled, collation=collation)


def kept_collation(name: str, type_: int) -> str:
    """Return a column's collation as the catalog keeps it. The previous release accepts one, but cannot store it."""
    if not name or not GATE.allows(COLLATIONS_LEVEL):
        return ""
    kept = collation_for(type_, name if name in OF_ASCII else "default")
    return "" if kept == collation_for(type_, "") else kept


def check_collation(name: Names, type_: int) -> None:
    """Raises for a collation that this database has not, or a type without any."""
    if not name:
        return
    if type_of(type_of(type_).element or type_).category != "S":
        raise SqlError("42804", f"collations are not supported by type {format_type(type_)}")
    if name[-1] not in COLLATIONS:
        raise unsupported(f'the collation "{name[-1]}"')


def default_of(draft: Draft, column: Column, expression: tree.Expression | None) -> str:
    """The default of a column as the catalog keeps it; "": it is NULL."""
    if expression is None or (isinstance(expression, tree.Literal) and expression.kind == "null"):
        return ""
    named = next((node for node in _names(expression)), None)
    if named is not None:
        raise SqlError("0A000", "cannot use column reference in DEFAULT expression", position=named.at + 1)
    found = bind(draft, expression, None, "DEFAULT expressions")
    typed = _as_constant(column, expression, found.type, draft.context.settings)
    if is_untyped(found):
        bind(draft, typed, None, "DEFAULT expressions")  # which reads the value
    else:
        check_assignable(column, found.type, "default expression")
    return stored(draft, typed)


def check_assignable(column: Column, given: int, what: str) -> None:
    """Raises unless such a value can be written into the column."""
    if given != column.type and find_cast(given, column.type, Occasion.ASSIGNMENT) is None:
        types = f'column "{column.name}" is of type {format_type(column.type)} but {what} is of type'
        hint = "You will need to rewrite or cast the expression."
        raise SqlError("42804", f"{types} {format_type(given)}", hint=hint)


def _names(expression: tree.Expression) -> list[tree.Name]:
    return [node for node in nodes(expression) if isinstance(node, tree.Name)]


def _as_constant(column: Column, expression: tree.Expression, given: int, settings: Settings) -> tree.Expression:
    """PostgreSQL shows a string as of the column's type, and a negative number as a string: so do we."""
    if not isinstance(expression, tree.Literal):
        return expression
    if expression.kind == "string":
        codec = codec_of(column.type)
        fields = column.typmod if column.type == INTERVAL else -1  # '5' is 5 minutes as an INTERVAL MINUTE
        text = codec.write_text(codec.read_text(expression.text, fields, settings), -1, DEFAULT_SETTINGS)
        if column.type == BOOL:
            return tree.Literal("boolean", "true" if text == "t" else "false", expression.at)
        return tree.Cast(replace(expression, text=text), plain_type(column.type), expression.at)
    if expression.text.startswith("-"):
        return tree.Cast(replace(expression, kind="string"), plain_type(given), expression.at)
    return expression


def generated(draft: Draft, table: Table, column: Column, expression: tree.Expression) -> str:
    """What a generated column is made of, as the catalog keeps it."""
    place = "column generation expressions"
    found = bind(draft, expression, table, place)
    for number in columns_in(table, expression):
        other = table.columns[number - 1]
        if other.generated or other.number == column.number:
            what = f'cannot use generated column "{other.name}" in column generation expression'
            detail = "A generated column cannot reference another generated column."
            raise SqlError("42P17", what, detail=detail)
    if not is_immutable(found):
        raise SqlError("42P17", "generation expression is not immutable")
    if is_untyped(found):
        expression = tree.Cast(expression, plain_type(column.type), 0)
    else:
        check_assignable(column, found.type, "generation expression")
    return stored(draft, expression, table)


def find_column(table: Table, name: str) -> Column | None:
    """The column of this name; None: there is none."""
    return next((column for column in table.columns if column.name == name and column.is_visible), None)


def column_named(table: Table, name: str) -> Column:
    """Raises 42703 if there is none."""
    found = find_column(table, name)
    if found is None:
        if name in SYSTEM_COLUMNS:
            raise SqlError("0A000", f'cannot alter system column "{name}"')
        raise SqlError("42703", f'column "{name}" of relation "{table.name}" does not exist')
    return found


def with_column(table: Table, column: Column) -> Table:
    """The table with another definition of a column, or one more."""
    columns = list(table.columns)
    columns[column.number - 1 : column.number] = [column]
    return replace(table, columns=tuple(columns))
