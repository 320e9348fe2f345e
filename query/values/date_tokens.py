"""The tokenizer and keywords for date, time and interval input.

PostgreSQL accepts date fields in almost any order, because it first classifies tokens by their shape alone.
`query.values.date_reader` then interprets each token in context.

Source: PostgreSQL 15, appendix B.1 (date/time input interpretation) and B.3 (key words).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from enum import Enum
from typing import NoReturn

from mesh.dataclass import dataclass
from query.context import interrupts
from query.errors import SqlError


class DateTokenKind(Enum):
    """The lexical category of a token in date or time input."""

    NUMBER = 1  # digits, perhaps with a point
    DATE = 2  # digits or letters with - / . between them; or the name of a zone
    TIME = 3  # with colons
    WORD = 4
    OFFSET = 5  # a sign and digits
    SIGNED_WORD = 6


class Role(Enum):
    """The category of a date or time keyword, such as month, weekday or era."""

    SPECIAL = 1  # stands for a whole date: now, infinity …
    MONTH = 2
    WEEKDAY = 3
    HALF_DAY = 4  # am, pm
    ERA = 5  # ad, bc
    SUMMER = 6  # "dst", behind the name of a zone
    PREFIX = 7  # says what the next number is
    TIME_FOLLOWS = 8  # the "t" of ISO 8601
    NOTHING = 9  # "at", "on"


MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
MONTH_NAMES = (
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
)
WEEKDAYS = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")

_SPECIAL = "+infinity -infinity allballs epoch infinity now today tomorrow yesterday"
_PREFIXES = {
    "d": "day",
    "dow": "dow",
    "doy": "doy",
    "h": "hour",
    "isodow": "isodow",
    "isoyear": "isoyear",
    "j": "julian",
    "jd": "julian",
    "julian": "julian",
    "m": "month",
    "mm": "minute",
    "s": "second",
    "y": "year",
}

WORDS: Mapping[str, tuple[Role, int | str]] = (
    {word: (Role.SPECIAL, word.lstrip("+")) for word in _SPECIAL.split()}
    | {name.lower(): (Role.MONTH, number) for number, name in enumerate(MONTHS, 1)}
    | {name.lower(): (Role.MONTH, number) for number, name in enumerate(MONTH_NAMES, 1)}
    | {"sept": (Role.MONTH, 9)}
    | {name.lower(): (Role.WEEKDAY, number) for number, name in enumerate(WEEKDAYS)}
    | {name[:3].lower(): (Role.WEEKDAY, number) for number, name in enumerate(WEEKDAYS)}
    | {"tues": (Role.WEEKDAY, 2), "weds": (Role.WEEKDAY, 3), "thur": (Role.WEEKDAY, 4), "thurs": (Role.WEEKDAY, 4)}
    | {word: (Role.HALF_DAY, word) for word in ("am", "pm")}
    | {word: (Role.ERA, word) for word in ("ad", "bc")}
    | {word: (Role.PREFIX, meaning) for word, meaning in _PREFIXES.items()}
    | {"dst": (Role.SUMMER, 3600), "t": (Role.TIME_FOLLOWS, "time"), "at": (Role.NOTHING, 0), "on": (Role.NOTHING, 0)}
)
"""By the first `WORD_LENGTH` letters."""

WORD_LENGTH = 10
"""No more letters of a word count: "microseconds" and "microsecon" are the same."""

_UNITS = {
    "microsecond": "us usec microsecon useconds usecs",
    "millisecond": "ms msec msecond msecs mseconds millisecon",
    "second": "s sec second seconds secs",
    "minute": "m min mins minute minutes",
    "hour": "h hour hours hr hrs",
    "day": "d day days",
    "week": "w week weeks",
    "month": "mon mons month months",
    "quarter": "qtr quarter",
    "year": "y year years yr yrs",
    "decade": "dec decade decades decs",
    "century": "c cent centuries century",
    "millennium": "mil millennia millennium mils",
    "timezone": "timezone",
    "timezone_hour": "timezone_h",
    "timezone_minute": "timezone_m",
}
UNITS = {word[:WORD_LENGTH]: unit for unit, words in _UNITS.items() for word in words.split()}
"""Units of intervals, and of `extract`, by the words for them."""


_NOW = re.compile(r"\b(?:now|today|tomorrow|yesterday)\b", re.IGNORECASE)


def speaks_of_now(text: str) -> bool:
    """Whether a date, written so, is another one tomorrow."""
    return _NOW.search(text) is not None


@dataclass(frozen=True, slots=True)
class DateInputErrors:
    """Raises PostgreSQL's errors for one invalid date, time or interval string."""

    type_name: str
    text: str

    def syntax(self) -> NoReturn:
        raise SqlError("22007", f'invalid input syntax for type {self.type_name}: "{self.text}"')

    def field(self) -> NoReturn:
        if self.type_name == "interval":
            raise SqlError("22015", f'interval field value out of range: "{self.text}"')
        raise SqlError("22008", f'date/time field value out of range: "{self.text}"')

    def month_or_day(self) -> NoReturn:
        hint = 'Perhaps you need a different "datestyle" setting.'
        raise SqlError("22008", f'date/time field value out of range: "{self.text}"', hint=hint)

    def offset(self) -> NoReturn:
        raise SqlError("22009", f'time zone displacement out of range: "{self.text}"')

    def zone(self, name: str) -> NoReturn:
        raise SqlError("22023", f'time zone "{name}" not recognized')

    def range(self) -> NoReturn:
        raise SqlError("22008", f'{self.type_name.split(" ")[0]} out of range: "{self.text}"')


