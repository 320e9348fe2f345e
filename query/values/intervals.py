"""Parse and store intervals. Months, days and microseconds are separate, because months and days vary in length.

Source: PostgreSQL 15, section 8.5.4 (interval input), and ISO 8601, 4.4.3.2 and 4.4.3.3.
"""

from __future__ import annotations

import re
from struct import Struct

from query.context.settings import Settings
from query.errors import SqlError
from query.types import Value
from query.values.calendar import DAY_US, HOUR_US, MINUTE_US, SECOND_US
from query.values.date_fields import read_clock
from query.values.date_tokens import UNITS, WORD_LENGTH, DateInputErrors, DateTokenKind, pieces

_PARTS = Struct(">16xiiq")
_HALF = 1 << 127

Parts = tuple[int, int, int]
"""Months, days and microseconds."""


def has_room(months: int, days: int, microseconds: int) -> bool:
    """Whether an interval holds so many."""
    return -(2**31) <= months < 2**31 and -(2**31) <= days < 2**31 and -(2**63) <= microseconds < 2**63


def pack(months: int, days: int, microseconds: int) -> bytes:
    """The stored form. Its first half is how long it is if a month has 30 days: intervals compare by that."""
    if not has_room(months, days, microseconds):
        raise SqlError("22008", "interval out of range")
    total = microseconds + (days + months * 30) * DAY_US + _HALF
    return total.to_bytes(16, "big") + _TAIL.pack(months, days, microseconds)


_TAIL = Struct(">iiq")


def unpack(stored: Value) -> Parts:
    months, days, microseconds = _PARTS.unpack(stored)  # type: ignore[arg-type]  # an interval's form is bytes
    return months, days, microseconds


def cut(value: int, unit: int) -> int:
    """Without what is less than a unit; towards zero, as the whole interval module rounds."""
    return value - value % unit if value >= 0 else value + -value % unit


