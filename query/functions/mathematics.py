"""Roots, powers, logarithms, rounding and trigonometry of float8.

Source: PostgreSQL 15, `float.c`; where C's library returns NaN or infinity and PostgreSQL raises, so does this.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from query.errors import SqlError
from query.functions.floats import Float, double, overflow, underflow
from query.functions.integers import out_of_range
from query.functions.library import Library

LIBRARY = Library()

INFINITY = math.inf


def _out_of_range() -> SqlError:
    return SqlError("22003", "input is out of range")


def _add(name: str, compute: Callable[..., float]) -> None:
    LIBRARY.add(name, double(compute))


def _whole(rounding: Callable[[float], int]) -> Callable[[float], float]:
    """Python's own give an int, and raise for what is no number."""
    return lambda number: math.copysign(float(rounding(number)), number) if math.isfinite(number) else number


_add("dround", _whole(round))
_add("dtrunc", _whole(math.trunc))
_add("dceil", _whole(math.ceil))
_add("dfloor", _whole(math.floor))
_add("dsign", lambda number: float((number > 0) - (number < 0)))


def _root(number: float) -> float:
    if number < 0:
        raise SqlError("2201F", "cannot take square root of a negative number")
    return math.sqrt(number)


_add("dsqrt", _root)
_add("dcbrt", math.cbrt)


def _exp(number: float) -> float:
    try:
        result = math.exp(number)
    except OverflowError:
        raise overflow() from None
    if result == 0 and not math.isinf(number):
        raise underflow()
    return result


_add("dexp", _exp)


def _logarithm(compute: Callable[[float], float]) -> Callable[[float], float]:
    def call(number: float) -> float:
        if number == 0:
            raise SqlError("2201E", "cannot take logarithm of zero")
        if number < 0:
            raise SqlError("2201E", "cannot take logarithm of a negative number")
        return compute(number)

    return call


_add("dlog1", _logarithm(math.log))
_add("dlog10", _logarithm(math.log10))


def _power(base: float, exponent: float) -> float:
    if base == 0 and exponent < 0:
        raise SqlError("2201F", "zero raised to a negative power is undefined")
    if base < 0 and math.isfinite(exponent) and exponent != math.floor(exponent):
        raise SqlError("2201F", "a negative number raised to a non-integer power yields a complex result")
    try:
        result = math.pow(base, exponent)
    except OverflowError:
        raise overflow() from None
    if result == 0 and base != 0 and math.isfinite(base) and math.isfinite(exponent):
        raise underflow()
    return result


_add("dpow", _power)


def _finite(compute: Callable[[float], float]) -> Callable[[float], float]:
    """Of angles: there is none that is infinite."""

    def call(angle: float) -> float:
        if math.isinf(angle):
            raise _out_of_range()
        return compute(angle)

    return call


def _inverse(compute: Callable[[float], float]) -> Callable[[float], float]:
    """Of sines and cosines, which lie between -1 and 1."""

    def call(number: float) -> float:
        if not -1 <= number <= 1 and number == number:
            raise _out_of_range()
        return compute(number)

    return call


def _cotangent(angle: float) -> float:
    tangent = math.tan(angle)
    return 1 / tangent if tangent else math.copysign(INFINITY, tangent)


for _name, _compute in {"dsin": math.sin, "dcos": math.cos, "dtan": math.tan, "dcot": _cotangent}.items():
    _add(_name, _finite(_compute))
for _name, _compute in {"dasin": math.asin, "dacos": math.acos}.items():
    _add(_name, _inverse(_compute))
_add("datan", math.atan)
_add("datan2", math.atan2)


def _hyperbolic(compute: Callable[[float], float], beyond: Callable[[float], float]) -> Callable[[float], float]:
    """C says infinity where Python raises; PostgreSQL passes it on."""

    def call(number: float) -> float:
        try:
            return compute(number)
        except OverflowError:
            return beyond(number)

    return call


_add("dsinh", _hyperbolic(math.sinh, lambda number: math.copysign(INFINITY, number)))
_add("dcosh", _hyperbolic(math.cosh, lambda number: INFINITY))
_add("dtanh", math.tanh)
_add("dasinh", math.asinh)


def _acosh(number: float) -> float:
    if number < 1:
        raise _out_of_range()
    return math.acosh(number)


def _atanh(number: float) -> float:
    if abs(number) > 1:
        raise _out_of_range()
    return math.copysign(INFINITY, number) if abs(number) == 1 else math.atanh(number)


_add("dacosh", _acosh)
_add("datanh", _atanh)

LIBRARY.inline(repr(math.pi), "dpi", same=lambda: math.pi)
RADIANS_PER_DEGREE = 0.0174532925199432957692


def _degrees(angle: float) -> float:
    result = angle / RADIANS_PER_DEGREE
    if math.isinf(result) and not math.isinf(angle):
        raise overflow()
    return result


def _radians(angle: float) -> float:
    result = angle * RADIANS_PER_DEGREE
    if result == 0 and angle != 0:
        raise underflow()
    return result


_add("degrees", _degrees)
_add("radians", _radians)


@LIBRARY.scalar("width_bucket_float8")
def width_bucket(operand: Float, low: Float, high: Float, count: int) -> int:
    """Which of so many equal intervals between two bounds a number lies in; 0 or one more: outside."""
    if count <= 0:
        raise SqlError("2201G", "count must be greater than zero")
    if "NaN" in (operand, low, high):
        raise SqlError("2201G", "operand, lower bound, and upper bound cannot be NaN")
    number, first, last = float(operand), float(low), float(high)
    if math.isinf(first) or math.isinf(last):
        raise SqlError("2201G", "lower and upper bounds must be finite")
    if first == last:
        raise SqlError("2201G", "lower bound cannot equal upper bound")
    if first < last:
        before, beyond = number < first, number >= last
    else:
        before, beyond = number > first, number <= last
    if before:
        return 0
    if beyond:
        if count == 2**31 - 1:
            raise out_of_range(4)
        return count + 1
    place = count * (number - first) / (last - first)
    # For bounds near to the end of the range PostgreSQL 15 itself overflows here, and gives nonsense.
    return int(1 + (place if math.isfinite(place) else count * (number / 2 - first / 2) / (last / 2 - first / 2)))
