"""In `INSERT … SELECT $1`, a parameter without a type takes the type of its column."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from query.bound.bound import Bound, BoundQuery, BoundSelect, Input
from query.types import UNKNOWN


def with_typed_parameters(
    query: BoundQuery, types: Sequence[int], wanted: Callable[[Bound, int, int], Bound]
) -> BoundQuery:
    """Give each such parameter its type. `wanted` takes a value, a type and a position in the statement."""
    if not isinstance(query.body, BoundSelect):
        return query
    targets, outputs = list(query.body.targets), list(query.outputs)
    for place, (output, type_) in enumerate(zip(query.outputs, types, strict=False)):
        if output.type == UNKNOWN and isinstance(targets[place], Input):
            targets[place] = wanted(targets[place], type_, 0)
            outputs[place] = replace(output, type=type_)
    return replace(query, body=replace(query.body, targets=tuple(targets)), outputs=tuple(outputs))
