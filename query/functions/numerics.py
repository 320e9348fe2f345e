"""Arithmetic, comparison, rounding and casts of `numeric` values.

Each function takes the stored text, computes exactly with `Decimal`, and returns text. The scale of the result follows
PostgreSQL's rule for that operation.

Source: PostgreSQL 15, `numeric.c`.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from decimal import MAX_EMAX, MIN_EMIN, ROUND_CEILING, ROUND_DOWN, ROUND_FLOOR, ROUND_HALF_UP, Context, Decimal
from functools import lru_cache

from query.context import interrupts
from query.errors import SqlError
from query.functions.floats import Float
from query.functions.integers import bounded, division_by_zero, out_of_range
from query.functions.library import Library, Scalar
from query.values.numbers import float8_text, read_float4, read_float8
from query.values.numerics import EXACT, NAN, SCALE_MAX, WHOLE_DIGITS_MAX, fitted, parsed, printed, stored_form

LIBRARY = Library()

SIGNIFICANT_DIGITS_MIN = 16
"""What a quotient, a root or a power has at least, so that it is no less exact than a float8."""

DISPLAY_SCALE_MAX = 1000
"""More digits behind the point are computed for nobody who hasn't asked for them."""

BRIEF_DIGITS = 5000
"""Arithmetic on `int` has no safe points, so larger numbers leave the event loop."""

ONE = Decimal(1)


def scale_of(number: Decimal) -> int:
    """Digits behind the point."""
    text = str(number)  # which is many times quicker than `as_tuple`
    if "E" not in text:
        point = text.find(".")
        return len(text) - point - 1 if point >= 0 else 0
    exponent = number.as_tuple().exponent
    return -exponent if isinstance(exponent, int) and exponent < 0 else 0


@lru_cache(64)
def _unit(scale: int) -> Decimal:
    """One in the last place of a scale."""
    return Decimal((0, (1,), -scale))


def rounded(number: Decimal, scale: int, rounding: str = ROUND_HALF_UP) -> Decimal:
    """The number with so many digits behind the point; a negative scale rounds before it."""
    if not number.is_finite():
        return number
    return number.quantize(_unit(scale), rounding, EXACT)


def shown_scale(scale: int, *numbers: Decimal) -> int:
    """The scale of a result that could have more digits: not fewer than the arguments have, and not too many."""
    return min(max(scale, 0, *map(scale_of, numbers)), DISPLAY_SCALE_MAX)


def _exactly(compute: Callable[[Decimal, Decimal], Decimal]) -> Scalar:
    return Scalar(lambda first, second: printed(compute(Decimal(first), Decimal(second))))


_add, _subtract, _multiply = EXACT.add, EXACT.subtract, EXACT.multiply


@LIBRARY.scalar("numeric_add")
def added(first: str, second: str) -> str:
    return printed(_add(Decimal(first), Decimal(second)))


@LIBRARY.scalar("numeric_sub")
def subtracted(first: str, second: str) -> str:
    return printed(_subtract(Decimal(first), Decimal(second)))


@LIBRARY.scalar("numeric_mul")
def multiplied(first: str, second: str) -> str:
    product = _multiply(Decimal(first), Decimal(second))
    if len(first) + len(second) > SCALE_MAX and scale_of(product) > SCALE_MAX:
        product = rounded(product, SCALE_MAX)
    return printed(product)


_SHORT = Context(prec=60, rounding=ROUND_DOWN, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])


def cut(digits: int) -> Context:
    """Computes with at least so many digits, and cuts the rest: a number may still be rounded behind them."""
    if digits <= 60:
        return _SHORT
    return Context(prec=digits, rounding=ROUND_DOWN, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])


def quotient(first: Decimal, second: Decimal, scale: int) -> Decimal:
    """Of finite numbers, rounded to a scale."""
    digits = first.adjusted() - second.adjusted() + scale + 3
    return rounded(cut(digits).divide(first, second), scale)


def _scaled_integer(number: Decimal, scale: int) -> int:
    if number.adjusted() + scale > BRIEF_DIGITS:
        interrupts.give_way()
    return int(number.scaleb(scale, EXACT))


def root(number: Decimal, scale: int) -> Decimal:
    """The square root of a number that is not negative, rounded to a scale."""
    # One digit more, cut and not rounded, says on which side of the middle the root lies.
    digits = math.isqrt(_scaled_integer(number, 2 * scale + 2))
    return rounded(Decimal(digits).scaleb(-scale - 1, EXACT), scale)


