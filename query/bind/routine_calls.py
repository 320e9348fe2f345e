"""Binds calls of user-defined functions."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from query.bind.char_padding import with_blanks
from query.bind.coercions import located
from query.bind.collations import call_collation, is_collatable
from query.bind.context import STORED_CLAUSES, Context
from query.bind.extension_calls import extensions_for, function_called
from query.bind.records import outputs_of, row_of
from query.bind.scope import Clause, Scope
from query.bound.bound import Apply, ArrayOfItems, Bound, ColumnOf, FunctionScan, Output, RowOf
from query.bound.bound_parts import all_parts
from query.bound.routine_calls import ROWS_CALL, STABLE_CALL, VOLATILE_CALL, CallShape, Field
from query.catalog.catalog import PG_CATALOG
from query.catalog.definitions import Function
from query.catalog.privileges import may_look_into
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.statement import parse_expression
from query.resolution.casts import Context as Occasion
from query.resolution.polymorphism import resolve
from query.resolution.types import array_of
from query.routines.overloads import Match, choose_overload
from query.routines.signatures import TRIGGER, row_fields, shape_for
from query.types import RECORD

if TYPE_CHECKING:
    from query.bind.calls import Calls


@dataclass(frozen=True, slots=True)
class RoutineCall:
    """A resolved call of a user-defined function, with its arguments cast and in parameter order."""

    function: Function
    shape: CallShape
    arguments: tuple[Bound, ...]

    @property
    def column_name(self) -> str:
        """The name of its only OUT parameter, if it has one."""
        outputs = self.function.outputs
        return outputs[0].name if len(outputs) == 1 else ""

    def value(self) -> Apply:
        name = VOLATILE_CALL if self.shape.is_volatile else STABLE_CALL
        return Apply(self.shape.result, name, (self.shape.constant(), *self.arguments))

    def in_expression(self, scope: Scope, at: int) -> Bound:
        return _as_rows(self, scope, at) if self.function.returns_set else self.value()

    def row_arguments(self, columns: tuple[Field, ...]) -> tuple[Bound, ...]:
        return (replace(self.shape, columns=columns, gives_rows=True).constant(), *self.arguments)


def match_call(context: Context, call: tree.Call, functions: Sequence[Function], given: Sequence[int]) -> Match | None:
    """Choose among these functions of a call's name. Return None if the call means a built-in function."""
    path, first_schema = context.search_path, context.catalog.schema_of(functions[0]).name
    return choose_overload(
        call.name,
        functions,
        given,
        call.names,
        variadic=call.variadic,
        extensions=extensions_for(context, call.name),
        builtins_first=PG_CATALOG not in path or first_schema not in path[: path.index(PG_CATALOG)],
    )


def resolve_call(
    binder: Calls, call: tree.Call, functions: Sequence[Function], arguments: Sequence[Bound], scope: Scope
) -> RoutineCall | None:
    """Resolve a call among these functions of its name. Return None if it means a built-in function."""
    context = binder.context
    given, is_stored = [each.type for each in arguments], bool(context.owner) or scope.clause.name in STORED_CLAUSES
    if is_stored and len(call.name) == 1:  # a later overload must not change what a constraint or a view means
        with suppress(SqlError):
            function_called(context, call, given)
            return None
    with located(call.at):
        match = match_call(context, call, functions, given)
        if match is None or (function := match.function) is None:
            return None
        if function.returns == TRIGGER:
            raise SqlError("0A000", "trigger functions can only be called as triggers")
        values = _arguments(binder, match, arguments, call.at)
        shape = shape_for(context.catalog, function, tuple(each.type for each in values))
    shape = replace(shape, collation=call_collation(call, given, shape.arguments, context))
    context.privileges.add((function.oid, "X", 0))  # a view does not lend its owner's privilege
    if not context.owner:
        context.called[call.at, call.name] = context.catalog.schema_of(function).name
    is_hidden = not may_look_into(context.catalog, context.role, context.catalog.schema_of(function))
    if is_hidden and not is_stored:
        context.note(function.schema, "U")
    return RoutineCall(function, shape, values)


