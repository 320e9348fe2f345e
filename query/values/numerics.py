"""Text and binary formats of `numeric`, and conversion to `Decimal` for arithmetic.

A numeric's scale is part of its value: 1.50 and 1.5 are equal but print differently. A `Decimal` holds the scale as its
exponent, which conversions must preserve.

Source: PostgreSQL 15, `numeric.c`.
"""

from __future__ import annotations

import re
from decimal import MAX_EMAX, MIN_EMIN, ROUND_HALF_UP, Context, Decimal
from functools import lru_cache
from struct import Struct

from query.errors import SqlError
from query.types import Value
from query.values.codecs import Codec

WHOLE_DIGITS_MAX = 131_072
SCALE_MAX = 16_383

EXACT = Context(prec=2 * (WHOLE_DIGITS_MAX + SCALE_MAX), rounding=ROUND_HALF_UP, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])
"""Computes without losing a digit, whatever two numerics are added or multiplied."""

NAN = Decimal("NaN")
_NUMBER = re.compile(r"[ \t\n\v\f\r]*([+-]?(?:[0-9]++\.?[0-9]*|\.[0-9]+)(?:[eE]([+-]?[0-9]+))?)[ \t\n\v\f\r]*")
_SPECIAL = re.compile(r"[ \t\n\v\f\r]*(?:(nan)|([+-]?)inf(?:inity)?)[ \t\n\v\f\r]*", re.IGNORECASE)


def overflow() -> SqlError:
    return SqlError("22003", "value overflows numeric format")


def parsed(text: str) -> Decimal:
    """What a text says; the scale is that of its digits."""
    if match := _NUMBER.fullmatch(text):
        exponent = match[2]
        if exponent is not None and (len(exponent) > 10 or abs(int(exponent)) >= 2**30 - 1):
            raise overflow()
        return Decimal(match[1])
    if match := _SPECIAL.fullmatch(text):
        return NAN if match[1] else Decimal(match[2] + "Infinity")
    raise SqlError("22P02", f'invalid input syntax for type numeric: "{text}"')


def printed(number: Decimal) -> str:
    """The stored form: all digits, no exponent, no minus before a zero; raises 22003 for too many digits."""
    text = str(number)
    if "E" not in text and len(text) <= SCALE_MAX and number:
        return text  # nearly always: a few digits
    if not number.is_finite():
        return "NaN" if number.is_nan() else "Infinity" if number > 0 else "-Infinity"
    if not number:
        places = -number.as_tuple().exponent  # type: ignore[operator]  # it is a number, for a finite one
        if places <= 0:
            return "0"
        if places > SCALE_MAX:
            raise overflow()
        return "0." + "0" * places
    if number.adjusted() >= WHOLE_DIGITS_MAX or number.as_tuple().exponent < -SCALE_MAX:  # type: ignore[operator]
        raise overflow()
    return f"{number:f}"


def fitted(number: Decimal, typmod: int) -> Decimal:
    """A number rounded to the scale of `numeric(p, s)`; raises 22003 if it has more than p digits."""
    if typmod < 4 or number.is_nan():
        return number
    precision = (typmod - 4) >> 16 & 0xFFFF
    scale = ((typmod - 4 & 0x7FF) ^ 1024) - 1024
    if number.is_infinite():
        what = f"A field with precision {precision}, scale {scale} cannot hold an infinite value."
        raise SqlError("22003", "numeric field overflow", detail=what)
    rounded = number.quantize(Decimal((0, (1,), -scale)), context=EXACT)
    if rounded and rounded.adjusted() >= precision - scale:
        bound = f"10^{precision - scale}" if precision != scale else "1"
        what = f"A field with precision {precision}, scale {scale} must round to an absolute value less than {bound}."
        raise SqlError("22003", "numeric field overflow", detail=what)
    return rounded


@lru_cache(64)
def stored_form(typmod: int) -> re.Pattern[str]:
    """Return a pattern for texts that are already the stored form of a number of this type."""
    precision, scale = (typmod - 4) >> 16 & 0xFFFF, typmod - 4 & 0x7FF
    if typmod < 4 or scale >= min(precision, 1024):
        return re.compile("(?!)")
    fraction = rf"\.[0-9]{{{scale}}}" if scale else ""
    return re.compile(rf"(?:0|-?[1-9][0-9]{{0,{precision - scale - 1}}}){fraction}")


def read_text(text: str, typmod: int = -1, _settings: object = None) -> str:
    return text if stored_form(typmod).fullmatch(text) else printed(fitted(parsed(text), typmod))


def write_text(value: Value, _typmod: int = -1, _settings: object = None) -> str:
    assert isinstance(value, str)
    return value


_HEAD = Struct(">HhHH")  # groups of four digits, the first one's place, sign, scale
_SIGNS = {0x0000: "", 0x4000: "-", 0xC000: "NaN", 0xD000: "Infinity", 0xF000: "-Infinity"}
_SPECIAL_SIGNS = {"NaN": 0xC000, "Infinity": 0xD000, "-Infinity": 0xF000}


def read_binary(payload: bytes, typmod: int = -1) -> str:
    """A numeric out of groups of four digits, the first of which stands at 10000^weight."""
    if len(payload) < _HEAD.size:
        raise SqlError("08P01", "insufficient data left in message")
    count, weight, sign, scale = _HEAD.unpack_from(payload)
    if sign not in _SIGNS:
        raise SqlError("22P03", 'invalid sign in external "numeric" value')
    if scale > SCALE_MAX:
        raise SqlError("22P03", 'invalid scale in external "numeric" value')
    if sign >= 0xC000:
        return printed(fitted(Decimal(_SIGNS[sign]), typmod))
    if len(payload) != _HEAD.size + 2 * count:
        raise SqlError("08P01", "insufficient data left in message")
    groups = Struct(f">{count}H").unpack_from(payload, _HEAD.size)
    if any(group > 9999 for group in groups):
        raise SqlError("22P03", 'invalid digit in external "numeric" value')
    digits = "".join(f"{group:04d}" for group in groups) or "0"
    number = Decimal(f"{_SIGNS[sign]}{digits}E{4 * (weight + 1 - count) if count else 0}")
    # More digits than the scale says are cut, not rounded: `trunc_var` in `numeric_recv`.
    return printed(fitted(number.quantize(Decimal((0, (1,), -scale)), "ROUND_DOWN", EXACT), typmod))


def write_binary(value: Value, _typmod: int = -1) -> bytes:
    assert isinstance(value, str)
    if value in _SPECIAL_SIGNS:
        return _HEAD.pack(0, 0, _SPECIAL_SIGNS[value], 0 if value == "NaN" else 32)  # 32 is what PostgreSQL sends
    sign = 0x4000 if value[0] == "-" else 0
    whole, _, rest = value.lstrip("-").partition(".")
    digits = "0" * (-len(whole) % 4) + whole + rest + "0" * (-len(rest) % 4)
    groups = [int(digits[at : at + 4]) for at in range(0, len(digits), 4)]
    weight = (len(whole) + 3) // 4 - 1
    first = next((at for at, group in enumerate(groups) if group), len(groups))
    groups = groups[first:]
    while groups and not groups[-1]:
        groups.pop()
    weight = weight - first if groups else 0
    return _HEAD.pack(len(groups), weight, sign, len(rest)) + Struct(f">{len(groups)}H").pack(*groups)


CODEC = Codec(read_text, write_text, read_binary, write_binary)
