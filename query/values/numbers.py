"""Text and binary formats of booleans, integers and floats.

Source: PostgreSQL 15, `bool.c`, `int.c`, `numutils.c`, `float.c` and `oid.c`.
"""

from __future__ import annotations

import math
import re
from decimal import Decimal
from struct import Struct, error

from query import types
from query.context.settings import DEFAULT_SETTINGS, Settings
from query.errors import SqlError
from query.types import Value
from query.values import numerics
from query.values.codecs import Codec

BLANKS = " \t\n\v\f\r"
"""What may stand around a number."""


def invalid(kind: str, text: str) -> SqlError:
    """That a text is no value of a type."""
    return SqlError("22P02", f'invalid input syntax for type {kind}: "{text}"')


TRUTHS = {"t", "tr", "tru", "true", "y", "ye", "yes", "on", "1"}
FALSEHOODS = {"f", "fa", "fal", "fals", "false", "n", "no", "of", "off", "0"}


def read_bool(text: str, _typmod: int = -1, _settings: object = None) -> int:
    word = text.strip(BLANKS).lower()
    if word in TRUTHS:
        return 1
    if word in FALSEHOODS:
        return 0
    raise invalid("boolean", text)


_INTEGER = re.compile(r"[ \t\n\v\f\r]*([+-]?[0-9]+)[ \t\n\v\f\r]*")


class IntegerType:
    """Parses and encodes the values of one integer type, checking its range."""

    def __init__(self, name: str, lowest: int, highest: int, layout: str) -> None:
        self.name = name
        self.lowest = lowest
        self.highest = highest
        self.layout = Struct(layout)
        self.codec = Codec(self.read_text, lambda value, _typmod, _settings: str(value), self.read, self.write)

    def read_text(self, text: str, _typmod: int = -1, _settings: object = None) -> int:
        if len(text) < 19 and text.isdigit() and text.isascii() and (plain := int(text)) <= self.highest:
            return plain
        match = _INTEGER.match(text)
        if match is None:
            raise invalid(self.name, text)
        # Beyond this Python itself refuses to read a number, and no type here has as many digits.
        number = int(match[1]) if len(match[1]) < 4000 else math.inf
        if self.lowest <= number <= self.highest:
            if match.end() < len(text):
                raise invalid(self.name, text)
            return int(number)
        # So many digits are too many whatever follows them; PostgreSQL stops there as well.
        raise SqlError("22003", f'value "{text}" is out of range for type {self.name}')

    def read(self, payload: bytes, _typmod: int) -> int:
        return int(unpacked(self.layout, payload))

    def write(self, value: Value, _typmod: int) -> bytes:
        return self.layout.pack(value)


def unpacked(layout: Struct, payload: bytes) -> float:
    """The one number in a binary value; 08P01 if it has another length."""
    try:
        number: float = layout.unpack(payload)[0]
    except error:
        raise SqlError("22P03", "incorrect binary data format") from None
    return number


INT2 = IntegerType("smallint", -(2**15), 2**15 - 1, ">h")
INT4 = IntegerType("integer", -(2**31), 2**31 - 1, ">i")
INT8 = IntegerType("bigint", -(2**63), 2**63 - 1, ">q")


class Oid(IntegerType):
    """Parses and encodes oids. Negative input wraps around as in C, so -1 is the largest oid."""

    def read_text(self, text: str, _typmod: int = -1, _settings: object = None) -> int:
        return IntegerType.read_text(self, text) % 2**32


OID = Oid("oid", -(2**31), 2**32 - 1, ">I")

_FLOAT = re.compile(r"[+-]?([0-9]++\.?[0-9]*([eE][+-]?[0-9]+)?|\.[0-9]+([eE][+-]?[0-9]+)?)")
_SPECIAL = re.compile(r"([+-]?)(inf|infinity|nan)", re.IGNORECASE)
_HEXADECIMAL = re.compile(r"[+-]?0x([0-9a-f]++\.?[0-9a-f]*|\.[0-9a-f]+)(p[+-]?[0-9]+)?", re.IGNORECASE)
_SINGLE = Struct(">f")
_DOUBLE = Struct(">d")


def read_float8(text: str, _typmod: int = -1, _settings: object = None) -> float | str:
    return _read_float(text, "double precision")


def read_float4(text: str, _typmod: int = -1, _settings: object = None) -> float | str:
    number = _read_float(text, "real")
    if isinstance(number, str) or math.isinf(number):
        return number
    if int.from_bytes(_DOUBLE.pack(number)) & 0x1FFF_FFFF == 0x1000_0000:
        # It lies between two of the shorter numbers only because the text was rounded before: decide by the text.
        exact = Decimal(text.strip(BLANKS)) if _FLOAT.fullmatch(text.strip(BLANKS)) else Decimal(number)
        if exact != Decimal(number):
            number = math.nextafter(number, math.inf if exact > Decimal(number) else -math.inf)
    short = single(number)
    if math.isinf(short) or (short == 0 and number != 0):
        raise SqlError("22003", f'"{text.strip(BLANKS)}" is out of range for type real')
    return short


def _read_float(text: str, kind: str) -> float | str:
    word = text.strip(BLANKS)
    if _FLOAT.fullmatch(word):
        number = float(word)
        if math.isinf(number) or (number == 0 and re.match(r"[+-]?[0.]*[1-9]", word)):
            raise SqlError("22003", f'"{word}" is out of range for type {kind}')
        return number
    if special := _SPECIAL.fullmatch(word):
        return "NaN" if special[2].lower() == "nan" else float(special[0])
    if _HEXADECIMAL.fullmatch(word):
        return float.fromhex(word)
    raise invalid(kind, text)


