"""Canonical forms for equal jsonb, citext and array values: `[1.0]` is the same key as `[1]`, and `{-0}` as `{0}`.

SQLite cannot compare these types, so their indexes are built on a custom function. Its results are stored in the
indexes, so they must never change for a given value.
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
    """Return the canonical form that all equal values of a jsonb, citext or array type (`TYPES`) share."""
    if value is None:
        return None
    try:
        if type_ in (types.JSONB, types.CITEXT):
            return _ELEMENTS[type_](value)
        dimensions, elements = msgpack.unpackb(value)
        of_element = _ELEMENTS[ELEMENT_OF[type_]]
        return msgpack.packb([dimensions, [None if each is None else of_element(each) for each in elements]])
    except TypeError, ValueError:  # during ALTER COLUMN TYPE, indexes see values of both types
        return value


def provide(connection: apsw.Connection) -> None:
    """Register the SQLite function that normalises jsonb, citext and array values for use as index keys.

    Every connection that reads, writes or copies such indexes needs it.
    """
    function: Callable[..., Any] = canonical
    connection.create_scalar_function(FUNCTION, function, 2, deterministic=True)
