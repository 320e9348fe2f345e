"""`to_char` for timestamps and intervals.

Source: PostgreSQL 15, section 9.8.
"""

from __future__ import annotations

import math

from mesh.dataclass import dataclass
from query.context import interrupts
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.date_patterns import ROMAN, Kind, PatternToken, parse
from query.functions.library import Library
from query.values.calendar import (
    DAY_US,
    EARLY,
    JULIAN_DAYS,
    LATE,
    SECOND_US,
    civil,
    clock,
    days_of,
    iso_week,
    iso_week_start,
    weekday,
)
from query.values.date_tokens import MONTH_NAMES, MONTHS, WEEKDAYS
from query.values.intervals import unpack
from query.values.zones import session_zone

LIBRARY = Library()


@dataclass(frozen=True, slots=True)
class DateTimeFields:
    """The date and time fields that `to_char` formats. An interval has no weekday and may have negative fields."""

    year: int
    month: int
    day: int
    hour: int
    minute: int
    second: int
    microsecond: int
    day_of_year: int
    interval: bool = False
    east: int = 0
    zone: str = ""

    @property
    def days(self) -> int:
        return days_of(self.year, self.month, self.day)

    def era_year(self, year: int) -> int:
        return year if self.interval or year > 0 else 1 - year


def _rest(value: int, unit: int) -> int:
    """With the sign of the value, as in C."""
    return int(math.fmod(value, unit))


def _number(shown: DateTimeFields, field: str) -> tuple[int, int] | None:
    """A field that is a number, and how wide it is, a minus has a place of its own in some; None: it is none."""
    match field:
        case "HH" | "HH12":
            return _rest(shown.hour, 12) or 12, 2 + (shown.hour < 0)
        case "HH24":
            return shown.hour, 2 + (shown.hour < 0)
        case "MI":
            return shown.minute, 2 + (shown.minute < 0)
        case "SS":
            return shown.second, 2 + (shown.second < 0)
        case "SSSS" | "SSSSS":
            return (shown.hour * 60 + shown.minute) * 60 + shown.second, 0
        case "MM":
            return shown.month, 2 + (shown.month < 0)
        case "DD":
            return shown.day, 2
        case "DDD":
            return shown.day_of_year, 3
        case "IDDD":
            return shown.days - iso_week_start(iso_week(shown.days)[0], 1) + 1, 3
        case "WW":
            return int((shown.day_of_year - 1) / 7) + 1, 2
        case "IW":
            return iso_week(shown.days)[1], 2
        case "W":
            return int((shown.day - 1) / 7) + 1, 0
        case "J":
            return shown.days + JULIAN_DAYS, 0
        case "CC":
            if shown.interval:
                return int(shown.year / 100), 2 + (shown.year <= -100)
            if shown.year > 0:
                return (shown.year - 1) // 100 + 1, 2
            return int(shown.year / 100) - 1, 3
    return _year(shown, field)


def _year(shown: DateTimeFields, field: str) -> tuple[int, int] | None:
    if field not in ("YYYY", "YYY", "YY", "Y", "IYYY", "IYY", "IY", "I"):
        return None
    digits = len(field)
    year = shown.era_year(iso_week(shown.days)[0] if field[0] == "I" else shown.year)
    width = digits + (shown.era_year(shown.year) < 0) if digits > 1 else 0
    return (year if digits == 4 else _rest(year, 10**digits)), width


def _dated(shown: DateTimeFields, piece: PatternToken) -> str:
    """A field that intervals have not."""
    if shown.interval:
        hint = "Intervals are not tied to specific calendar dates."
        raise SqlError("22007", "invalid format specification for an interval value", hint=hint)
    day = weekday(shown.days)
    match piece.field:
        case "D" | "ID":
            return _ordinal(str(day + 1 if piece.field == "D" else day or 7), piece)
        case "TZ":
            return shown.zone if piece.text == "TZ" else shown.zone.lower()
        case "TZH":
            return f"{'-' if shown.east < 0 else '+'}{abs(shown.east) // 3600:02}"
        case "TZM":
            return f"{abs(shown.east) % 3600 // 60:02}"
        case "OF":
            hours, rest = divmod(abs(shown.east), 3600)
            minutes = f":{rest // 60:02}" if rest else ""
            return f"{'-' if shown.east < 0 else '+'}{hours:0{2 if piece.fill else 1}}{minutes}"
        case "AD" | "BC" | "A.D." | "B.C.":
            return _like(piece, ("BC", "B.C.") if shown.year <= 0 else ("AD", "A.D."))
    names = {"MONTH": MONTH_NAMES, "MON": MONTHS, "DAY": WEEKDAYS, "DY": tuple(name[:3] for name in WEEKDAYS)}
    name = names[piece.field][shown.month - 1 if piece.field[0] == "M" else day]
    name = name.upper() if piece.text.isupper() else name.lower() if piece.text.islower() else name
    return name.ljust(9) if piece.fill and not piece.local and piece.field in ("MONTH", "DAY") else name


