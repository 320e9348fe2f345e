"""`ARRAY[1, 'NaN']::float8[]`: the type is that of each item, so they need none in common.

Source: PostgreSQL 15, section 4.2.12.
"""

from __future__ import annotations

from dataclasses import replace

from query.parse import tree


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


def _are_single(items: tuple[tree.Expression, ...]) -> bool:
    kinds = [item.kind for item in items if isinstance(item, tree.Literal)]
    return len(kinds) == len(items) and not {"string", "null"}.issuperset(kinds)
