"""Integer arithmetic and casts.

SQLite computes in 64 bits and overflows to floating point, so its result is used only if it is within the type's range.
Otherwise a Python fallback runs, which usually raises an error.

Source: PostgreSQL 15, `int.c` and `int8.c`.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from query.errors import SqlError
from query.functions.library import Library, Scalar

LIBRARY = Library()

NAMES = {2: "smallint", 4: "integer", 8: "bigint"}


def out_of_range(size: int) -> SqlError:
    """That a type has no number so large or so small."""
    return SqlError("22003", f"{NAMES[size]} out of range")


def division_by_zero() -> SqlError:
    return SqlError("22012", "division by zero")


def bounded(size: int, number: int) -> int:
    """The number, if a type of so many bytes has it."""
    if -(1 << size * 8 - 1) <= number < 1 << size * 8 - 1:
        return number
    raise out_of_range(size)


def truncated_quotient(first: int, second: int) -> int:
    """Rounded towards zero, as in C; Python rounds down."""
    if second == 0:
        raise division_by_zero()
    quotient = abs(first) // abs(second)
    return quotient if (first < 0) == (second < 0) else -quotient


def remainder(first: int, second: int) -> int:
    """With the sign of the first, as in C."""
    if second == 0:
        raise division_by_zero()
    rest = abs(first) % abs(second)
    return -rest if first < 0 else rest


def _fits(size: int, expression: str) -> str:
    # The lowest int8 is left to Python: a sum that is lower still becomes the floating-point number equal to it.
    lowest = -(1 << size * 8 - 1) + (size == 8)
    highest = (1 << size * 8 - 1) - 1
    return f"CASE WHEN {expression} BETWEEN {lowest} AND {highest} THEN {expression} ELSE {{otherwise}} END"


def _checked(size: int, compute: Callable[..., int]) -> Scalar:
    return Scalar(lambda *arguments: bounded(size, compute(*arguments)))


for pair, size in {"2": 2, "4": 4, "8": 8, "24": 4, "42": 4, "28": 8, "82": 8, "48": 8, "84": 8}.items():
    LIBRARY.inline(_fits(size, "{0} + {1}"), f"int{pair}pl", otherwise=_checked(size, lambda a, b: a + b))
    LIBRARY.inline(_fits(size, "{0} - {1}"), f"int{pair}mi", otherwise=_checked(size, lambda a, b: a - b))
    LIBRARY.inline(_fits(size, "{0} * {1}"), f"int{pair}mul", otherwise=_checked(size, lambda a, b: a * b))
    # Beyond zero nothing can go wrong; the lowest number by -1 is too large.
    LIBRARY.inline(
        "CASE WHEN {1} > 0 THEN {0} / {1} ELSE {otherwise} END",
        f"int{pair}div",
        otherwise=_checked(size, truncated_quotient),
    )

for size in NAMES:
    LIBRARY.inline(
        "CASE WHEN {1} > 0 THEN {0} % {1} ELSE {otherwise} END", f"int{size}mod", otherwise=Scalar(remainder)
    )
    LIBRARY.inline(_fits(size, "0 - {0}"), f"int{size}um", otherwise=_checked(size, lambda a: -a))
    LIBRARY.inline("{0}", f"int{size}up")
    LIBRARY.inline(
        f"CASE WHEN {{0}} > {-(1 << size * 8 - 1)} THEN abs({{0}}) ELSE {{otherwise}} END",
        f"int{size}abs",
        otherwise=_checked(size, abs),
    )
    LIBRARY.inline("({0} & {1})", f"int{size}and")
    LIBRARY.inline("({0} | {1})", f"int{size}or")
    LIBRARY.inline(
        "(({0} | {1}) - ({0} & {1}))", f"int{size}xor", otherwise=Scalar(lambda first, second: first ^ second)
    )
    LIBRARY.inline("(~{0})", f"int{size}not")


def wrapped(size: int, number: int) -> int:
    """The lowest bits of a number, the first of them the sign."""
    half = 1 << size * 8 - 1
    return (number + half) % (2 * half) - half


def _shifts(size: int) -> tuple[Scalar, Scalar]:
    # A processor looks at the lowest bits of the distance alone; smallint is shifted as integer.
    mask = 63 if size == 8 else 31
    return (
        Scalar(lambda number, distance: wrapped(size, number << (distance & mask))),
        Scalar(lambda number, distance: number >> (distance & mask)),
    )


for size in NAMES:
    left, right = _shifts(size)
    LIBRARY.add(f"int{size}shl", left)
    LIBRARY.inline(
        "CASE WHEN {1} BETWEEN 0 AND 31 THEN {0} >> {1} ELSE {otherwise} END", f"int{size}shr", otherwise=right
    )

for size in (4, 8):
    LIBRARY.add(f"int{size}gcd", _checked(size, math.gcd))
    LIBRARY.add(f"int{size}lcm", _checked(size, math.lcm))
LIBRARY.inline(_fits(4, "{0} + 1"), "int4inc", otherwise=_checked(4, lambda number: number + 1))
LIBRARY.inline(_fits(8, "{0} + 1"), "int8inc", otherwise=_checked(8, lambda number: number + 1))

# Casts. The wider type has the number as it is.
LIBRARY.inline("{0}", "i2toi4", "int28", "int48", "oidtoi8", "bool_int4", same=int)
for name, size in {"i4toi2": 2, "int82": 2, "int84": 4}.items():
    LIBRARY.inline(_fits(size, "{0}"), name, otherwise=_checked(size, lambda number: number))
LIBRARY.inline("({0} <> 0)", "int4_bool", same=lambda number: int(number != 0))
# The same 32 bits, without a sign and with one.
LIBRARY.inline(f"({{0}} & {2**32 - 1})", "int4_as_oid", same=lambda number: number % 2**32)
LIBRARY.inline("(({0} << 32) >> 32)", "oid_as_int4", same=lambda number: (number + 2**31) % 2**32 - 2**31)


@LIBRARY.scalar("i8tooid")
def int8_oid(number: int) -> int:
    if 0 <= number < 2**32:
        return number
    raise SqlError("22003", "OID out of range")


@LIBRARY.scalar("to_hex32")
def to_hex32(number: int) -> str:
    return f"{number % 2**32:x}"


@LIBRARY.scalar("to_hex64")
def to_hex64(number: int) -> str:
    return f"{number % 2**64:x}"