def fit(parts: Parts, typmod: int) -> Parts:
    """As the type says: `interval hour to minute`, `interval(3)`."""
    if typmod < 0:
        return parts
    months, days, microseconds = parts
    fields, precision = typmod >> 16, typmod & 0xFFFF
    if fields != ALL_FIELDS:
        if fields & ~(YEAR | MONTH) == 0:
            months, days, microseconds = (cut(months, 12) if fields == YEAR else months), 0, 0
        elif fields == DAY:
            microseconds = 0
        elif not fields & (MINUTE | SECOND):
            microseconds = cut(microseconds, HOUR_US)
        elif not fields & SECOND:
            microseconds = cut(microseconds, MINUTE_US)
    if precision < 6:
        unit = 10 ** (6 - precision)
        rounded = (abs(microseconds) + unit // 2) // unit * unit
        microseconds = rounded if microseconds >= 0 else -rounded
    return months, days, microseconds


YEAR, MONTH, DAY, HOUR, MINUTE, SECOND = 1 << 2, 1 << 1, 1 << 3, 1 << 10, 1 << 11, 1 << 12
"""Fields in the upper half of an interval's typmod."""
ALL_FIELDS = 0x7FFF

_LAST_FIELD = ((SECOND, "second"), (MINUTE, "minute"), (HOUR, "hour"), (DAY, "day"), (MONTH, "month"), (YEAR, "year"))

_MICROSECONDS = {"microsecond": 1, "millisecond": 1000, "second": SECOND_US, "minute": MINUTE_US, "hour": HOUR_US}
_YEARS = {"year": 1, "decade": 10, "century": 100, "millennium": 1000}


def read(text: str, typmod: int, settings: Settings) -> bytes:
    """The stored form of what somebody has written."""
    complaint = DateInputErrors("interval", text)
    fields = ALL_FIELDS if typmod < 0 else typmod >> 16
    try:
        total = _read_words(complaint, fields, settings)
    except SqlError as error:
        if error.sqlstate != "22007":
            raise
        total = _read_designators(complaint)
    return pack(*fit((total.years * 12 + total.months, total.days, total.microseconds), typmod))


class _Sum:
    """The running total of the quantities parsed from an interval string."""

    def __init__(self, complaint: DateInputErrors) -> None:
        self.complaint = complaint
        self.years = self.months = self.days = self.microseconds = 0

    def add(self, unit: str, whole: int, fraction: float) -> None:
        """So many of a unit; what is left of it goes to the smaller ones."""
        if unit in _MICROSECONDS:
            self.microseconds += whole * _MICROSECONDS[unit]
            self.add_fraction(fraction, _MICROSECONDS[unit])
        elif unit in _YEARS:
            self.years += whole * _YEARS[unit]
            self.months += round(fraction * _YEARS[unit] * 12)
        else:
            if unit == "month":
                self.months += whole
            else:
                self.days += whole * (7 if unit == "week" else 1)
            if fraction:
                fraction *= {"month": 30, "week": 7, "day": 1}[unit]
                self.days += int(fraction)
                self.add_fraction(fraction - int(fraction), DAY_US)
        if not all(-(2**31) <= value < 2**31 for value in (self.years, self.months, self.days)):
            self.complaint.field()
        if unit not in _MICROSECONDS and not -(2**31) <= whole < 2**31:
            self.complaint.field()
        if not -(2**63) <= self.microseconds < 2**63:
            self.complaint.field()

    def add_fraction(self, fraction: float, unit_us: int) -> None:
        fraction *= unit_us
        whole = int(fraction)
        rest = fraction - whole
        self.microseconds += whole + (1 if rest > 0.5 else -1 if rest < -0.5 else 0)

    def negate(self) -> None:
        self.years, self.months, self.days = -self.years, -self.months, -self.days
        self.microseconds = -self.microseconds
        self.add("second", 0, 0.0)  # looks whether it is too much: -2147483648 has no opposite


_NUMBER = re.compile(r"(?P<whole>[-+]?\d*)(?:(?P<fraction>\.\d*)|-(?P<months>\d*))?", re.ASCII)


def _read_words(complaint: DateInputErrors, fields: int, settings: Settings) -> _Sum:
    """Such as "1 year 2 mons -3 days 04:05:06": from right to left, because a unit stands behind its number."""
    found = pieces(complaint.text, complaint, length_max=256)
    total = _Sum(complaint)
    # In the standard's style a sign before the first field is that of all, if no other has one.
    signs = [text[0] in "-+" for _, text in found]
    negative = settings.interval_style == "sql_standard" and sum(signs) == 1 and found[0][1][0] == "-"
    seen: set[str] = set()
    unit, ago = "", False
    for look, text in reversed(found):
        given: set[str] = set()
        if look is DateTokenKind.TIME or (look is DateTokenKind.OFFSET and ":" in text):
            hour, minute, second, fraction = read_clock(
                text.lstrip("+-"), complaint, minutes_first=fields == MINUTE | SECOND
            )
            total.microseconds = ((hour * 60 + minute) * 60 + second) * SECOND_US + fraction
            if negative or text[0] == "-":
                total.microseconds = -total.microseconds
            total.add("second", 0, 0.0)  # looks whether it is too much
            given, unit = {"hour", "minute", "second", "millisecond", "microsecond"}, "day"
        elif look in (DateTokenKind.OFFSET, DateTokenKind.DATE, DateTokenKind.NUMBER):
            unit, given = _add_number(total, text, unit or _last_of(fields), negative=negative)
        else:
            word = text[:WORD_LENGTH]
            if word == "ago":
                ago, unit = True, "ago"
            elif word in UNITS:
                unit = UNITS[word]
            else:
                complaint.syntax()
        if given & seen:
            complaint.syntax()
        seen |= given
    if not seen:
        complaint.syntax()
    if ago:
        total.negate()
    return total


def _last_of(fields: int) -> str:
    """The unit of a number that has none: the smallest that the type has."""
    return next(unit for field, unit in _LAST_FIELD if fields & field)


def _add_number(total: _Sum, text: str, unit: str, *, negative: bool) -> tuple[str, set[str]]:
    """Add one; the unit of the number before it, and which units are given now."""
    match = _NUMBER.fullmatch(text)
    if match is None:
        total.complaint.syntax()
    minus = text[0] == "-" or negative
    whole = abs(int(match["whole"].lstrip("+-") or 0))
    fraction = float(match["fraction"] + "0") if match["fraction"] else 0.0
    if match["months"] is not None:  # 1-2: a year and two months
        more = int(match["months"] or 0)
        if more >= 12:
            total.complaint.field()
        whole, unit = whole * 12 + more, "month"
    if whole >= 2**63 + minus:
        total.complaint.field()
    if unit not in _MICROSECONDS and unit not in _YEARS and unit not in ("day", "week", "month"):
        total.complaint.syntax()
    total.add(unit, -whole if minus else whole, -fraction if minus else fraction)
    if unit == "second" and fraction:
        return unit, {"second", "millisecond", "microsecond"}
    return ("day" if unit == "hour" else unit), {unit}


_DESIGNATED = re.compile(r"(-?(?:\d++\.?\d*|\.\d+)(?:[eE][-+]?\d+)?)([^\d.]?)", re.ASCII)
_DATE_UNITS = {"Y": "year", "M": "month", "W": "week", "D": "day"}
_TIME_UNITS = {"H": "hour", "M": "minute", "S": "second"}


def _read_designators(complaint: DateInputErrors) -> _Sum:
    """ISO 8601: P1Y2M3DT4H5M6S, or P0001-02-03T04:05:06, or P00010203T040506."""
    text = complaint.text
    if len(text) < 2 or text[0] != "P":
        complaint.syntax()
    total = _Sum(complaint)
    date, _, time = text[1:].partition("T")
    for part, units, mark, names in (
        (date, _DATE_UNITS, "-", ("year", "month", "day")),
        (time, _TIME_UNITS, ":", ("hour", "minute", "second")),
    ):
        numbers = _DESIGNATED.findall(part)
        if "".join(number + unit for number, unit in numbers) != part:
            complaint.syntax()
        if not numbers:
            continue
        if numbers[-1][1] in units and all(unit in units for _, unit in numbers):
            for number, unit in numbers:
                total.add(units[unit], *_halves(number, complaint))
            continue
        if len(numbers) == 1 and len(numbers[0][0].lstrip("-").partition(".")[0]) == (8 if mark == "-" else 6):
            whole, fraction = _halves(numbers[0][0], complaint)
            rest, last = divmod(abs(whole), 100)
            for name, value in zip(names, (*divmod(rest, 100), last), strict=True):
                total.add(name, -value if whole < 0 else value, 0.0)
            total.add_fraction(fraction, DAY_US if mark == "-" else 1)
            continue
        if len(numbers) > 3 or any(unit != mark for _, unit in numbers[:-1]) or numbers[-1][1]:
            complaint.syntax()
        for name, (number, _) in zip(names, numbers, strict=False):
            total.add(name, *_halves(number, complaint))
    return total


def _halves(number: str, complaint: DateInputErrors) -> tuple[int, float]:
    value = float(number)
    if abs(value) > 1e15:
        complaint.field()
    return int(value), value - int(value)
