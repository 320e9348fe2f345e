"""Roots, powers and logarithms of `numeric` values.

Guard digits make the last returned digit correct. PostgreSQL chooses a scale that gives at least 16 significant digits,
from an estimate of the result's magnitude. The same estimates are used here, because a different scale would change the
output.

Source: PostgreSQL 15, `numeric.c`: `numeric_sqrt`, `numeric_exp`, `estimate_ln_dweight`, `log_var`, `power_var`.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from decimal import MAX_EMAX, MIN_EMIN, ROUND_HALF_EVEN, Context, Decimal

from query.context import interrupts
from query.errors import SqlError
from query.functions.integers import division_by_zero
from query.functions.library import Library, Scalar
from query.functions.numerics import (
    DISPLAY_SCALE_MAX,
    ONE,
    SIGNIFICANT_DIGITS_MIN,
    quotient,
    root,
    rounded,
    shown_scale,
)
from query.values.numerics import EXACT, NAN, WHOLE_DIGITS_MAX, overflow, printed

LIBRARY = Library()

ZERO = Decimal(0)
INFINITY = Decimal("Infinity")
EXPONENT_MAX = 6000
"""e to this power is refused."""

TEN_PER_E = 0.434294481903252
"""log10(e): how many digits a power of e has for each one of the exponent."""

BRIEF_PRECISION = 300
"""`Decimal` has no safe points, so a result with more digits is computed off the event loop."""


def _digits(count: int) -> Context:
    if count > BRIEF_PRECISION:
        interrupts.give_way()
    return Context(prec=max(count, 1) + 12, rounding=ROUND_HALF_EVEN, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])


def _add(name: str, compute: Callable[..., Decimal]) -> None:
    LIBRARY.add(name, Scalar(lambda *numbers: printed(compute(*map(Decimal, numbers)))))


def square_root(number: Decimal) -> Decimal:
    if number < 0:
        raise SqlError("2201F", "cannot take square root of a negative number")
    if number.is_infinite():
        return number
    place = number.adjusted() // 4 if number else 0
    scale = shown_scale(SIGNIFICANT_DIGITS_MIN - (2 * place + 1), number)
    return root(number, scale)


def exponential(number: Decimal) -> Decimal:
    if number.is_infinite():
        return number if number > 0 else ZERO
    places = max(min(float(number) * TEN_PER_E, 2000.0), -2000.0)
    return _exponential(number, shown_scale(SIGNIFICANT_DIGITS_MIN - int(places), number))


def _exponential(number: Decimal, scale: int) -> Decimal:
    if abs(number) >= EXPONENT_MAX:
        if number > 0:
            raise overflow()
        return rounded(ZERO, scale)
    return rounded(_digits(int(float(number) * TEN_PER_E) + scale).exp(number), scale)


def _logarithm_place(number: Decimal) -> int:
    """Where the first digit of the natural logarithm is, about; 0 for numbers that have none."""
    if number <= 0:
        return 0
    if Decimal("0.9") <= number <= Decimal("1.1"):
        # ln(1 + x) is nearly x.
        rest = EXACT.subtract(number, ONE)
        return rest.adjusted() if rest else 0
    # By two digits to the base 10,000, as `estimate_ln_dweight`: near a power of ten a better guess is another one.
    weight = number.adjusted() // 4 * 4
    if (first := number.scaleb(-weight, EXACT)) != int(first):
        first, weight = first.scaleb(4, EXACT), weight - 4
    return int(math.log10(abs(math.log(int(first)) + weight * math.log(10))))


def _check_logarithm(*numbers: Decimal) -> None:
    if any(number < 0 for number in numbers):
        raise SqlError("2201E", "cannot take logarithm of a negative number")
    if not all(numbers):
        raise SqlError("2201E", "cannot take logarithm of zero")


def natural_logarithm(number: Decimal) -> Decimal:
    _check_logarithm(number)
    if number.is_infinite():
        return number
    place = _logarithm_place(number)
    scale = shown_scale(SIGNIFICANT_DIGITS_MIN - place, number)
    return rounded(_digits(place + scale).ln(number), scale)


def logarithm(base: Decimal, number: Decimal) -> Decimal:
    if base.is_nan() or number.is_nan():
        return NAN
    _check_logarithm(base, number)
    if base.is_infinite():
        return NAN if number.is_infinite() else ZERO
    if number.is_infinite():
        return number
    place = _logarithm_place(number) - _logarithm_place(base)
    scale = shown_scale(SIGNIFICANT_DIGITS_MIN - place, base, number)
    context = _digits(place + scale + 10)
    below = context.ln(base)
    if not below:
        raise division_by_zero()
    return quotient(context.ln(number), below, scale)


def _unless_nan(compute: Callable[[Decimal], Decimal]) -> Callable[[Decimal], Decimal]:
    return lambda number: NAN if number.is_nan() else compute(number)


_add("numeric_sqrt", _unless_nan(square_root))
_add("numeric_exp", _unless_nan(exponential))
_add("numeric_ln", _unless_nan(natural_logarithm))
_add("numeric_log", logarithm)
for _name in ("log(numeric)", "log10(numeric)"):
    _add(_name, lambda number: logarithm(Decimal(10), number))


def _is_whole(number: Decimal) -> bool:
    return number.is_infinite() or number == number.to_integral_value()


def _is_odd(number: Decimal) -> bool:
    return number.is_finite() and _is_whole(number) and bool(int(number) % 2)


def power(base: Decimal, exponent: Decimal) -> Decimal:
    if base.is_nan() or exponent.is_nan():
        return ONE if (not exponent.is_nan() and exponent == 0) or (not base.is_nan() and base == 1) else NAN
    if base == 0 and exponent < 0:
        raise SqlError("2201F", "zero raised to a negative power is undefined")
    if base < 0 and not _is_whole(exponent):
        raise SqlError("2201F", "a negative number raised to a non-integer power yields a complex result")
    if base.is_infinite() or exponent.is_infinite():
        return _infinite_power(base, exponent)
    if _is_whole(exponent) and -(2**31) <= exponent < 2**31:
        return _whole_power(base, int(exponent))
    if not base:
        return rounded(ZERO, SIGNIFICANT_DIGITS_MIN)
    size = base.copy_abs()  # `abs` would round it
    # PostgreSQL estimates with so few digits; a better estimate would sometimes give another scale.
    few = max(8 - _logarithm_place(size), 0)
    places = float(rounded(exponent * rounded(_digits(few + 20).ln(size), few), few))
    if abs(places) > EXPONENT_MAX * 1.003:
        if places > 0:
            raise overflow()
        return rounded(ZERO, DISPLAY_SCALE_MAX)
    scale = shown_scale(SIGNIFICANT_DIGITS_MIN - int(places * TEN_PER_E), size, exponent)
    context = _digits(scale + int(abs(places) * TEN_PER_E) + 12)
    result = _exponential(context.multiply(exponent, context.ln(size)), scale)
    return result.copy_negate() if base < 0 and _is_odd(exponent) else result


def _infinite_power(base: Decimal, exponent: Decimal) -> Decimal:
    """As POSIX has it for `pow`, but that there is no -0."""
    if base == 1 or exponent == 0:
        return ONE
    if base == 0:
        return ZERO
    if exponent.is_infinite():
        if base == -1:
            return ONE
        return INFINITY if (abs(base) > 1) == (exponent > 0) else ZERO
    if exponent < 0:
        return ZERO
    return base if _is_odd(exponent) else INFINITY


def _whole_power(base: Decimal, exponent: int) -> Decimal:
    scale = shown_scale(SIGNIFICANT_DIGITS_MIN, base)
    places = exponent * float(abs(base).log10()) if base else 0.0
    if places > WHOLE_DIGITS_MAX:
        raise overflow()
    if places + 1 < -scale or not base:
        return rounded(ONE if exponent == 0 else ZERO, scale)
    return rounded(_digits(int(places) + scale + 8).power(base, exponent), scale)


_add("numeric_power", power)
