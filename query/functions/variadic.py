"""Variants of variadic functions that take their arguments as an array, as in `concat(VARIADIC array)`.

Each is registered under the function's name plus the `VARIADIC` suffix, and takes the array as its last argument.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.context.settings import StatementContext
from query.functions.all import find
from query.functions.library import VARIADIC, Library, Scalar
from query.types import ELEMENT_OF, Value
from query.values.array_form import unpack

LIBRARY = Library()

NAMES = (
    *("pg_num_nulls", "pg_num_nonnulls", "text_concat", "text_concat_ws", "text_format"),
    *("json_build_array", "json_build_object", "jsonb_build_array", "jsonb_build_object"),
)


def _spread(name: str) -> Scalar:
    def call(moment: StatementContext, kinds: Sequence[int], *arguments: Value) -> Value:
        base = find(name)
        assert isinstance(base, Scalar), "all of them are in Python"
        *before, array = arguments
        if array is None and name != "text_format":
            return None
        elements = [] if array is None else unpack(array)[1]
        told: list[object] = [moment] if base.momentary else []
        if base.typed:
            told.append((*kinds[:-1], *[ELEMENT_OF[kinds[-1]]] * len(elements)))
        return base.call(*told, *before, *elements)

    return Scalar(call, strict=False, momentary=True, typed=True)


for _name in NAMES:
    LIBRARY.add(_name + VARIADIC, _spread(_name))
