"""Bind casts of ARRAY constructors, such as `ARRAY[1, 'NaN']::float8[]`.

Each element is cast separately, so the elements need no common type.

Source: PostgreSQL 15, section 4.2.12.
"""

from __future__ import annotations

from dataclasses import replace

from query.bind.coercions import Coercions
from query.bound.bound import Apply, Bound, Constant
from query.parse import tree
from query.resolution.casts import VECTORS, cast_refusal
from query.resolution.casts import Context as Occasion
from query.resolution.types import format_type, type_of
from query.types import TEXT, UNKNOWN, enum_of


def with_cast_items(cast: tree.Cast) -> tree.Expression:
    """The operand of a cast to an array; if it lists nothing but constants, at any depth, those are cast before.

    Of other items nobody knows yet whether they are arrays themselves, nor of texts and NULLs alone.
    """
    operand = cast.operand
    if not isinstance(operand, tree.Array) or not isinstance(operand.items, tuple) or not cast.type.dimensions:
        return operand
    if all(isinstance(item, tree.Array) for item in operand.items):
        type_ = cast.type
    elif _are_single(operand.items):
        type_ = replace(cast.type, dimensions=0)
    else:
        return operand
    return replace(operand, items=tuple(replace(cast, operand=item, type=type_) for item in operand.items))


def each_cast(coercions: Coercions, items: list[Bound], array: int) -> list[Bound]:
    """Those other items, once they are bound: if their types differ, the way through a common one would change them."""
    types = {item.type for item in items if item != Constant(UNKNOWN, None)}
    # Labels are constants of the enum, and follow RENAME VALUE. No array can be cast to a vector as a whole.
    if len(types) < 2 and not enum_of(array) and array not in VECTORS:
        return items
    target = array if any(type_of(type_).element for type_ in types) else type_of(array).element
    found = []
    for item in items:
        if (cast := coercions.cast(item, target, Occasion.EXPLICIT)) is None:
            raise cast_refusal(item.type, target)
        found.append(cast)
    return found


def as_vector(array: Bound, cast_to: int) -> Bound:
    """Convert an ARRAY constructor that is cast to oidvector or int2vector; return any other one unchanged."""
    if cast_to not in VECTORS or array.type == cast_to:
        return array
    return Apply(cast_to, "array_as_vector", (array, Constant(TEXT, format_type(cast_to))))


def _are_single(items: tuple[tree.Expression, ...]) -> bool:
    kinds = [item.kind for item in items if isinstance(item, tree.Literal)]
    return len(kinds) == len(items) and not {"string", "null"}.issuperset(kinds)
