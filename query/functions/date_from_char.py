"""`to_date` and `to_timestamp`, which parse text according to a format pattern.

A space or separator in the pattern matches any separator in the input, or none. A field consumes as many digits as its
name has letters, or all available digits if no numeric field follows directly.

Source: PostgreSQL 15, section 9.8, and `formatting.c` for undocumented details.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from mesh.dataclass import dataclass
from query.context import interrupts
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.date_patterns import ROMAN, Kind, PatternToken, is_separator, parse
from query.functions.library import Library
from query.values.calendar import (
    DATE_END,
    DATE_MIN,
    DAY_US,
    JULIAN_DAYS,
    SECOND_US,
    civil,
    days_of,
    is_leap,
    iso_week_start,
    month_length,
)
from query.values.date_tokens import MONTH_NAMES, MONTHS, WEEKDAYS, DateInputErrors
from query.values.dates import checked, round_to
from query.values.zones import session_zone

LIBRARY = Library()

_GREGORIAN = {"DDD", "DD", "D", "MM", "MONTH", "MON", "RM", "WW", "W", "Y,YYY", "YYYY", "YYY", "YY", "Y"}
_ISO = {"IDDD", "ID", "IW", "IYYY", "IYY", "IY", "I"}
_DIGITS = (
    _GREGORIAN | _ISO | {"CC", "HH24", "HH12", "HH", "J", "MI", "MS", "Q", "SSSSS", "SSSS", "SS", "TZM", "US"}
) - {
    "MONTH",
    "MON",
    "RM",
}
_LENGTHS = {"HH24": 2, "HH12": 2, "HH": 2, "MS": 3, "US": 6, "IDDD": 3, "ID": 1, "TZH": 2, "TZM": 2}
_SLOTS = {
    **dict.fromkeys(("HH24", "HH12", "HH"), "hour"),
    **dict.fromkeys(("SSSS", "SSSSS"), "seconds"),
    **dict.fromkeys(("DDD", "IDDD"), "day_of_year"),
    **dict.fromkeys(("WW", "IW"), "week"),
    **dict.fromkeys(("D", "ID"), "weekday"),
    **dict.fromkeys(("YYYY", "IYYY", "YYY", "IYY", "YY", "IY", "Y", "I"), "year"),
    **dict.fromkeys(("US", "FF1", "FF2", "FF3", "FF4", "FF5", "FF6"), "microsecond"),
    "MI": "minute",
    "SS": "second",
    "MS": "millisecond",
    "MM": "month",
    "DD": "day",
    "W": "week_of_month",
    "CC": "century",
    "J": "julian",
    "Q": "",
    "TZH": "zone_hour",
    "TZM": "zone_minute",
}
_WORDS: dict[str, tuple[str, Sequence[str]]] = {
    **dict.fromkeys(("AM", "PM"), ("afternoon", ("am", "pm"))),
    **dict.fromkeys(("A.M.", "P.M."), ("afternoon", ("a.m.", "p.m."))),
    **dict.fromkeys(("AD", "BC"), ("before_christ", ("ad", "bc"))),
    **dict.fromkeys(("A.D.", "B.C."), ("before_christ", ("a.d.", "b.c."))),
    "MONTH": ("month", [name.lower() for name in MONTH_NAMES]),
    "MON": ("month", [name.lower() for name in MONTHS]),
    "DAY": ("weekday", [name.lower() for name in WEEKDAYS]),
    "DY": ("weekday", [name[:3].lower() for name in WEEKDAYS]),
    "RM": ("month", [name.lower() for name in ROMAN]),
}
_INTEGER = re.compile(r"[ \t\n\r\f\v]*([-+]?\d+)", re.ASCII)
_SPACES = " \t\n\r\f\v"


class Reader:
    """Parses date and time input against a format pattern. Missing fields are 0."""

    def __init__(self, text: str, pattern: str) -> None:
        self.text = text
        self.pieces = parse(pattern)
        self.at = 0
        self.extra = 0  # characters that were passed over, more than the pattern has
        self.exact = False  # FX
        self.values: dict[str, int] = {}
        self.iso: bool | None = None
        self.half_day = False
        self.year_digits = 0
        self.precision = -1
        self.zone_sign = 0

    def get(self, slot: str) -> int:
        return self.values.get(slot, 0)

    def read(self) -> None:
        for index, piece in enumerate(interrupts.checked(self.pieces)):
            if self.at >= len(self.text):
                return
            if not self.exact and piece.field != "FX" and (piece.kind is Kind.FIELD or index == 0):
                self.pass_spaces()
            if piece.kind is Kind.FIELD:
                self._take_field(index, piece)
                if not self.exact:
                    self.extra = 0
                    self.pass_spaces()
            elif self.exact:
                self.at += 1
            elif piece.kind is Kind.TEXT:
                if self.extra > 0:
                    self.extra -= 1
                else:
                    self.at += 1
            else:
                self.extra -= 1
                letter = self.text[self.at : self.at + 1]
                if letter and (letter in _SPACES or is_separator(letter)):
                    self.at += 1
                    self.extra += 1

    def pass_spaces(self) -> None:
        while self.at < len(self.text) and self.text[self.at] in _SPACES:
            interrupts.check()
            self.at += 1
            self.extra += 1

    def _take_field(self, index: int, piece: PatternToken) -> None:
        field = piece.field
        if field in _GREGORIAN or field in _ISO:
            if self.iso not in (None, field in _ISO):
                hint = "Do not mix Gregorian and ISO week date conventions in a formatting template."
                raise SqlError("22007", "invalid combination of date conventions", hint=hint)
            self.iso = field in _ISO
        if field == "FX":
            self.exact = True
        elif field in _WORDS:
            self._take_word(piece)
        elif field in ("TZ", "OF"):
            raise SqlError("0A000", f'formatting field "{piece.text}" is only supported in to_char')
        elif field == "Y,YYY":
            self._take_thousands(piece)
        else:
            if field == "TZH":
                self._take_sign()
            self._take_number(index, piece)
        if piece.ordinal:
            self.at += 2

    def set(self, slot: str, value: int, piece: PatternToken) -> None:
        if slot and self.get(slot) not in (0, value):
            detail = "This value contradicts a previous setting for the same field type."
            raise SqlError("22007", f'conflicting values for "{piece.text}" field in formatting string', detail=detail)
        self.values[slot] = value

    def _take_word(self, piece: PatternToken) -> None:
        slot, words = _WORDS[piece.field]
        rest = self.text[self.at :].lower()
        # The longer one of XI and X, VII and VI.
        found = max((word for word in words if rest.startswith(word)), key=len, default="")
        if not found:
            detail = "The given value did not match any of the allowed values for this field."
            shown = re.split(r"[ \t\n\r\f\v]", self.text[self.at :])[0]
            raise SqlError("22007", f'invalid value "{shown}" for "{piece.text}"', detail=detail)
        self.at += len(found)
        self.half_day = self.half_day or slot == "afternoon"
        number = words.index(found) + (slot in ("month", "weekday"))
        self.set(slot, number, piece)

    def _take_thousands(self, piece: PatternToken) -> None:
        match = re.compile(r"\s*([-+]?\d+),(\s*[-+]?\d{1,3})").match(self.text, self.at)
        if match is None:
            raise SqlError("22007", 'invalid input string for "Y,YYY"')
        self.at = match.end()
        self.set("year", int(match[1]) * 1000 + int(match[2]), piece)
        self.year_digits = 4

    def _take_sign(self) -> None:
        letter = self.text[self.at : self.at + 1]
        if letter in ("+", "-", " "):
            self.zone_sign = -1 if letter == "-" else 1
            self.at += 1
        else:  # it may have been taken for a separator
            self.zone_sign = -1 if self.extra > 0 and self.text[self.at - 1] == "-" else 1

    def _free(self, index: int) -> bool:
        """Whether the field may have any length, because no digit follows it."""
        piece = self.pieces[index]
        if not piece.fill or piece.ordinal or index + 1 == len(self.pieces):
            return True
        following = self.pieces[index + 1]
        return following.field not in _DIGITS if following.kind is Kind.FIELD else not following.text.isdigit()

    def _take_number(self, index: int, piece: PatternToken) -> None:
        field = piece.field
        length = int(field[2]) if field[:2] == "FF" else _LENGTHS.get(field, len(field))
        start = self.at
        if not self._free(index):
            self._check_length(piece, length)
        match = _INTEGER.match(self.text, start, len(self.text) if self._free(index) else self._start() + length)
        if match is None:
            shown = self.text[self._start() : self._start() + length]
            raise SqlError("22007", f'invalid value "{shown}" for "{piece.text}"', detail="Value must be an integer.")
        self.at = match.end()
        value = int(match[1])
        if not -(2**31) <= value < 2**31:
            detail = "Value must be in the range -2147483648 to 2147483647."
            raise SqlError("22008", f'value for "{piece.text}" in source string is out of range', detail=detail)
        self._set_number(field, piece, value, self.at - start)

    def _start(self) -> int:
        """Where the digits begin."""
        at = self.at
        while at < len(self.text) and self.text[at] in _SPACES:
            interrupts.check()
            at += 1
        return at

    def _check_length(self, piece: PatternToken, length: int) -> None:
        start = self._start()
        hint = 'If your source string is not fixed-width, try using the "FM" modifier.'
        remaining = len(self.text) - start
        if remaining < length:
            detail = f"Field requires {length} characters, but only {remaining} remain."
            what = f'source string too short for "{piece.text}" formatting field'
            raise SqlError("22007", what, detail=detail, hint=hint)
        match = _INTEGER.match(self.text, start, start + length)
        if match is not None and match.end() < start + length:
            detail = f"Field requires {length} characters, but only {match.end() - start} could be parsed."
            shown = self.text[start : start + length]
            raise SqlError("22007", f'invalid value "{shown}" for "{piece.text}"', detail=detail, hint=hint)

    def _set_number(self, field: str, piece: PatternToken, value: int, length: int) -> None:
        slot = _SLOTS[field]
        if slot == "year":
            self.year_digits = len(field)
            self.set(slot, value, piece)
            if len(field) < 4 and length < 4:
                self.values[slot] = _nearest(value)
            return
        self.set(slot, value, piece)
        if field == "ID":
            self.values[slot] = value % 7 + 1 if value < 7 else 1
        elif field in ("HH", "HH12"):
            self.half_day = True
        elif slot in ("millisecond", "microsecond"):
            self.values[slot] = value * 10 ** max((3 if field == "MS" else 6) - length, 0)
            if field[:2] == "FF":
                self.precision = int(field[2])
        elif slot == "zone_minute":
            self.zone_sign = self.zone_sign or 1


def _nearest(year: int) -> int:
    """The one nearest to 2020 that ends so."""
    if year < 70:
        return year + 2000
    return year + (1900 if year < 100 else 2000 if year < 520 else 1000 if year < 1000 else 0)


@dataclass(frozen=True, slots=True)
class ParsedTimestamp:
    """The date, time of day, UTC offset and precision parsed from the input of `to_date` or `to_timestamp`."""

    days: int
    time_us: int
    east: int | None  # of Greenwich, in seconds; None: it doesn't say
    precision: int  # how many digits of the second the pattern wants; -1: all


def read(text: str, pattern: str) -> ParsedTimestamp:
    """The fields of a text put together."""
    complaint = DateInputErrors("timestamp", text)
    reader = Reader(text, pattern)
    reader.read()
    hour, minute, second, fraction = _clock(reader)
    days = _days(reader, complaint)
    if not (0 <= hour < 24 and 0 <= minute < 60 and 0 <= second < 60 and 0 <= fraction < SECOND_US):
        complaint.field()
    time_us = ((hour * 60 + minute) * 60 + second) * SECOND_US + fraction
    return ParsedTimestamp(days, time_us, _east(reader, complaint), reader.precision)


def _clock(reader: Reader) -> tuple[int, int, int, int]:
    get = reader.get
    minutes, second = divmod(get("seconds"), 60)
    hour, minute = divmod(minutes, 60)
    hour, minute, second = get("hour") or hour, get("minute") or minute, get("second") or second
    if reader.half_day:
        if not 1 <= hour <= 12:
            hint = "Use the 24-hour clock, or give an hour between 1 and 12."
            raise SqlError("22007", f'hour "{hour}" is invalid for the 12-hour clock', hint=hint)
        hour = hour % 12 + 12 * get("afternoon")
    return hour, minute, second, get("millisecond") * 1000 + get("microsecond")


def _year(reader: Reader) -> int:
    """The astronomical year; 0 if nothing is known of it."""
    year, century = reader.get("year"), reader.get("century")
    if reader.get("before_christ"):
        year, century = -year, -century
    if not year:
        return (century - 1) * 100 + 1 if century > 0 else century * 100 + 1 if century else 0
    if not century or reader.year_digits > 2:
        return year + 1 if year < 0 else year
    # The 21st century goes from 2001 to 2100, the 6th before Christ from 600 to 501.
    rest = abs(year) % 100
    if century > 0:
        return rest + (century - 1) * 100 if rest else century * 100
    return (century + 1) * 100 - rest + 1 if rest else century * 100 + 1


def _days(reader: Reader, complaint: DateInputErrors) -> int:
    """The day, of whichever fields tell it: a Julian day, a week of ISO 8601, a day of the year, or month and day."""
    get = reader.get
    year, month, day = _year(reader), 1, 1
    known = {"year"} if get("year") or get("century") else set()
    if get("julian"):
        year, month, day = civil(get("julian") - JULIAN_DAYS)
        known = {"year", "month", "day"}
    day_of_year, week = get("day_of_year"), get("week")
    if week and reader.iso:
        offset = {0: 0, 1: 6}.get(get("weekday"), get("weekday") - 2)  # Monday, if there is none; Sunday is 1
        year, month, day = civil(iso_week_start(year, week) + offset)
        known = {"year", "month", "day"}
    elif week:
        day_of_year = (week - 1) * 7 + 1
    if given := (get("week_of_month") - 1) * 7 + 1 if get("week_of_month") else get("day"):
        day, known = given, known | {"day"}
    if get("month"):
        month, known = get("month"), known | {"month"}
    if day_of_year and (month <= 1 or day <= 1):
        if not year and not get("before_christ"):
            raise SqlError("22007", "cannot calculate day of year without year information")
        if reader.iso:
            year, month, day = civil(iso_week_start(year, 1) - 1 + day_of_year)
            known |= {"year"}
        else:
            month, day = _month_and_day(year, day_of_year, month, day)
        known |= {"month", "day"}
    # A day that the month hasn't is the next month's, if nobody knows of which year.
    longest = month_length(year, month) if len(known) == 3 and 1 <= month <= 12 else 31
    if not (1 <= month <= 12 and 1 <= day <= longest):
        complaint.field()
    return days_of(year, month, day)


def _east(reader: Reader, complaint: DateInputErrors) -> int | None:
    if not reader.zone_sign:
        return None
    hour, minute = reader.get("zone_hour"), reader.get("zone_minute")
    if not (0 <= hour <= 15 and 0 <= minute < 60):
        complaint.offset()
    return reader.zone_sign * (hour * 3600 + minute * 60)


def _month_and_day(year: int, day_of_year: int, month: int, day: int) -> tuple[int, int]:
    """Those of a day of the year, as far as they are not known."""
    if not 1 <= day_of_year <= 365 + is_leap(year):
        # Beyond the year there is no month; the check that follows says so.
        return 13, day
    _, found, number = civil(days_of(year, 1, 1) + day_of_year - 1)
    return found if month <= 1 else month, number if day <= 1 else day


@LIBRARY.scalar("to_date")
def to_date(text: str, pattern: str) -> int:
    days = read(text, pattern).days
    if not DATE_MIN <= days < DATE_END:
        raise SqlError("22008", f'date out of range: "{text}"')
    return days


@LIBRARY.scalar("to_timestamp", momentary=True)
def to_timestamp(moment: StatementContext, text: str, pattern: str) -> int:
    given = read(text, pattern)
    local_us = given.days * DAY_US + given.time_us
    east = session_zone(moment.settings).offset_of(local_us) if given.east is None else given.east
    return round_to(checked(local_us - east * SECOND_US), given.precision)
