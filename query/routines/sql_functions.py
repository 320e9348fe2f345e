"""Validates and runs functions written in SQL.

Source: PostgreSQL 15, section 38.5.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache, partial

from query.bind.context import Context, with_fallback
from query.bind.modifying_ctes import StatementBinder
from query.bind.variables import VariableBinder, fields_of
from query.bound.bound import Output
from query.bound.routine_calls import Field
from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import ROW_TYPE, Function
from query.context.parameters import listed
from query.errors import SqlError
from query.parse import tree
from query.parse.statement import parse, split
from query.prepared import ResultColumn, Row
from query.resolution.casts import Context as Occasion
from query.resolution.casts import find_cast
from query.resolution.polymorphism import POLYMORPHIC
from query.resolution.types import format_type
from query.routines.host import Datum, Host, Result
from query.routines.rows import converted_row, packed, row_datum
from query.routines.signatures import result_fields, row_fields, value_type
from query.types import RECORD, VOID

statements_of = lru_cache(200)(split)


class Arguments:
    """The arguments of one call of an SQL-language function, which its body looks up as `$1` or by name."""

    on_conflict = "use_column"

    def __init__(self, function: Function, arguments: Sequence[Datum]) -> None:
        self._function = function.name
        self._known = {f"${number}": datum for number, datum in enumerate(arguments, 1)}
        self._known |= {each.name: datum for each, datum in zip(function.inputs, arguments, strict=True) if each.name}

    def find(self, parts: tuple[str, ...]) -> Datum | None:
        if len(parts) > 1 and parts[0] == self._function and parts[1] in self._known:
            parts = parts[1:]
        datum = self._known.get(parts[0])
        if datum is None or len(parts) == 1:
            return datum
        return dict(fields_of(datum) or ()).get(parts[1]) if len(parts) == 2 else None


async def run_sql_function(host: Host, function: Function, arguments: Sequence[Datum]) -> list[Row]:
    """Execute the body, and return the rows of its last statement in the function's result types."""
    variables, statements = Arguments(function, arguments), statements_of(function.body)
    result = Result(None, (), 0, "")
    for number, text in enumerate(statements, 1):
        is_single = number == len(statements) and not function.returns_set and function.returns != VOID
        try:
            result = await host.execute(text, variables, limit=1 if is_single else None)
        except SqlError as error:
            place = f'SQL function "{function.name}" statement {number}'
            error.fields["W"] = "\n".join(filter(None, (error.fields.get("W"), place)))
            raise
        await host.check()
    if function.returns == VOID:
        return []
    columns = result_fields(host.catalog, function)
    _check_result(host.context(), function, result.columns, columns)
    given = [(each.name, each.type, each.typmod, each.collation) for each in result.columns or ()]
    return [await _result_row(host, function, given, row, columns) for row in result.rows]


async def _result_row(host: Host, function: Function, given: list[Field], row: Row, columns: Sequence[Field]) -> Row:
    if value_type(function.returns) != RECORD:
        return (await host.convert(Datum(given[0][1], row[0], given[0][2]), function.returns),)
    whole = Datum(RECORD, row[0]) if len(given) == 1 and given[0][1] == RECORD else row_datum(given, row)
    if not columns:
        return (packed(whole),)
    mismatch = SqlError("42P13", f"return type mismatch in function {function.name}")
    return await converted_row(host, whole, columns, mismatch)


def validate_sql_function(function: Function, context: Context) -> None:
    """Raise if a function's body is not valid. The context's catalog has the function, which may call itself."""
    path = dict(function.settings).get("search_path")
    search_path = context.search_path if path is None else _search_path(path, context)
    try:
        statements = [parse(text) for text in split(function.body)]
        if not POLYMORPHIC.isdisjoint(function.signature):
            return  # the types are known only in a call
        arguments = Arguments(function, [_placeholder(context, each) for each in function.signature])
        outputs = None
        for statement in statements:
            fresh = Context(context.catalog, context.database, context.role, search_path, context.settings)
            fresh.variables, fresh.may_fail = VariableBinder(arguments), True
            outputs, _ = with_fallback(fresh, partial(_outputs, statement))
    except SqlError as error:
        error.position = 0
        raise
    if function.returns != VOID:
        _check_result(context, function, outputs, result_fields(context.catalog, function))


def _search_path(text: str, context: Context) -> tuple[str, ...]:
    return (PG_TEMP, *(context.role.name if name == "$user" else name for name in listed(text)))


def _placeholder(context: Context, declared: int) -> Datum:
    fields = row_fields(context.catalog, declared)
    return row_datum(fields, [None] * len(fields)) if fields else Datum(declared, None)


def _outputs(statement: object, context: Context) -> Sequence[Output] | None:
    if isinstance(statement, tree.Query):
        return StatementBinder(context).query(statement, None).outputs
    if isinstance(statement, tree.Insert | tree.Update | tree.Delete):
        return StatementBinder(context).change(statement).outputs or None
    return None


def _check_result(
    context: Context, function: Function, outputs: Sequence[Output | ResultColumn] | None, columns: Sequence[Field]
) -> None:
    if detail := _mismatch(function, None if outputs is None else [each.type for each in outputs], columns):
        relation = context.catalog.find(function.returns - ROW_TYPE) if function.returns >= ROW_TYPE else None
        name = format_type(function.returns) if relation is None else relation.name
        raise SqlError("42P13", f"return type mismatch in function declared to return {name}", detail=detail)


def _mismatch(function: Function, given: Sequence[int] | None, columns: Sequence[Field]) -> str:
    """Say why a last statement with these column types cannot give the function's result, or return ""."""
    if given is None:
        return "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING."
    if value_type(function.returns) != RECORD:
        if len(given) != 1:
            return "Final statement must return exactly one column."
        return "" if _assigns(given[0], function.returns) else f"Actual return type is {format_type(given[0])}."
    if not columns or list(given) == [RECORD]:
        return ""
    for number, (has, (_, wanted, *_)) in enumerate(zip(given, columns, strict=False), 1):
        if not _assigns(has, wanted):
            return f"Final statement returns {format_type(has)} instead of {format_type(wanted)} at column {number}."
    if len(given) != len(columns):
        return f"Final statement returns too {'many' if len(given) > len(columns) else 'few'} columns."
    return ""


def _assigns(given: int, wanted: int) -> bool:
    return given == wanted or find_cast(given, wanted, Occasion.ASSIGNMENT) is not None
