"""Convert SQL values to JSON, and build JSON arrays and objects.

Source: PostgreSQL 15, section 9.16, and `json.c` for whitespace.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from json.encoder import encode_basestring
from typing import cast

from query import types
from query.context import interrupts
from query.context.settings import DEFAULT_SETTINGS, Settings, StatementContext
from query.errors import SqlError
from query.functions.library import Aggregate, Library, Scalar
from query.types import ELEMENT_OF, Value
from query.values.array_form import unpack
from query.values.arrays import braced
from query.values.calendar import EARLY, LATE, SECOND_US
from query.values.codecs import codec_of
from query.values.dates import write_offset, write_timestamp
from query.values.json_form import Json, ordered, parsed, read, write
from query.values.numerics import parsed as parsed_number
from query.values.record_form import unpack as unpack_record
from query.values.zones import session_zone

LIBRARY = Library()

Kinds = tuple[int, ...]

_NUMBERS = {types.INT2, types.INT4, types.INT8, types.FLOAT4, types.FLOAT8, types.NUMERIC}
_DOCUMENTS = {types.JSON, types.JSONB}


def shown(type_: int, value: Value, settings: Settings) -> str:
    """As it stands in a JSON string, or as a number; times after ISO 8601, whatever the DateStyle."""
    if type_ == types.BOOL:
        return "true" if value else "false"
    if type_ in (types.TIMESTAMP, types.TIMESTAMPTZ) and value not in (LATE, EARLY):
        assert isinstance(value, int)
        offset = ""
        if type_ == types.TIMESTAMPTZ:
            east = session_zone(settings).offset_at(value)
            value += east * SECOND_US
            offset = write_offset(east)
            offset += ":00" if len(offset) == 3 else ""
        moment, before, _ = write_timestamp(value, -1, DEFAULT_SETTINGS).partition(" BC")
        return moment.replace(" ", "T") + offset + before
    return codec_of(type_).write_text(value, -1, DEFAULT_SETTINGS if type_ == types.DATE else settings)


def as_json(type_: int, value: Value, settings: Settings) -> str:
    """The text of a value in a json document."""
    if value is None:
        return "null"
    if type_ in _DOCUMENTS:
        return str(value)
    if type_ in ELEMENT_OF:
        return _array(type_, value, settings)
    if type_ == types.RECORD:
        return _record(value, settings)
    text = shown(type_, value, settings)
    if type_ == types.BOOL or (type_ in _NUMBERS and text[-1].isdigit()):  # not NaN, nor Infinity
        return text
    return encode_basestring(text)


def _array(type_: int, value: Value, settings: Settings, comma: str = ",") -> str:
    dimensions, elements = unpack(value)
    texts = [as_json(ELEMENT_OF[type_], item, settings) for item in interrupts.checked(elements)]
    lengths = [length for _, length in dimensions]
    inner = [
        braced(texts[start : start + size], lengths[1:], "[", ",", "]")
        for start, size in interrupts.checked(_rows(texts, lengths))
    ]
    return f"[{comma.join(inner)}]" if len(lengths) > 1 else f"[{comma.join(texts)}]"


def _record(value: Value, settings: Settings, comma: str = ",") -> str:
    members = (
        f"{encode_basestring(name)}:{as_json(type_, item, settings)}"
        for (name, type_), item in zip(*unpack_record(value), strict=True)
    )
    return f"{{{comma.join(members)}}}"


def _rows(texts: Sequence[str], lengths: Sequence[int]) -> Sequence[tuple[int, int]]:
    """Where each part of the first dimension begins, and how long it is."""
    size = len(texts) // lengths[0] if lengths else 1
    return [(start, size) for start in interrupts.checked(range(0, len(texts), size))]


def as_document(type_: int, value: Value, settings: Settings) -> Json:
    """The same for jsonb."""
    if value is None:
        return None
    if type_ == types.JSONB:
        return parsed(str(value))
    if type_ == types.BOOL:
        return bool(value)
    if type_ in ELEMENT_OF or type_ in (types.JSON, types.RECORD):
        return read(as_json(type_, value, settings))
    text = shown(type_, value, settings)
    return parsed_number(text) if type_ in _NUMBERS and text[-1].isdigit() else text


def key_text(type_: int, value: Value, settings: Settings) -> str:
    if type_ in _DOCUMENTS or type_ in ELEMENT_OF or type_ == types.RECORD:
        raise SqlError("22023", "key value must be scalar, not array, composite, or json")
    return shown(type_, value, settings)


@LIBRARY.scalar("to_json", "array_to_json", "row_to_json", typed=True, momentary=True)
def to_json(moment: StatementContext, kinds: Kinds, value: Value) -> str:
    return as_json(kinds[0], value, moment.settings)


@LIBRARY.scalar("to_jsonb", typed=True, momentary=True)
def to_jsonb(moment: StatementContext, kinds: Kinds, value: Value) -> str:
    return write(as_document(kinds[0], value, moment.settings))


@LIBRARY.scalar("array_to_json_pretty", typed=True, momentary=True)
def array_to_json_pretty(moment: StatementContext, kinds: Kinds, array: bytes, pretty: int) -> str:
    """With a line for each part of the first dimension."""
    return _array(kinds[0], array, moment.settings, ",\n " if pretty else ",")


@LIBRARY.scalar("row_to_json_pretty", momentary=True)
def row_to_json_pretty(moment: StatementContext, record: bytes, pretty: int) -> str:
    return _record(record, moment.settings, ",\n " if pretty else ",")


def _pairs(name: str, kinds: Kinds, values: Sequence[Value], null_key: str) -> Sequence[tuple[int, Value, int, Value]]:
    """Type and value of each key, then those of what it stands for."""
    if len(values) % 2:
        hint = f"The arguments of {name}() must consist of alternating keys and values."
        raise SqlError("22023", "argument list must have even number of elements", hint=hint)
    if None in values[::2]:
        place = 2 * values[::2].index(None) + 1
        hint = "Object keys should be text." if "cannot" in null_key else ""
        raise SqlError("22023", null_key.format(place), hint=hint)
    return list(zip(kinds[::2], values[::2], kinds[1::2], values[1::2], strict=True))


@LIBRARY.scalar("json_build_object", "json_build_object_noargs", strict=False, typed=True, momentary=True)
def json_build_object(moment: StatementContext, kinds: Kinds, *values: Value) -> str:
    pairs = _pairs("json_build_object", kinds, values, "argument {} cannot be null")
    settings = moment.settings
    members = (
        f"{encode_basestring(key_text(key_type, key, settings))} : {as_json(type_, value, settings)}"
        for key_type, key, type_, value in pairs
    )
    return f"{{{', '.join(members)}}}"


@LIBRARY.scalar("jsonb_build_object", "jsonb_build_object_noargs", strict=False, typed=True, momentary=True)
def jsonb_build_object(moment: StatementContext, kinds: Kinds, *values: Value) -> str:
    pairs = _pairs("jsonb_build_object", kinds, values, "argument {}: key must not be null")
    settings = moment.settings
    return write(ordered({key_text(k, key, settings): as_document(t, value, settings) for k, key, t, value in pairs}))


@LIBRARY.scalar("json_build_array", "json_build_array_noargs", strict=False, typed=True, momentary=True)
def json_build_array(moment: StatementContext, kinds: Kinds, *values: Value) -> str:
    texts = (as_json(type_, value, moment.settings) for type_, value in zip(kinds, values, strict=True))
    return f"[{', '.join(texts)}]"


@LIBRARY.scalar("jsonb_build_array", "jsonb_build_array_noargs", strict=False, typed=True, momentary=True)
def jsonb_build_array(moment: StatementContext, kinds: Kinds, *values: Value) -> str:
    return write([as_document(type_, value, moment.settings) for type_, value in zip(kinds, values, strict=True)])


def _object_of(keys: Sequence[Value], values: Sequence[Value]) -> list[tuple[str, str | None]]:
    if None in keys:
        raise SqlError("22004", "null value not allowed for object key")
    return [
        (str(key), None if value is None else str(value))
        for key, value in zip(interrupts.checked(keys), values, strict=True)
    ]


def _of_one(array: bytes) -> list[tuple[str, str | None]]:
    """{key, value, key, value …}, or {{key, value}, …}"""
    dimensions, elements = unpack(array)
    if len(dimensions) == 1 and len(elements) % 2:
        raise SqlError("2202E", "array must have even number of elements")
    if len(dimensions) == 2 and dimensions[1][1] != 2:
        raise SqlError("2202E", "array must have two columns")
    if len(dimensions) > 2:
        raise SqlError("2202E", "wrong number of array subscripts")
    return _object_of(elements[::2], elements[1::2])


def _of_two(keys: bytes, values: bytes) -> list[tuple[str, str | None]]:
    (shape, names), (other_shape, members) = unpack(keys), unpack(values)
    if len(shape) > 1 or len(shape) != len(other_shape):
        raise SqlError("2202E", "wrong number of array subscripts")
    if len(names) != len(members):
        raise SqlError("2202E", "mismatched array dimensions")
    return _object_of(names, members)


def _written(members: list[tuple[str, str | None]]) -> str:
    texts = (
        f"{encode_basestring(key)} : {'null' if value is None else encode_basestring(value)}"
        for key, value in interrupts.checked(members)
    )
    return f"{{{', '.join(texts)}}}"


LIBRARY.add("json_object", Scalar(lambda array: _written(_of_one(array))))
LIBRARY.add("json_object_two_arg", Scalar(lambda keys, values: _written(_of_two(keys, values))))
LIBRARY.add("jsonb_object", Scalar(lambda array: write(ordered(dict(_of_one(array))))))
LIBRARY.add("jsonb_object_two_arg", Scalar(lambda keys, values: write(ordered(dict(_of_two(keys, values))))))


class _Collected:
    """The accumulator for aggregates such as `json_agg`, which collect rows into one JSON array or object."""

    def __init__(self, one: Callable[..., object], together: Callable[[list[object]], str]) -> None:
        self.one = one
        self.together = together
        self.rows: list[object] = []

    def step(self, *arguments: Value) -> None:
        self.rows.append(self.one(*arguments))

    def final(self) -> Value:
        return self.together(self.rows) if self.rows else None


def _json_agg(moment: StatementContext, kinds: Kinds) -> _Collected:
    # Arrays and records have a line each.
    line = "\n " if kinds[0] in ELEMENT_OF or kinds[0] == types.RECORD else ""

    def together(rows: list[object]) -> str:
        first, *others = map(str, rows)
        return (
            "["
            + first
            + "".join(f", {'' if other == 'null' else line}{other}" for other in interrupts.checked(others))
            + "]"
        )

    return _Collected(lambda value: as_json(kinds[0], value, moment.settings), together)


def _jsonb_agg(moment: StatementContext, kinds: Kinds) -> _Collected:
    return _Collected(
        lambda value: as_document(kinds[0], value, moment.settings), lambda rows: write(cast("Json", rows))
    )


def _checked_key(moment: StatementContext, kinds: Kinds, key: Value) -> str:
    if key is None:
        raise SqlError("22023", "field name must not be null")
    return key_text(kinds[0], key, moment.settings)


def _json_object_agg(moment: StatementContext, kinds: Kinds) -> _Collected:
    def one(key: Value, value: Value) -> str:
        return f"{encode_basestring(_checked_key(moment, kinds, key))} : {as_json(kinds[1], value, moment.settings)}"

    return _Collected(one, lambda rows: f"{{ {', '.join(map(str, rows))} }}")


def _jsonb_object_agg(moment: StatementContext, kinds: Kinds) -> _Collected:
    def one(key: Value, value: Value) -> tuple[str, Json]:
        return _checked_key(moment, kinds, key), as_document(kinds[1], value, moment.settings)

    return _Collected(one, lambda rows: write(ordered(dict(cast("list[tuple[str, Json]]", rows)))))


for _name, _make in {
    "json_agg(anyelement)": _json_agg,
    "jsonb_agg(anyelement)": _jsonb_agg,
    "json_object_agg(any,any)": _json_object_agg,
    "jsonb_object_agg(any,any)": _jsonb_object_agg,
}.items():
    LIBRARY.add(_name, Aggregate(_make, strict=False, typed=True, momentary=True))
