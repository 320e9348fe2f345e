"""Finds the function calls of a query that can be made after its rows are known."""

from __future__ import annotations

from dataclasses import replace

from query.bound.bound import Apply, Bound, BoundQuery, BoundSelect, Constant, Extreme, FunctionScan, Output
from query.bound.bound_parts import within
from query.bound.routine_calls import DEFERRED_CALL, VOLATILE_CALL, shape_of
from query.bound.volatile import is_volatile
from query.types import BYTEA, INT8

INT8_MAX = 2**63 - 1


def with_deferred_calls(query: BoundQuery) -> tuple[BoundQuery, tuple[int, ...]] | None:
    """Rewrite a query to return the arguments of its volatile user-defined function calls, instead of making them.

    The session makes the calls afterwards, outside SQLite, where they can write and wait. Return the new query and the
    positions of those columns, or None unless each such call is a whole column of the result.

    The calls are also made for the rows that OFFSET skips. It returns those too, and the offset as a last column.
    """
    body = query.body
    if not isinstance(body, BoundSelect) or body.distinct or body.distinct_on:
        return None
    targets: list[Bound] = list(body.targets)
    outputs, places = list(query.outputs), []
    for place, target in enumerate(body.targets):
        if isinstance(target, Apply) and target.function == VOLATILE_CALL:
            targets[place] = Apply(BYTEA, DEFERRED_CALL, target.arguments)
            outputs[place] = replace(outputs[place], type=BYTEA)
            places.append(place)
    shapes = (shape_of(call) for call in (*within(query, Apply), *within(query, FunctionScan)))
    if not places or sum(shape is not None and shape.is_volatile for shape in shapes) != len(places):
        return None
    skipped: Bound = Constant(INT8, 0)
    if query.offset is not None and not is_volatile(query.offset):
        skipped = Extreme(INT8, (query.offset, skipped), greatest=True)
        room = Apply(INT8, "int8mi", (Constant(INT8, INT8_MAX), skipped))
        wanted = Extreme(INT8, (query.limit or room, room), greatest=False)
        query = replace(query, limit=Apply(INT8, "int8pl", (wanted, skipped)), offset=None)
    targets.append(skipped)
    outputs.append(Output("", INT8))
    return replace(query, body=replace(body, targets=tuple(targets)), outputs=tuple(outputs)), tuple(places)
