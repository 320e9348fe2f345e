"""Comparison, casts, concatenation and path updates of jsonb values.

Source: PostgreSQL 15, section 9.16, and `jsonfuncs.c` for what happens beyond the ends of arrays.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from json.encoder import encode_basestring
from typing import Any

from query.context import interrupts
from query.errors import SqlError
from query.functions.json_access import kind
from query.functions.library import Library, Scalar
from query.functions.numerics import LIBRARY as NUMERICS
from query.types import Value
from query.values.array_form import unpack
from query.values.json_form import Json, decode, ordered, parsed, scalar, write
from query.values.keys import json_key

LIBRARY = Library()

_TESTS: dict[str, Callable[[bytes, bytes], bool]] = {
    "eq": lambda a, b: a == b,
    "ne": lambda a, b: a != b,
    "lt": lambda a, b: a < b,
    "le": lambda a, b: a <= b,
    "gt": lambda a, b: a > b,
    "ge": lambda a, b: a >= b,
}
for _name, _test in _TESTS.items():
    LIBRARY.add(f"jsonb_{_name}", Scalar(lambda a, b, test=_test: int(test(json_key(a), json_key(b)))))


@LIBRARY.scalar("jsonb_cmp")
def compare(first: str, second: str) -> int:
    one, other = json_key(first), json_key(second)
    return (one > other) - (one < other)


_CASTS = {
    "bool": ("boolean", ""),
    "numeric": ("numeric", ""),
    "int2": ("smallint", "numeric_int2"),
    "int4": ("integer", "numeric_int4"),
    "int8": ("bigint", "numeric_int8"),
    "float4": ("real", "numeric_float4"),
    "float8": ("double precision", "numeric_float8"),
}


def _cast(type_name: str, function: str) -> Scalar:
    through = NUMERICS.known[function] if function else None
    through = through if isinstance(through, Scalar) else getattr(through, "otherwise", None)
    wanted = "boolean" if type_name == "boolean" else "number"

    def cast(document: str) -> Value:
        if (found := kind(document)) != wanted:
            shown = {"number": "numeric"}.get(found, found)
            raise SqlError("22023", f"cannot cast jsonb {shown} to type {type_name}")
        if wanted == "boolean":
            return int(document == "true")
        return document if through is None else through.call(document)

    return Scalar(cast)


for _name, (_type_name, _function) in _CASTS.items():
    LIBRARY.add(f"jsonb_{_name}", _cast(_type_name, _function))


@LIBRARY.scalar("jsonb_concat")
def concat(first: str, second: str) -> str:
    one, other = parsed(first), parsed(second)
    if isinstance(one, dict) and isinstance(other, dict):
        return write(ordered({**one, **other}))
    joined: list[Json] = []
    for value in (one, other):
        joined += value if isinstance(value, list) else [value]
    return write(joined)


def _no_scalar(document: str, what: str = "cannot delete from scalar") -> Any:
    found = parsed(document)
    if not isinstance(found, dict | list):
        raise SqlError("22023", what)
    return found


@LIBRARY.scalar("jsonb_delete")
def delete(document: str, key: str) -> str:
    return _without(document, (key,))


def _without(document: str, keys: Sequence[Value]) -> str:
    found = _no_scalar(document)
    if isinstance(found, dict):
        return write({key: value for key, value in interrupts.checked(found.items()) if key not in keys})
    return write([item for item in interrupts.checked(found) if not (isinstance(item, str) and item in keys)])


LIBRARY.add("jsonb_delete_array", Scalar(lambda document, keys: _without(document, unpack(keys)[1])))


@LIBRARY.scalar("jsonb_delete_idx")
def delete_index(document: str, index: int) -> str:
    found = _no_scalar(document)
    if isinstance(found, dict):
        raise SqlError("22023", "cannot delete from object using integer index")
    if -len(found) <= index < len(found):
        place = index % len(found)
        return write(found[:place] + found[place + 1 :])
    return document


_INDEX = re.compile(r"[ \t\n\r\f\v]*[-+]?\d+", re.ASCII)

Change = Callable[[Json, str | int, bool], Json]
"""What becomes of an object or an array at a key or an index; the last says whether there is something."""


def _changed(document: Json, path: Sequence[Value], depth: int, change: Change) -> Json:
    """A document that is changed at the end of a path; where the path leads nowhere, it is as it was."""
    step = path[depth]
    if step is None:
        raise SqlError("22004", f"path element at position {depth + 1} is null")
    if not isinstance(document, dict | list):
        return document
    last = depth + 1 == len(path)
    if isinstance(document, dict):
        key = str(step)
        if last:
            return change(document, key, key in document)
        if key not in document:
            return document
        return {**document, key: _changed(document[key], path, depth + 1, change)}
    if not _INDEX.fullmatch(str(step)) or not -(2**31) <= int(step) < 2**31:
        raise SqlError("22P02", f'path element at position {depth + 1} is not an integer: "{step!s}"')
    place = int(step) + (len(document) if int(step) < 0 else 0)
    there = 0 <= place < len(document)
    if last:
        return change(document, max(min(place, len(document)), -1), there)
    if not there:
        return document
    return [*document[:place], _changed(document[place], path, depth + 1, change), *document[place + 1 :]]


def _set(value: Json, *, create: bool) -> Change:
    def change(holder: Json, where: str | int, there: bool) -> Json:
        if not there and not create:
            return holder
        if isinstance(holder, dict):
            return ordered({**holder, str(where): value})
        assert isinstance(holder, list) and isinstance(where, int), "an array is changed at an index"
        if there:
            return [*holder[:where], value, *holder[where + 1 :]]
        return [value, *holder] if where < 0 else [*holder, value]

    return change


def _insert(value: Json, *, after: bool) -> Change:
    def change(holder: Json, where: str | int, there: bool) -> Json:
        if isinstance(holder, dict):
            if there:
                hint = "Try using the function jsonb_set to replace key value."
                raise SqlError("22023", "cannot replace existing key", hint=hint)
            return ordered({**holder, str(where): value})
        assert isinstance(holder, list) and isinstance(where, int), "an array is changed at an index"
        place = max(where + (after and there), 0)
        return [*holder[:place], value, *holder[place:]]

    return change


def _drop(holder: Json, where: str | int, there: bool) -> Json:
    if not there:
        return holder
    if isinstance(holder, dict):
        return {key: value for key, value in interrupts.checked(holder.items()) if key != where}
    assert isinstance(holder, list) and isinstance(where, int), "an array is changed at an index"
    return holder[:where] + holder[where + 1 :]


def _path(path: bytes) -> list[Value]:
    dimensions, steps = unpack(path)
    if len(dimensions) > 1:
        raise SqlError("2202E", "wrong number of array subscripts")
    return steps


@LIBRARY.scalar("jsonb_set")
def set_(document: str, path: bytes, value: str, create: int) -> str:
    steps = _path(path)
    found = _no_scalar(document, "cannot set path in scalar")
    if not steps or (not found and not create):
        return document
    return write(_changed(found, steps, 0, _set(parsed(value), create=bool(create))))


@LIBRARY.scalar("jsonb_insert")
def insert(document: str, path: bytes, value: str, after: int) -> str:
    steps = _path(path)
    found = _no_scalar(document, "cannot set path in scalar")
    return write(_changed(found, steps, 0, _insert(parsed(value), after=bool(after)))) if steps else document


@LIBRARY.scalar("jsonb_delete_path")
def delete_path(document: str, path: bytes) -> str:
    steps = _path(path)
    found = _no_scalar(document, "cannot delete path in scalar")
    return write(_changed(found, steps, 0, _drop)) if steps and found else document


@LIBRARY.scalar("jsonb_set_lax", strict=False)
def set_lax(
    document: str | None, path: bytes | None, value: str | None, create: int | None, treatment: str | None
) -> str | None:
    """`jsonb_set`, where somebody has thought about what a NULL for the new value means."""
    if document is None or path is None or create is None:
        return None
    if value is not None and treatment is not None:
        return set_(document, path, value, create)
    if treatment not in ("raise_exception", "use_json_null", "delete_key", "return_target"):
        what = 'null_value_treatment must be "delete_key", "return_target", "use_json_null", or "raise_exception"'
        raise SqlError("22023", what)
    if treatment == "raise_exception":
        detail = 'Exception was raised because null_value_treatment is "raise_exception".'
        hint = "To avoid, either change the null_value_treatment argument or ensure that an SQL NULL is not passed."
        raise SqlError("22004", "JSON value must not be null", detail=detail, hint=hint)
    if treatment == "use_json_null":
        return set_(document, path, "null", create)
    return delete_path(document, path) if treatment == "delete_key" else document


def _stripped(value: Json) -> Json:
    if isinstance(value, dict):
        return {key: _stripped(member) for key, member in interrupts.checked(value.items()) if member is not None}
    return [_stripped(item) for item in interrupts.checked(value)] if isinstance(value, list) else value


LIBRARY.add("jsonb_strip_nulls", Scalar(lambda document: write(_stripped(parsed(document)))))


class _Number(str):
    """A JSON number as its original text, which the json type preserves."""


class _Object(list[tuple[str, Any]]):
    """A JSON object as a list of members, preserving order and duplicate keys."""


_AS_WRITTEN = json.JSONDecoder(parse_int=_Number, parse_float=_Number, object_pairs_hook=_Object)


def _compact(value: Any) -> str:
    if isinstance(value, _Object):
        inner = (
            f"{encode_basestring(key)}:{_compact(member)}"
            for key, member in interrupts.checked(value)
            if member is not None
        )
        return f"{{{','.join(inner)}}}"
    if isinstance(value, list):
        return f"[{','.join(map(_compact, interrupts.checked(value)))}]"
    return str(value) if isinstance(value, _Number) else scalar(value)


LIBRARY.add("json_strip_nulls", Scalar(lambda document: _compact(decode(_AS_WRITTEN, document))))


def _pretty(value: Json, indent: str) -> str:
    if not isinstance(value, dict | list):
        return scalar(value)
    inner = indent + "    "
    if isinstance(value, dict):
        lines = [
            f"{inner}{encode_basestring(key)}: {_pretty(member, inner)}"
            for key, member in interrupts.checked(value.items())
        ]
    else:
        lines = [inner + _pretty(item, inner) for item in interrupts.checked(value)]
    opening, closing = "{}" if isinstance(value, dict) else "[]"
    return "\n".join([opening, *([",\n".join(lines)] if lines else []), indent + closing])


LIBRARY.add("jsonb_pretty", Scalar(lambda document: _pretty(parsed(document), "")))