def _like(piece: PatternToken, words: tuple[str, str]) -> str:
    """With points, or without, in letters as large as the pattern's."""
    word = words["." in piece.text]
    return word if piece.text.isupper() else word.lower()


def _ordinal(number: str, piece: PatternToken) -> str:
    if not piece.ordinal:
        return number
    ending = "TH" if number[-2:-1] == "1" else {"1": "ST", "2": "ND", "3": "RD"}.get(number[-1], "TH")
    return number + (ending if piece.ordinal == "TH" else ending.lower())


def _written(shown: DateTimeFields, piece: PatternToken) -> str:
    field = piece.field
    if (number := _number(shown, field)) is not None:
        value, width = number
        return _ordinal(str(value).zfill(width if piece.fill else 0), piece)
    match field:
        case "AM" | "PM" | "A.M." | "P.M.":
            return _like(piece, ("PM", "P.M.") if _rest(shown.hour, 24) >= 12 else ("AM", "A.M."))
        case "MS" | "US" | "FF1" | "FF2" | "FF3" | "FF4" | "FF5" | "FF6":
            digits = {"MS": 3, "US": 6}.get(field) or int(field[2])
            return _ordinal(str(int(shown.microsecond / 10 ** (6 - digits))).zfill(digits), piece)
        case "FX":
            return ""
        case "Q":
            return _ordinal(str(int((shown.month - 1) / 3) + 1), piece) if shown.month else ""
        case "RM":
            return _roman(shown, piece)
        case "Y,YYY":
            year = shown.era_year(shown.year)
            thousands = int(year / 1000)
            return _ordinal(f"{thousands},{str(year - thousands * 1000).zfill(3)}", piece)
    return _dated(shown, piece)


def _roman(shown: DateTimeFields, piece: PatternToken) -> str:
    if not shown.month and not shown.year:
        return ""
    # Months of intervals go from -11 to 11; a whole year counts as December.
    index = shown.month - 1 if shown.month > 0 or (shown.month == 0 and shown.year >= 0) else shown.month
    if shown.month == 0 and shown.year < 0:
        index = 0
    text = ROMAN[index] if piece.text == "RM" else ROMAN[index].lower()
    return text.ljust(4) if piece.fill else text


def _write(shown: DateTimeFields, pattern: str) -> str:
    return "".join(
        _written(shown, piece) if piece.kind is Kind.FIELD else piece.text
        for piece in interrupts.checked(parse(pattern))
    )


def _at(local_us: int, east: int = 0, zone: str = "") -> DateTimeFields:
    days, time_us = divmod(local_us, DAY_US)
    year, month, day = civil(days)
    return DateTimeFields(year, month, day, *clock(time_us), days - days_of(year, 1, 1) + 1, east=east, zone=zone)


@LIBRARY.scalar("timestamp_to_char")
def timestamp_to_char(timestamp: int, pattern: str) -> str | None:
    return None if timestamp in (LATE, EARLY) or not pattern else _write(_at(timestamp), pattern)


@LIBRARY.scalar("timestamptz_to_char", momentary=True)
def timestamptz_to_char(moment: StatementContext, timestamptz: int, pattern: str) -> str | None:
    if timestamptz in (LATE, EARLY) or not pattern:
        return None
    zone = session_zone(moment.settings)
    east = zone.offset_at(timestamptz)
    return _write(_at(timestamptz + east * SECOND_US, east, zone.abbreviation_at(timestamptz)), pattern)


@LIBRARY.scalar("interval_to_char")
def interval_to_char(interval: bytes, pattern: str) -> str | None:
    if not pattern:
        return None
    months, days, microseconds = unpack(interval)
    sign = -1 if microseconds < 0 else 1
    hour, minute, second, fraction = (sign * part for part in clock(abs(microseconds)))
    year, month = int(months / 12), _rest(months, 12)
    shown = DateTimeFields(year, month, days, hour, minute, second, fraction, months * 30 + days, interval=True)
    return _write(shown, pattern)