def _arguments(binder: Calls, match: Match, arguments: Sequence[Bound], at: int) -> tuple[Bound, ...]:
    values = []
    for source, type_ in zip(match.sources, match.types, strict=True):
        values.append(arguments[source] if isinstance(source, int) else _default(binder, source, type_))
    types, _ = resolve([each.type for each in values], match.types, ())
    values = [
        binder.known(value) if isinstance(value, RowOf) else with_blanks(binder.wanted(value, type_, at))
        for value, type_ in zip(values, types, strict=True)
    ]
    if match.packed:
        items = tuple(values[-match.packed :])
        values[-match.packed :] = [ArrayOfItems(array_of(items[0].type), items, nested=False)]
    return tuple(values)


def _default(binder: Calls, text: str, type_: int) -> Bound:
    value = binder.bind(parse_expression(text), Scope(clause=Clause("DEFAULT")))
    return binder.cast(value, type_, Occasion.ASSIGNMENT) or value


def _as_rows(routine: RoutineCall, scope: Scope, at: int) -> Bound:
    """Bind a set-returning call in the select list."""
    rows, columns = scope.rows, routine.shape.columns
    if scope.clause.name not in ("SELECT", "GROUP BY") or rows is None:
        raise SqlError("0A000", f"set-returning functions are not allowed in {scope.clause.name}", position=at + 1)
    parts = (part for each in routine.arguments for part in all_parts(each))
    if any(isinstance(part, ColumnOf) and part.source == rows.source for part in parts):
        raise unsupported("nesting set-returning functions", position=at + 1)
    add = rows.again if rows.list_is_bound else rows.add
    found = add(ROWS_CALL, routine.row_arguments(columns), [each[1] for each in columns] or [routine.shape.result], at)
    if not columns:
        return found[0]
    items = tuple(replace(item, typmod=typmod) for item, (_, _, typmod, _) in zip(found, columns, strict=True))
    return row_of(items, columns)


def as_scan(
    binder: Calls, routine: RoutineCall, call: tree.Call, source: int, alias: tree.Alias | None, *, ordinality: bool
) -> tuple[FunctionScan, list[Output]]:
    """Bind a call in FROM."""
    shape, columns = routine.shape, routine.shape.columns
    if alias is not None and alias.types:
        if shape.result != RECORD:
            what = 'a column definition list is only allowed for functions returning "record"'
            raise SqlError("42601", what, position=alias.types[0].at + 1)
        if columns:
            kind = "with OUT parameters" if routine.function.returns == RECORD else "returning a named composite type"
            what = f"a column definition list is redundant for a function {kind}"
            raise SqlError("42601", what, position=alias.types[0].at + 1)
        types = map(binder.type_named, alias.types)
        columns = tuple((name, *type_, "") for name, type_ in zip(alias.columns, types, strict=True))
    elif shape.result == RECORD and not columns:
        what = 'a column definition list is required for functions returning "record"'
        raise SqlError("42601", what, position=call.at + 1)
    name = routine.column_name or (alias.name if alias is not None and alias.name else call.name[-1])
    collation = shape.collation if is_collatable(shape.result) else ""
    outputs = outputs_of(columns or [(name, shape.result, -1, collation)])
    binder.context.has_collations |= any(each.collation for each in outputs)
    if len(declared := routine.function.outputs) > 1:
        pairs = zip(outputs, declared, strict=True)
        outputs = [replace(each, fields=row_fields(binder.context.catalog, out.type)) for each, out in pairs]
    arguments, width = routine.row_arguments(columns), len(outputs) + ordinality
    return FunctionScan(source, ROWS_CALL, arguments, width, ordinality, routine.function.returns_set), outputs