def _leading(number: Decimal) -> tuple[int, int]:
    """The first of the groups of four digits in which PostgreSQL has a number, and its place."""
    if not number:
        return 0, 0
    text = str(number).lstrip("-")
    whole = text.partition(".")[0]
    if whole != "0" and "E" not in text:
        place, beyond = divmod(len(whole) - 1, 4)
        return int(whole[: beyond + 1]), place
    place, beyond = divmod(number.adjusted(), 4)
    digits = text.partition("E")[0].replace(".", "").lstrip("0")
    return int(digits[: beyond + 1].ljust(beyond + 1, "0")), place


def divided(first: Decimal, second: Decimal) -> Decimal:
    """The quotient of two numbers, with at least 16 digits that tell something."""
    if first.is_nan() or second.is_nan():
        return NAN
    if not second:
        raise division_by_zero()
    if first.is_infinite() or second.is_infinite():
        if second.is_infinite():
            return NAN if first.is_infinite() else Decimal(0)
        return first.copy_sign(Decimal(1 if (first > 0) == (second > 0) else -1))
    (first_group, first_place), (second_group, second_place) = _leading(first), _leading(second)
    place = first_place - second_place - (first_group <= second_group)
    return quotient(first, second, shown_scale(SIGNIFICANT_DIGITS_MIN - 4 * place, first, second))


LIBRARY.add("numeric_div", _exactly(divided))


def _checked_divisor(first: Decimal, second: Decimal) -> bool:
    """Whether there is a quotient to be cut; raises for division by zero."""
    if first.is_nan() or second.is_nan():
        return False
    if not second:
        raise division_by_zero()
    return True


def _whole_quotient(first: Decimal, second: Decimal) -> Decimal:
    if not _checked_divisor(first, second):
        return NAN
    if first.is_infinite() or second.is_infinite():
        return divided(first, second)
    return rounded(cut(max(first.adjusted() - second.adjusted(), 0) + 3).divide(first, second), 0, ROUND_DOWN)


def _remainder(first: Decimal, second: Decimal) -> Decimal:
    if not _checked_divisor(first, second) or first.is_infinite():
        return NAN
    if second.is_infinite():
        return first
    return rounded(EXACT.remainder(first, second), max(scale_of(first), scale_of(second)))


LIBRARY.add("numeric_div_trunc", _exactly(_whole_quotient))
LIBRARY.add("numeric_mod", _exactly(_remainder))


def _changed(compute: Callable[[Decimal], Decimal]) -> Scalar:
    return Scalar(lambda number: printed(compute(Decimal(number))))


LIBRARY.add("numeric_uminus", _changed(EXACT.minus))
LIBRARY.add("numeric_abs", _changed(Decimal.copy_abs))
LIBRARY.inline("{0}", "numeric_uplus")
LIBRARY.add("numeric_inc", _changed(lambda number: EXACT.add(number, ONE)))
LIBRARY.add("numeric_ceil", _changed(lambda number: rounded(number, 0, ROUND_CEILING)))
LIBRARY.add("numeric_floor", _changed(lambda number: rounded(number, 0, ROUND_FLOOR)))
LIBRARY.add("numeric_trim_scale", _changed(lambda number: rounded(number, _least_scale(number))))


def _least_scale(number: Decimal) -> int:
    return scale_of(number.normalize(EXACT))


@LIBRARY.scalar("numeric_sign")
def _sign(number: str) -> str:
    value = Decimal(number)
    return "NaN" if value.is_nan() else str((value > 0) - (value < 0))


@LIBRARY.scalar("numeric_scale")
def _scale(number: str) -> int | None:
    value = Decimal(number)
    return scale_of(value) if value.is_finite() else None


@LIBRARY.scalar("numeric_min_scale")
def _min_scale(number: str) -> int | None:
    value = Decimal(number)
    return _least_scale(value) if value.is_finite() else None


def _rounding(rounding: str) -> Callable[[str, int], str]:
    def call(number: str, scale: int) -> str:
        scale = max(min(scale, SCALE_MAX), -WHOLE_DIGITS_MAX - 1)
        value = rounded(Decimal(number), scale, rounding)
        return printed(rounded(value, 0) if scale < 0 else value)

    return call


for _name, _how in {"round": ROUND_HALF_UP, "trunc": ROUND_DOWN}.items():
    _to_scale = _rounding(_how)
    LIBRARY.add(f"numeric_{_name}", Scalar(_to_scale))
    LIBRARY.add(f"{_name}(numeric)", Scalar(lambda number, to_scale=_to_scale: to_scale(number, 0)))


# Comparisons. NaN is equal to itself, and larger than all numbers.