def single(number: float) -> float:
    """The nearest number that float4 has; infinity beyond its range."""
    try:
        return float(_SINGLE.unpack(_SINGLE.pack(number))[0])
    except OverflowError:
        return math.copysign(math.inf, number)


def write_float8(value: Value, _typmod: int, settings: Settings) -> str:
    return float8_text(value, settings.extra_float_digits)


def float8_text(value: Value, extra_digits: int = 1) -> str:
    """A number with as few digits as tell it from its neighbours, or with so many more or less than 15."""
    if isinstance(value, str):
        return value
    assert value is not None and not isinstance(value, bytes)
    if math.isinf(value):
        return "Infinity" if value > 0 else "-Infinity"
    if extra_digits <= 0:
        return f"{value:.{max(15 + extra_digits, 1)}g}"
    shortest = repr(float(value))
    if "e" not in shortest and len(shortest) < 17 and not shortest.startswith(("0.0000", "-0.0000")):
        return shortest.removesuffix(".0")
    if abs(value) > 2**53:
        shortest = _within(value, shortest)
    return _placed(shortest, 15)


def _within(value: float, shortest: str) -> str:
    """Digits that lie nearer to a number than to its neighbour: Python's may lie in the middle, PostgreSQL's never."""
    middles = {int(value) + int(math.nextafter(value, side)) for side in (0.0, math.copysign(1.7e308, value))}
    digits = len(Decimal(shortest).normalize().as_tuple().digits)
    while 2 * int(Decimal(shortest)) in middles or float(shortest) != value:
        shortest = f"{value:.{digits}e}"
        digits += 1
    return shortest


def write_float4(value: Value, _typmod: int, settings: Settings) -> str:
    return float4_text(value, settings.extra_float_digits)


def float4_text(value: Value, extra_digits: int = 1) -> str:
    """As `float8_text`, for the shorter numbers, which have 6 digits."""
    if isinstance(value, str) or value in (math.inf, -math.inf):
        return float8_text(value)
    assert value is not None and not isinstance(value, bytes)
    if extra_digits <= 0:
        return f"{value:.{max(6 + extra_digits, 1)}g}"
    return ("-" if value < 0 else "") + _placed(_shortest_single(abs(value)), 6) if value else f"{value:.0f}"


def _shortest_single(value: float) -> str:
    """The fewest digits that lie nearer to a positive float4 than to its neighbours."""
    bits = int.from_bytes(_SINGLE.pack(value))
    before, after = (float(_SINGLE.unpack((bits + step).to_bytes(4))[0]) for step in (-1, 1))
    low, high = (before + value) / 2, (value + (2 * value - before if math.isinf(after) else after)) / 2
    for digits in range(9):
        shortest = f"{value:.{digits}e}"
        if low < float(shortest) < high:
            break
        # Below a power of two the numbers lie closer, so that the next digit up may do where the nearest does not.
        place = Decimal((0, (1,), Decimal(value).adjusted() - digits))
        if float(shortest) <= low and float(upper := Decimal(shortest) + place) < high:
            return str(upper)
    return shortest


def _placed(text: str, exponent_max: int) -> str:
    """Digits with the point where PostgreSQL has it: an exponent for the small, and from so many places on."""
    sign, digits, exponent = Decimal(text).normalize().as_tuple()
    assert isinstance(exponent, int)
    shown = "".join(map(str, digits))
    exponent += len(shown) - 1
    minus = "-" if sign else ""
    if shown == "0":
        return minus + "0"
    if not -4 <= exponent < exponent_max:
        return f"{minus}{shown[0]}{'.' if len(shown) > 1 else ''}{shown[1:]}e{exponent:+03d}"
    if exponent < 0:
        return f"{minus}0.{'0' * (-exponent - 1)}{shown}"
    whole, rest = shown[: exponent + 1].ljust(exponent + 1, "0"), shown[exponent + 1 :]
    return f"{minus}{whole}.{rest}" if rest else minus + whole


def _read_binary_float(layout: Struct, payload: bytes) -> float | str:
    number = unpacked(layout, payload)
    return "NaN" if math.isnan(number) else number


def _float_bytes(layout: Struct, value: Value) -> bytes:
    return layout.pack(math.nan if isinstance(value, str) else value)


def _reference(type_: int) -> Codec:
    """Numbers of objects, which the session knows by name."""

    def read(text: str, _typmod: int = -1, settings: Settings = DEFAULT_SETTINGS) -> int:
        if settings.objects is not None:
            return settings.objects.number_of(type_, text)
        return 0 if text == "-" else OID.read_text(text)

    def write(value: Value, _typmod: int = -1, settings: Settings = DEFAULT_SETTINGS) -> str:
        assert isinstance(value, int)
        if settings.objects is not None:
            return settings.objects.name_of(type_, value)
        return str(value) if value else "-"

    return Codec(read, write, OID.read, OID.write)


CODECS = {
    types.BOOL: Codec(
        read_bool,
        lambda value, _typmod, _settings: "t" if value else "f",
        lambda payload, _: int(payload != b"\0"),
        lambda value, _: b"\1" if value else b"\0",
    ),
    types.INT2: INT2.codec,
    types.INT4: INT4.codec,
    types.INT8: INT8.codec,
    types.OID: OID.codec,
    types.FLOAT4: Codec(
        read_float4,
        write_float4,
        lambda payload, _: _read_binary_float(_SINGLE, payload),
        lambda value, _: _float_bytes(_SINGLE, value),
    ),
    types.FLOAT8: Codec(
        read_float8,
        write_float8,
        lambda payload, _: _read_binary_float(_DOUBLE, payload),
        lambda value, _: _float_bytes(_DOUBLE, value),
    ),
    types.NUMERIC: numerics.CODEC,
} | {type_: _reference(type_) for type_ in types.REFERENCES}
