"""Floating-point arithmetic, mathematical functions and casts.

NaN is stored as the text "NaN" (`query.types`). Overflow from finite inputs and underflow to zero are errors.

Source: PostgreSQL 15, `float.c` and `utils/float.h`.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from query.errors import SqlError
from query.functions.integers import division_by_zero, out_of_range
from query.functions.library import Library, Scalar
from query.values.numbers import single

LIBRARY = Library()

Float = float | str
"""A stored floating-point number: NaN is a text."""


def stored(number: float) -> Float:
    return "NaN" if number != number else number


def overflow() -> SqlError:
    return SqlError("22003", "value out of range: overflow")


def underflow() -> SqlError:
    return SqlError("22003", "value out of range: underflow")


def _not_infinite(result: float, *arguments: float) -> float:
    if math.isinf(result) and not any(map(math.isinf, arguments)):
        raise overflow()
    return result


def _added(first: float, second: float) -> float:
    return _not_infinite(first + second, first, second)


def _subtracted(first: float, second: float) -> float:
    return _not_infinite(first - second, first, second)


def _multiplied(first: float, second: float) -> float:
    result = _not_infinite(first * second, first, second)
    if result == 0 and first != 0 and second != 0:
        raise underflow()
    return result


def _divided(first: float, second: float) -> float:
    if second == 0:
        if first != first:
            return first
        raise division_by_zero()
    result = _not_infinite(first / second, first)
    if result == 0 and first != 0 and not math.isinf(second):
        raise underflow()
    return result


def double(compute: Callable[..., float]) -> Scalar:
    """A function of floating-point numbers, as one of stored ones."""
    return Scalar(lambda *arguments: stored(compute(*map(float, arguments))))


def _short(compute: Callable[..., float]) -> Scalar:
    """The same for float4, which has a range of its own; two roundings give what one would, for these operations."""

    def call(first: Float, second: Float) -> Float:
        exact = compute(float(first), float(second))
        result = single(exact)
        if math.isinf(result) and not math.isinf(exact):
            raise overflow()
        if result == 0 and exact != 0:
            raise underflow()
        return stored(result)

    return Scalar(call)


# SQLite takes the text NaN for 0, and cannot tell an overflow: both are left to Python, as is what may be too small.
_NUMBERS = "{0} < 9e999 AND {1} < 9e999"
_OPERATIONS = {
    "pl": (_added, "{0} + {1}", "abs({0} + {1}) < 9e999"),
    "mi": (_subtracted, "{0} - {1}", "abs({0} - {1}) < 9e999"),
    "mul": (_multiplied, "{0} * {1}", "abs({0} * {1}) BETWEEN 1e-300 AND 1e308"),
    "div": (_divided, "{0} / {1}", "abs({0} / {1}) BETWEEN 1e-300 AND 1e308"),
}
for _ending, (_compute, _text, _check) in _OPERATIONS.items():
    LIBRARY.inline(
        f"CASE WHEN {_NUMBERS} AND {_check} THEN {_text} ELSE {{otherwise}} END",
        *(f"float{pair}{_ending}" for pair in ("8", "48", "84")),
        otherwise=double(_compute),
    )
    LIBRARY.add(f"float4{_ending}", _short(_compute))

for _size in (4, 8):
    LIBRARY.add(f"float{_size}um", double(lambda number: -number))
    # The sum makes 0 of -0, which SQLite's `abs` leaves as it is.
    LIBRARY.inline(
        "CASE WHEN {0} < 9e999 THEN abs({0}) + 0.0 ELSE {otherwise} END", f"float{_size}abs", otherwise=double(abs)
    )
    LIBRARY.inline("{0}", f"float{_size}up")

# Casts.
LIBRARY.inline("CAST({0} AS REAL)", "i2tod", "i4tod", "i8tod", "i2tof", same=float)
LIBRARY.inline("{0}", "ftod", same=lambda number: number)


@LIBRARY.scalar("i4tof", "i8tof")
def _int_float4(number: int) -> float:
    # With 53 bits at hand, a last bit that says "there was more" keeps the second rounding right.
    beyond = max(number.bit_length() - 50, 0)
    kept = abs(number) >> beyond
    if kept << beyond != abs(number):
        kept |= 1
    return math.copysign(single(float(kept << beyond)), number)


@LIBRARY.scalar("dtof")
def _float4(number: Float) -> Float:
    if isinstance(number, str) or math.isinf(number):
        return number
    short = single(number)
    if math.isinf(short):
        raise overflow()
    if short == 0 and number != 0:
        raise underflow()
    return short


def _to_int(size: int) -> Callable[[Float], int]:
    lowest, end = -(2.0 ** (size * 8 - 1)), 2.0 ** (size * 8 - 1)

    def call(number: Float) -> int:
        # `round` takes the even one of two as near, and so does C's `rint`.
        if isinstance(number, str) or math.isinf(number) or not lowest <= (rounded := round(number)) < end:
            raise out_of_range(size)
        return rounded

    return call


for _size in (2, 4, 8):
    LIBRARY.add(f"dtoi{_size}", Scalar(_to_int(_size)))
    LIBRARY.add(f"ftoi{_size}", Scalar(_to_int(_size)))
