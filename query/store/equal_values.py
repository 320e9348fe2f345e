"""What equal documents, and equal arrays, have in common: `[1.0]` is the same key as `[1]`, and `{-0}` as `{0}`.

SQLite cannot say that by itself, so their indexes are on a function of ours. What it gives lies in them: it must never
give anything else for the same value.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

import apsw
import msgpack

from query import types
from query.types import ELEMENT_OF, Value
from query.values.letter_case import folded_case

FUNCTION = "canonical"

_STRING_OR_FRACTION = re.compile(r'"(?:[^"\\]++|\\.)*+"|(\.\d+)')


def _without_zeros(text: str) -> str:
    if "." not in text:
        return text
    return _STRING_OR_FRACTION.sub(lambda found: found[1].rstrip("0").rstrip(".") if found[1] else found[0], text)


def _without_case(text: Value) -> Value:
    return folded_case(text) if isinstance(text, str) else text


def _without_sign(number: float | str) -> float | str:
    return number if isinstance(number, str) else number + 0.0


_ELEMENTS: dict[int, Callable[[Any], Value]] = {
    types.JSONB: _without_zeros,
    types.CITEXT: _without_case,
    types.NUMERIC: _without_zeros,
    types.FLOAT4: _without_sign,
    types.FLOAT8: _without_sign,
    types.INTERVAL: lambda interval: interval[:16],
}

TYPES = frozenset(
    (types.JSONB, types.CITEXT, *(array for array, element in ELEMENT_OF.items() if element in _ELEMENTS))
)


def canonical(type_: Any, value: Any) -> Any:
    """One form for all values of one of `TYPES` that are equal."""
    if value is None:
        return None
    try:
        if type_ in (types.JSONB, types.CITEXT):
            return _ELEMENTS[type_](value)
        dimensions, elements = msgpack.unpackb(value)
        of_element = _ELEMENTS[ELEMENT_OF[type_]]
        return msgpack.packb([dimensions, [None if each is None else of_element(each) for each in elements]])
    except (TypeError, ValueError):  # while a column gets another type, its indexes meet values of both
        return value


def provide(connection: apsw.Connection) -> None:
    """For whoever writes such an index, copies it, or looks something up in it."""
    function: Callable[..., Any] = canonical
    connection.create_scalar_function(FUNCTION, function, 2, deterministic=True)
