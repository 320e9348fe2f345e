"""Order-preserving byte keys, for types whose stored form does not sort correctly and for containers of them.

Equal values, such as the numerics 1.0 and 1.00, have the same key, so keys also serve for grouping and deduplication.
No key is a prefix of another, so keys can be concatenated.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from decimal import Decimal
from struct import Struct

from query import types
from query.context import interrupts
from query.types import ELEMENT_OF, Value
from query.values.array_form import unpack
from query.values.json_form import Json, parsed
from query.values.letter_case import folded_case
from query.values.record_form import unpack_bare as unpack_record

Key = Callable[[Value], bytes]

_DOUBLE = Struct(">d")
_INVERTED = bytes(range(255, -1, -1))


def whole_key(value: Value) -> bytes:
    return (int(value or 0) + 2**63).to_bytes(9, "big")


def float_key(value: Value) -> bytes:
    if not isinstance(value, int | float):  # NaN is above all numbers
        return b"\xff" * 8
    packed = _DOUBLE.pack(value + 0.0)  # -0 becomes 0
    return packed.translate(_INVERTED) if packed[0] & 128 else bytes((packed[0] | 128,)) + packed[1:]


def text_key(value: Value) -> bytes:
    return str(value).encode() + b"\0"  # no text has a zero


def char_key(value: Value) -> bytes:
    return text_key(str(value).rstrip(" "))


def citext_key(value: Value) -> bytes:
    return text_key(folded_case(str(value)))


def bytes_key(value: Value) -> bytes:
    assert isinstance(value, bytes)
    return value.replace(b"\0", b"\0\xff") + b"\0\0"


def interval_key(value: Value) -> bytes:
    assert isinstance(value, bytes)
    return value[:16]


def numeric_key(value: Value) -> bytes:
    """The sign, where the first digit is, and the digits without zeros at the end; turned round below zero."""
    if value == "NaN":
        return b"\x05"
    return decimal_key(Decimal(str(value)))


def decimal_key(number: Decimal) -> bytes:
    if not number:
        return b"\x02"
    if not number.is_finite():
        return b"\x04" if number > 0 else b"\x00"
    sign, digits, _ = number.as_tuple()
    place = (number.adjusted() + 2**31).to_bytes(4, "big")
    key = place + "".join(map(str, digits)).rstrip("0").encode() + b"\0"
    return b"\x01" + key.translate(_INVERTED) if sign else b"\x03" + key


def json_key(value: Value) -> bytes:
    """Of jsonb. An empty array by itself is below everything, which PostgreSQL keeps as it once was."""
    document = parsed(str(value))
    return b"\0" if document == [] else b"".join(_json(document))


def _json(value: Json) -> Iterator[bytes]:
    # The order of the cases matters: true is an int, too.
    if value is None:
        yield b"\x01"
    elif isinstance(value, str):
        yield b"\x02" + text_key(value)
    elif isinstance(value, bool):
        yield b"\x04\x01" if value else b"\x04\x00"
    elif isinstance(value, int | Decimal):
        yield b"\x03" + decimal_key(Decimal(value))
    elif isinstance(value, list):
        yield b"\x05" + len(value).to_bytes(4, "big")
        for element in interrupts.checked(value):
            yield from _json(element)
    else:
        yield b"\x06" + len(value).to_bytes(4, "big")
        for name, member in interrupts.checked(value.items()):
            yield text_key(name)
            yield from _json(member)


def array_key(element: int) -> Key:
    """By the elements one after the other, then by their number, and by dimensions at last; NULL is above all."""
    key = key_of(element)

    def of_array(value: Value) -> bytes:
        dimensions, elements = unpack(value)
        parts = [b"\x02" if item is None else b"\x01" + key(item) for item in interrupts.checked(elements)]
        shape = [len(dimensions), *(length for _, length in dimensions), *(lower + 2**31 for lower, _ in dimensions)]
        return b"".join(parts) + b"\0" + b"".join(number.to_bytes(4, "big") for number in shape)

    return of_array


def vector_key(value: Value) -> bytes:
    """Of an array of numbers that always has one dimension."""
    return b"".join(b"\x01" + whole_key(item) for item in interrupts.checked(unpack(value)[1])) + b"\0"


def record_key(value: Value) -> bytes:
    fields, values = unpack_record(value)
    keys = (
        b"\x02" if item is None else b"\x01" + key_of(kind)(item)
        for (_, kind), item in zip(fields, values, strict=True)
    )
    return b"".join(keys) + b"\0"


_KEYS: dict[int, Key] = {
    types.RECORD: record_key,
    types.NUMERIC: numeric_key,
    types.BPCHAR: char_key,
    types.CITEXT: citext_key,
    types.JSONB: json_key,
    types.INTERVAL: interval_key,
    types.TIMETZ: bytes_key,
    types.BYTEA: bytes_key,
    types.UUID: bytes_key,
    types.INET: bytes_key,
    types.CIDR: bytes_key,
    types.INT2VECTOR: vector_key,
    types.OIDVECTOR: vector_key,
    **dict.fromkeys((types.FLOAT4, types.FLOAT8), float_key),
    **dict.fromkeys((types.TEXT, types.VARCHAR, types.NAME, types.CHAR, types.UNKNOWN), text_key),
    **dict.fromkeys((types.ACLITEM, types.NODE_TREE), text_key),
}


_SEVERAL_FORMS = {
    types.NUMERIC,
    types.FLOAT4,
    types.FLOAT8,
    types.JSONB,
    types.INTERVAL,
    types.RECORD,
    types.BPCHAR,
    types.CITEXT,
}


def identity_of(type_: int) -> Callable[[Value], Value]:
    """The function that gives the same for equal values, and for them alone: the value itself, for most types."""
    return key_of(type_) if type_ in _SEVERAL_FORMS or type_ in ELEMENT_OF else _itself


def _itself(value: Value) -> Value:
    return value


def key_of(type_: int) -> Key:
    """The function that gives a type's keys."""
    if types.is_enum(type_):
        return bytes_key
    return array_key(ELEMENT_OF[type_]) if type_ in ELEMENT_OF else _KEYS.get(type_, whole_key)
