"""Converts between Python's values and PostgreSQL's text format.

Source: PostgreSQL manual, sections 8.4 (binary data), 8.5 (dates and times) and 8.15.6 (array syntax).
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Any
from uuid import UUID, uuid4

from freecloud.errors import UsageError

Decoder = Callable[[str], Any]

_INTERVAL = re.compile(
    r"(?:([+-]?\d+) years? ?)?(?:([+-]?\d+) mons? ?)?(?:([+-]?\d+) days? ?)?(?:([+-]?)(\d+):(\d\d):(\d\d(?:\.\d+)?))?"
)
_ARRAY_TOKEN = re.compile(r'[{}]|"((?:[^"\\]+|\\.)*+)"|[^{},"]+', re.DOTALL)
_ESCAPED = re.compile(r"\\(.)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Json:
    """Marks a parameter as JSON. A dict needs no mark; a list is otherwise an array, and None is NULL."""

    value: Any


@dataclass(frozen=True, slots=True)
class Interval:
    """An interval that a `timedelta` cannot hold, because a month has no fixed length."""

    months: int = 0
    days: int = 0
    microseconds: int = 0


def encode(value: object) -> str | None:
    """Return the text of a parameter, or None for NULL."""
    match value:
        case Enum():
            return encode(value.value)
        case None | str():
            return value
        case bool():
            return "true" if value else "false"
        case float():
            return json.dumps(value)  # also spells NaN and Infinity as PostgreSQL does
        case int() | Decimal() | UUID():
            return str(value)
        case date() | time():
            return value.isoformat()
        case timedelta():
            sign, size = -1 if value.days < 0 else 1, abs(value)
            return encode(Interval(0, sign * size.days, sign * (size.seconds * 10**6 + size.microseconds)))
        case Interval():
            return f"{value.months:+} months {value.days:+} days {value.microseconds:+} microseconds"
        case bytes() | bytearray() | memoryview():
            return "\\x" + value.hex()
        case dict() | Json():
            try:
                return _encode_json(value.value if isinstance(value, Json) else value)
            except (TypeError, ValueError) as error:
                raise UsageError("cannot send a parameter as JSON", why=str(error)) from error
        case list() | tuple():
            return "{" + ",".join(map(_encode_element, value)) + "}"
    raise UsageError(f"cannot send a parameter of type {type(value).__name__}", hint="convert it to a string")


def type_of(value: object) -> str | None:
    """Return the type of a parameter, or None if the statement decides it, as it does for a string."""
    match value:
        case Enum():
            return type_of(value.value)
        case bool():
            return "bool"
        case int():
            return "int4" if -(2**31) <= value < 2**31 else "int8" if -(2**63) <= value < 2**63 else "numeric"
        case datetime() | time():
            return ("time" if isinstance(value, time) else "timestamp") + "tz" * (value.utcoffset() is not None)
    return next((name for name, classes in _TYPES.items() if isinstance(value, classes)), None)


def _encode_json(value: object) -> str:
    mark = uuid4().hex

    def marked(number: object) -> str:
        if not isinstance(number, Decimal) or not number.is_finite():
            raise TypeError(f"JSON has no form for this {type(number).__name__}")
        return f"{mark}{number}"

    first, *rest = json.dumps(value, allow_nan=False, default=marked).split(f'"{mark}')
    return first + "".join(part.replace('"', "", 1) for part in rest)


def _exact_number(text: str) -> float | Decimal:
    """Read a JSON number as a float, unless that would round it."""
    number = float(text)
    return number if Decimal(repr(number)) == Decimal(text) else Decimal(text)


def _encode_element(value: object) -> str:
    if (text := encode(value)) is None:
        return "NULL"
    return text if isinstance(value, list | tuple) else '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def decoder(type_name: str) -> Decoder:
    """Return the function that reads values of a type. A type that Python lacks stays text."""
    if type_name.startswith("_") and type_name != "_box":  # the only array type with another delimiter
        return partial(_decode_array, decoder(type_name[1:]))
    return _DECODERS.get(type_name, str)


def _or_text(decode: Decoder, text: str) -> Any:
    """Keep a value that Python cannot hold as text, such as `infinity` or a date before the year 1."""
    try:
        return decode(text)
    except ValueError, OverflowError:
        return text


def _decode_interval(text: str) -> timedelta | Interval:
    if (found := _INTERVAL.fullmatch(text)) is None:
        raise ValueError(text)
    years, months, days, hours, minutes = (int(found[group] or 0) for group in (1, 2, 3, 5, 6))
    microseconds = (hours * 60 + minutes) * 60 * 10**6 + round(float(found[7] or 0) * 10**6)
    microseconds *= -1 if found[4] == "-" else 1
    if years or months:
        return Interval(years * 12 + months, days, microseconds)
    return timedelta(days=days, microseconds=microseconds)


def _decode_bytes(text: str) -> bytes:
    if text.startswith("\\x"):
        return bytes.fromhex(text[2:])
    return codecs.decode(text, "unicode_escape").encode("latin-1")  # bytea_output = escape


def _decode_array(decode: Decoder, text: str) -> list[Any]:
    stack: list[list[Any]] = [[]]
    for token in _ARRAY_TOKEN.finditer(text, text.index("{")):  # skips bounds such as [0:1]=
        if token[0] == "{":
            stack.append([])
        elif token[0] == "}":
            stack[-2].append(stack[-1])
            stack.pop()
        elif token[1] is not None:
            stack[-1].append(decode(_ESCAPED.sub(r"\1", token[1])))
        else:
            stack[-1].append(None if token[0] == "NULL" else decode(token[0]))
    array: list[Any] = stack[0][0]
    return array


_TYPES: dict[str, type | tuple[type, ...]] = {
    "float8": float,
    "numeric": Decimal,
    "uuid": UUID,
    "date": date,
    "interval": (timedelta, Interval),
    "bytea": (bytes, bytearray, memoryview),
    "array": (list, tuple),
}
_DECODERS: dict[str, Decoder] = {
    "bool": "t".__eq__,
    **dict.fromkeys(("int2", "int4", "int8", "oid"), int),
    **dict.fromkeys(("float4", "float8"), float),
    "numeric": Decimal,
    "uuid": UUID,
    "bytea": _decode_bytes,
    **dict.fromkeys(("json", "jsonb"), json.JSONDecoder(parse_float=_exact_number).decode),
    "date": partial(_or_text, date.fromisoformat),
    **dict.fromkeys(("time", "timetz"), partial(_or_text, time.fromisoformat)),
    **dict.fromkeys(("timestamp", "timestamptz"), partial(_or_text, datetime.fromisoformat)),
    "interval": partial(_or_text, _decode_interval),
}