def compare(first: str, second: str) -> int:
    """-1, 0 or 1, as the first number is smaller, equal or larger."""
    if first == second:
        return 0
    if first == "NaN" or second == "NaN":
        return 1 if first == "NaN" else -1
    one, other = Decimal(first), Decimal(second)
    return (one > other) - (one < other)


LIBRARY.compare("numeric", compare)
LIBRARY.add("numeric_cmp", Scalar(compare))
LIBRARY.add("numeric_larger", Scalar(lambda first, second: first if compare(first, second) > 0 else second))
LIBRARY.add("numeric_smaller", Scalar(lambda first, second: first if compare(first, second) < 0 else second))


# Casts.

LIBRARY.inline("CAST({0} AS TEXT)", "int2_numeric", "int4_numeric", "int8_numeric", same=str)


def _fit(number: str, typmod: int) -> str:
    is_fit = isinstance(number, str) and stored_form(typmod).fullmatch(number)
    return number if is_fit else printed(fitted(Decimal(number), typmod))


LIBRARY.add("numeric", Scalar(_fit))


def _to_int(size: int, name: str) -> Callable[[str], int]:
    def call(number: str) -> int:
        value = Decimal(number)
        if not value.is_finite():
            raise SqlError("0A000", f"cannot convert {'NaN' if value.is_nan() else 'infinity'} to {name}")
        if value.adjusted() > 20 or not -(1 << size * 8 - 1) <= (whole := int(rounded(value, 0))) < 1 << size * 8 - 1:
            raise out_of_range(size)
        return whole

    return call


numeric_to_int4 = _to_int(4, "integer")
LIBRARY.add("numeric_int2", Scalar(_to_int(2, "smallint")))
LIBRARY.add("numeric_int4", Scalar(numeric_to_int4))
LIBRARY.add("numeric_int8", Scalar(_to_int(8, "bigint")))


def _from_float(digits: int) -> Scalar:
    def call(number: Float) -> str:
        if isinstance(number, str) or math.isinf(number):
            return float8_text(number)
        return printed(parsed(f"{number:.{digits}g}"))

    return Scalar(call)


LIBRARY.add("float8_numeric", _from_float(15))
LIBRARY.add("float4_numeric", _from_float(6))
LIBRARY.add("numeric_float8", Scalar(read_float8))
LIBRARY.add("numeric_float4", Scalar(read_float4))


# Whole numbers' own.


def _divisor(first: Decimal, second: Decimal) -> Decimal:
    scale = max(scale_of(first), scale_of(second))
    if not (first.is_finite() and second.is_finite()):
        return NAN
    one, other = (_scaled_integer(number, scale) for number in (first, second))
    return Decimal(math.gcd(one, other)).scaleb(-scale, EXACT)


def _multiple(first: Decimal, second: Decimal) -> Decimal:
    if not (first.is_finite() and second.is_finite()):
        return NAN
    scale = max(scale_of(first), scale_of(second))
    if not first or not second:
        return rounded(Decimal(0), scale)
    share = EXACT.divide_int(first, _divisor(first, second))
    return rounded(EXACT.multiply(share, second).copy_abs(), scale)


LIBRARY.add("numeric_gcd", _exactly(_divisor))
LIBRARY.add("numeric_lcm", _exactly(_multiple))


@LIBRARY.scalar("numeric_fac")
def _factorial(number: int) -> str:
    if number < 0:
        raise SqlError("22003", "factorial of a negative number is undefined")
    if number > 32177:
        raise SqlError("22003", "value overflows numeric format")
    if number * len(str(number)) > BRIEF_DIGITS:
        interrupts.give_way()
    return printed(Decimal(math.factorial(number)))


@LIBRARY.scalar("width_bucket_numeric")
def _width_bucket(operand: str, low: str, high: str, count: int) -> int:
    if count <= 0:
        raise SqlError("2201G", "count must be greater than zero")
    if "NaN" in (operand, low, high):
        raise SqlError("2201G", "operand, lower bound, and upper bound cannot be NaN")
    number, first, last = Decimal(operand), Decimal(low), Decimal(high)
    if first.is_infinite() or last.is_infinite():
        raise SqlError("2201G", "lower and upper bounds must be finite")
    if first == last:
        raise SqlError("2201G", "lower bound cannot equal upper bound")
    before, beyond = (number < first, number >= last) if first < last else (number > first, number <= last)
    if before:
        return 0
    if beyond:
        if count == 2**31 - 1:
            raise out_of_range(4)
        return count + 1
    # A quotient that was rounded up to the next whole number is in the next bucket, for PostgreSQL as well.
    share = EXACT.multiply(EXACT.subtract(number, first), Decimal(count))
    return bounded(4, int(divided(share, EXACT.subtract(last, first))) + 1)
