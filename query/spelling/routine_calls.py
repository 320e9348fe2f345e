"""Resolve calls of user-defined functions for deparsing."""

from __future__ import annotations

from collections.abc import Sequence

from query.bind.context import Context
from query.bind.routine_calls import match_call
from query.parse import tree
from query.resolution.functions import Function
from query.resolution.polymorphism import resolve
from query.resolution.tables import table
from query.routines.signatures import value_type


def routine_called(context: Context, call: tree.Call, types: Sequence[int]) -> tuple[Function, tuple[str, ...]] | None:
    """Return the user-defined function that a call means, and the shortest name that finds it."""
    match = match_call(context, call, context.find_functions(call.name), types)
    if match is None or (routine := match.function) is None:
        return None
    pairs = zip(match.sources, match.types, strict=True)
    actual = [types[source] if isinstance(source, int) else type_ for source, type_ in pairs]
    arguments, (result,) = resolve(actual, match.types, [value_type(routine.returns)])
    function = Function(routine.name, "f", match.sources, arguments, result, packed=match.packed, oid=routine.oid)
    is_visible = routine in context.find_functions((routine.name,)) and not table("functions").lines(routine.name)
    return function, (routine.name,) if is_visible else (context.catalog.schema_of(routine).name, routine.name)
