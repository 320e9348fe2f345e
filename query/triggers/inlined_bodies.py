"""Turn the body of a trigger function into one expression for each column, by following each path through it.

The body may consist of assignments, IF, and RETURN of a row.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from query.bind.context import Context
from query.bound.bound import Bound, Choice, Constant, RowOf
from query.catalog.definitions import Function, Trigger
from query.context.parameters import listed
from query.parse.tree import TypeName
from query.plpgsql import tree
from query.plpgsql.parser import parse_body
from query.triggers.inlined_expressions import Name, NotInlined, TriggerExpressions, limited
from query.types import RECORD, TEXT

BODY_CHARACTERS_MAX = 4000
STEPS_MAX = 200
"""Statements on all paths together. Each IF in a row doubles the paths."""

NEW, OLD, TG_OP = (1 + tree.TRIGGER_VARIABLES.index(name) for name in ("new", "old", "tg_op"))

Variables = Mapping[int, Bound]
"""The known values, by slot."""


def row_after(trigger: Trigger, new: RowOf, old: RowOf | None, context: Context, read: set[int]) -> RowOf:
    """Return NEW after a BEFORE trigger of an UPDATE or, without `old`, of an INSERT.

    Args:
        read: Receives the numbers of the `Input`s that the trigger's expressions use.

    Raises:
        NotInlined, SqlError: The trigger has to be called.
    """
    function = context.catalog.function(trigger.function)
    if function.language != "plpgsql" or len(function.body) > BODY_CHARACTERS_MAX:
        raise NotInlined
    program = parse_body(function.body, tree.Header(function.name, returns_void=False, is_trigger=True))
    variables: dict[int, Bound] = {NEW: new, TG_OP: Constant(TEXT, "INSERT" if old is None else "UPDATE")}
    if old is not None:
        variables[OLD] = old
    expressions = TriggerExpressions(context, _search_path(function, context), read)
    row = _Paths(expressions).returned((program.block,), variables)
    if not trigger.when:
        return row
    rows = {"new": new, "old": old}
    of_table = TriggerExpressions(context, ("public",), read)  # as in `TableTriggers`
    return _either(of_table.condition(trigger.when, lambda name: _field(rows.get(name[0]), name[1:])), row, new)


def _search_path(function: Function, context: Context) -> tuple[str, ...]:
    """Return the path within the function. Its role must not decide which function a name means."""
    path, is_by_role = context.search_path, function.security_definer
    for name, value in function.settings:
        if name.lower() != "search_path":
            raise NotInlined
        path = tuple(listed(value))
        is_by_role |= "$user" in path
    if is_by_role and "pg_catalog" in path[1:]:
        raise NotInlined
    return path


class _Paths:
    def __init__(self, expressions: TriggerExpressions) -> None:
        self._expressions = expressions
        self._steps = 0

    def returned(self, body: tree.Body, variables: Variables) -> RowOf:
        """Return the row that these statements return."""
        self._steps += 1
        if not body or self._steps > STEPS_MAX:
            raise NotInlined
        rest = body[1:]
        match statement := body[0]:
            case tree.Block(handlers=()):
                for declaration in statement.declarations:
                    variables = self._declared(declaration, variables)
                return self.returned(statement.body + rest, variables)
            case tree.Assign():
                return self.returned(rest, self._assigned(statement.target, statement.value, variables))
            case tree.If():
                return self._branched(statement, rest, variables)
            case tree.Return(value=tree.Sql() as value):
                return _row(value, variables)
        raise NotInlined

    def _branched(self, statement: tree.If, rest: tree.Body, variables: Variables) -> RowOf:
        (sql, body), *others = statement.branches
        otherwise = (replace(statement, branches=tuple(others)),) if others else statement.otherwise
        condition = self._expressions.condition(sql.text, partial(_find, sql, variables))
        if isinstance(condition, Constant):
            return self.returned((body if condition.value else otherwise) + rest, variables)
        return _either(condition, self.returned(body + rest, variables), self.returned(otherwise + rest, variables))

    def _declared(self, declaration: tree.Declaration, variables: Variables) -> Variables:
        is_record = isinstance(declaration.type, TypeName) and declaration.type.name == ("record",)
        if declaration.variable.not_null or not (is_record or declaration.built_in):
            raise NotInlined
        type_, typmod = declaration.built_in or (RECORD, -1)
        variables = {**variables, declaration.variable.slot: Constant(type_, None, typmod)}
        if declaration.default is None:
            return variables
        return self._assigned(tree.Target(declaration.variable), declaration.default, variables)

    def _assigned(self, target: tree.Target, sql: tree.Sql, variables: Variables) -> Variables:
        if target.subscripts:
            raise NotInlined
        whole = variables.get(target.variable.slot)
        before = _field(whole, (target.field,) if target.field else ())
        value: Bound
        if before.type == RECORD:
            value = _row(sql, variables)
        else:
            value = self._expressions.assigned(sql.text, partial(_find, sql, variables), before.type, before.typmod)
        if target.field and isinstance(whole, RowOf):
            pairs = zip(whole.names, whole.items, strict=True)
            value = replace(whole, items=tuple(value if name == target.field else item for name, item in pairs))
        return {**variables, target.variable.slot: value}


def _find(sql: tree.Sql, variables: Variables, name: Name) -> Bound:
    found = sql.names.find(name, sql.at)
    if found is None:
        raise NotInlined
    return _field(variables.get(found[0].slot), found[1])


def _field(value: Bound | None, path: Name) -> Bound:
    if isinstance(value, RowOf) and len(path) == 1 and path[0] in ("*", *value.names):
        return value if path[0] == "*" else value.items[value.names.index(path[0])]
    if value is None or path:
        raise NotInlined
    return value


def _row(sql: tree.Sql, variables: Variables) -> RowOf:
    """Return the value of an expression that only names a row variable."""
    if len(sql.name) != 1 or not isinstance(row := _find(sql, variables, sql.name), RowOf):
        raise NotInlined
    return row


def _either(condition: Bound, row: RowOf, otherwise: RowOf) -> RowOf:
    pairs = zip(row.items, otherwise.items, strict=True)
    items = [one if one == other else Choice(one.type, ((condition, one),), other, one.typmod) for one, other in pairs]
    return replace(row, items=limited(*items))
