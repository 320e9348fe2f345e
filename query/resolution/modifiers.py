"""Encode and decode typmods, the integers in which PostgreSQL packs modifiers such as the (10,2) of a numeric.

Source: the functions of `pg_type.typmodin` and `typmodout`.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.errors import SqlError
from query.types import BPCHAR, INTERVAL, NUMERIC, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ, VARCHAR

BIT = 1560
VARBIT = 1562

TEXT_LENGTH_MAX = 10 * 1024 * 1024
BIT_LENGTH_MAX = 83886080
NUMERIC_DIGITS_MAX = 1000
SECOND_DIGITS_MAX = 6

HEADER = 4
"""Of a value's length: PostgreSQL counts it in for strings and numerics, so that 0 is never a modifier."""

ZONED = {TIME: "", TIMETZ: " WITH TIME ZONE", TIMESTAMP: "", TIMESTAMPTZ: " WITH TIME ZONE"}
LENGTHS = {BPCHAR: ("char", TEXT_LENGTH_MAX), VARCHAR: ("varchar", TEXT_LENGTH_MAX)} | {
    BIT: ("bit", BIT_LENGTH_MAX),
    VARBIT: ("varbit", BIT_LENGTH_MAX),
}

YEAR, MONTH, DAY, HOUR, MINUTE, SECOND = (1 << bit for bit in (2, 1, 3, 10, 11, 12))
INTERVAL_FIELDS = {
    "year": YEAR,
    "month": MONTH,
    "day": DAY,
    "hour": HOUR,
    "minute": MINUTE,
    "second": SECOND,
    "year to month": YEAR | MONTH,
    "day to hour": DAY | HOUR,
    "day to minute": DAY | HOUR | MINUTE,
    "day to second": DAY | HOUR | MINUTE | SECOND,
    "hour to minute": HOUR | MINUTE,
    "hour to second": HOUR | MINUTE | SECOND,
    "minute to second": MINUTE | SECOND,
}
ALL_FIELDS = 0x7FFF
ALL_DIGITS = 0xFFFF


MODIFIED = frozenset({NUMERIC, INTERVAL, *ZONED, *LENGTHS})
"""The types that take one."""


def encode(type_: int, parameters: Sequence[int], fields: str = "") -> int:
    """The modifier of `numeric(10,2)` from (10, 2), of `interval day to second(3)` from (3,) and its fields; -1: none.

    Raises:
        SqlError: 22023 for numbers that the type does not take.
    """
    if type_ == INTERVAL:
        return _interval_modifier(parameters, fields)
    if not parameters:
        return -1
    if type_ == NUMERIC:
        return _numeric_modifier(parameters)
    if len(parameters) != 1:
        raise SqlError("22023", "invalid type modifier")
    number = parameters[0]
    if type_ in ZONED:
        word = "TIMESTAMP" if type_ in (TIMESTAMP, TIMESTAMPTZ) else "TIME"
        if number < 0:
            raise SqlError("22023", f"{word}({number}){ZONED[type_]} precision must not be negative")
        return min(number, SECOND_DIGITS_MAX)
    name, longest = LENGTHS[type_]
    if number < 1:
        raise SqlError("22023", f"length for type {name} must be at least 1")
    if number > longest:
        raise SqlError("22023", f"length for type {name} cannot exceed {longest}")
    return number if type_ in (BIT, VARBIT) else number + HEADER


def _numeric_modifier(parameters: Sequence[int]) -> int:
    if len(parameters) > 2:
        raise SqlError("22023", "invalid NUMERIC type modifier")
    precision, scale = (*parameters, 0)[:2]
    if not 1 <= precision <= NUMERIC_DIGITS_MAX:
        raise SqlError("22023", f"NUMERIC precision {precision} must be between 1 and {NUMERIC_DIGITS_MAX}")
    if not -NUMERIC_DIGITS_MAX <= scale <= NUMERIC_DIGITS_MAX:
        limits = f"{-NUMERIC_DIGITS_MAX} and {NUMERIC_DIGITS_MAX}"
        raise SqlError("22023", f"NUMERIC scale {scale} must be between {limits}")
    return (precision << 16 | scale & 0x7FF) + HEADER


def _interval_modifier(parameters: Sequence[int], fields: str) -> int:
    if not parameters and not fields:
        return -1
    if fields and fields not in INTERVAL_FIELDS:
        raise SqlError("42601", f'syntax error at or near "{fields}"')
    if len(parameters) > 1 or (parameters and fields and not fields.endswith("second")):
        raise SqlError("42601", 'syntax error at or near "("')
    if parameters and parameters[0] < 0:
        raise SqlError("22023", f"INTERVAL({parameters[0]}) precision must not be negative")
    digits = min(parameters[0], SECOND_DIGITS_MAX) if parameters else ALL_DIGITS
    return INTERVAL_FIELDS.get(fields, ALL_FIELDS) << 16 | digits


def numeric_parameters(modifier: int) -> tuple[int, int] | None:
    """Precision and scale; None: the modifier says nothing."""
    if modifier < HEADER:
        return None
    packed = modifier - HEADER
    return packed >> 16 & 0xFFFF, ((packed & 0x7FF) ^ 1024) - 1024


def length_of(type_: int, modifier: int) -> int | None:
    """Characters of a varchar or char, bits of a bit string; None: as many as one likes."""
    if modifier < 0:
        return None
    return modifier if type_ in (BIT, VARBIT) else modifier - HEADER


def second_digits(type_: int, modifier: int) -> int | None:
    """Digits behind the point of the seconds; None: as many as there are."""
    if modifier < 0:
        return None
    digits = modifier & ALL_DIGITS if type_ == INTERVAL else modifier
    return None if digits == ALL_DIGITS else digits


def interval_fields(modifier: int) -> int:
    """The bits of the fields that an interval keeps (`YEAR` and so on); `ALL_FIELDS` if it was not told."""
    return ALL_FIELDS if modifier < 0 else modifier >> 16 & ALL_FIELDS


def decode(type_: int, modifier: int) -> str:
    """What stands behind the type's name, such as "(10,2)" and " day to second(3)"."""
    if modifier < 0:
        return ""
    if type_ == NUMERIC:
        parameters = numeric_parameters(modifier)
        return "({},{})".format(*parameters) if parameters else ""
    if type_ == INTERVAL:
        kept, digits = interval_fields(modifier), second_digits(type_, modifier)
        named = "" if kept == ALL_FIELDS else next(f" {name}" for name, bits in INTERVAL_FIELDS.items() if bits == kept)
        return named if digits is None else f"{named}({digits})"
    if type_ in ZONED:
        return f"({modifier})"
    return f"({length})" if (length := length_of(type_, modifier) or 0) > 0 else ""