_BEGINNING_WITH_A_DIGIT = re.compile(
    r"(?P<time>\d+:[\d:.]*)"
    r"|(?P<date>\d+(?P<mark>[-/.])(?:\d+(?P=mark)(?:\d|(?P=mark))*|(?!\d)(?:[A-Za-z0-9]|(?P=mark))*))"
    r"|(?P<pair>\d+[-/]\d+)"
    r"|(?P<number>\d+(?:\.\d+)?)",
    re.ASCII,
)
_SPACE = " \t\n\r\f\v"
_LETTERS = re.compile(r"[A-Za-z]+")
_NAME_GOES_ON = re.compile(r"[-+/_.:A-Za-z0-9]+")
_FRACTION = re.compile(r"\.\d*", re.ASCII)
_SIGNED = re.compile(r"([-+])[ \t\n\r\f\v]*(?:(\d[-\d:.]*)|([A-Za-z]+))", re.ASCII)
_IGNORED = frozenset("!\"#$%&'()*,/:;<=>?@[\\]^_`{|}~")

PIECES_MAX = 25


def pieces(text: str, complaint: DateInputErrors, *, length_max: int = 128) -> list[tuple[DateTokenKind, str]]:
    """A text cut into pieces, letters made small."""
    found: list[tuple[DateTokenKind, str]] = []
    at = 0
    while at < len(text):
        interrupts.check()
        if text[at] in _SPACE:
            at += 1
            continue
        if len(found) == PIECES_MAX:
            complaint.syntax()
        first = text[at]
        if "0" <= first <= "9":
            match = _BEGINNING_WITH_A_DIGIT.match(text, at)
            assert match is not None, "any digit is a number"
            kind = match.lastgroup if match["date"] is None else "date"
            look = (
                DateTokenKind.TIME
                if kind == "time"
                else DateTokenKind.NUMBER
                if kind == "number"
                else DateTokenKind.DATE
            )
            found.append((look, match[0].lower()))
            at = match.end()
        elif first == "." or first in "+-":
            match = (_FRACTION if first == "." else _SIGNED).match(text, at)
            if match is None:
                complaint.syntax()
            if first == ".":
                found.append((DateTokenKind.NUMBER, match[0]))
            else:
                found.append(
                    (
                        DateTokenKind.OFFSET if match[2] else DateTokenKind.SIGNED_WORD,
                        match[1] + (match[2] or match[3]).lower(),
                    )
                )
            at = match.end()
        elif match := _LETTERS.match(text, at):
            look, at = DateTokenKind.WORD, match.end()
            word = match[0].lower()
            after = text[at : at + 1]
            # A word goes on if it may be the name of a zone, such as "America/New_York" or "GMT+3".
            if after and (after in "-/." or (after in "+0123456789" and word[:WORD_LENGTH] not in WORDS)):
                rest = _NAME_GOES_ON.match(text, at)
                assert rest is not None, "it begins with one of these"
                look, at, word = DateTokenKind.DATE, rest.end(), word + rest[0].lower()
            found.append((look, word))
        elif first in _IGNORED:
            at += 1
        else:
            complaint.syntax()
    if sum(len(piece) + 1 for _, piece in found) > length_max:
        complaint.syntax()
    return found
