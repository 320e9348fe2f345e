"""`ARRAY[1, 'NaN']::float8[]`: the type is that of each item, so they need none in common.

Source: PostgreSQL 15, section 4.2.12.
"""

from __future__ import annotations

from dataclasses import replace

from query.parse import tree


def with_cast_items(cast: tree.Cast) -> tree.Expression:
    """The operand of a cast to an array; if it lists constants, at any depth, those are cast before.

    Of other items nobody knows yet whether they are arrays themselves.
    """
    operand = cast.operand
    if not isinstance(operand, tree.Array) or not isinstance(operand.items, tuple) or not cast.type.dimensions:
        return operand
    if not any(isinstance(item, tree.Array) or _is_single(item) for item in operand.items):
        return operand
    is_nested = any(isinstance(item, tree.Array) for item in operand.items)
    type_ = cast.type if is_nested else replace(cast.type, dimensions=0)
    return replace(operand, items=tuple(replace(cast, operand=item, type=type_) for item in operand.items))


def _is_single(item: tree.Expression) -> bool:
    """Whether it is certainly no array: a text or NULL may stand for one."""
    return isinstance(item, tree.Literal) and item.kind not in ("string", "null")
