"""Parse date, timestamp and time-of-day strings.

`query.values.date_tokens` tokenizes the input. The tokens are then interpreted once from left to right, each according
to the fields already set (`query.values.date_fields`).

Source: PostgreSQL 15, appendix B.1.
"""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from functools import cached_property

from query.context.settings import Settings
from query.values.calendar import DAY_US, EPOCH_US, JULIAN_DAYS, SECOND_US, civil
from query.values.date_fields import (
    CHANGING_ZONE,
    DATE,
    DAY,
    MONTH,
    ONCE,
    SUMMER,
    SUMMER_ZONE,
    TIME,
    ZONE,
    Fields,
    read_offset,
)
from query.values.date_tokens import WORD_LENGTH, WORDS, DateInputErrors, DateTokenKind, Role, pieces
from query.values.zones import Abbreviation, Zone, abbreviation, session_zone, zone_named


def read_moment(complaint: DateInputErrors, settings: Settings) -> tuple[int, int, int, str]:
    """Of a date, or a date and a time.

    Returns:
        The day; what the clock shows, in microseconds since midnight; how many seconds that clock is east of Greenwich;
        and "epoch", "infinity" or "-infinity" instead of all that.
    """
    reader = _TimestampReader(complaint, settings)
    reader.read()
    return reader.answer()


def read_time(complaint: DateInputErrors, settings: Settings) -> tuple[int, int]:
    """Of a time of day: microseconds since midnight, and how many seconds that clock is east of Greenwich."""
    reader = _TimeReader(complaint, settings)
    reader.read()
    return reader.answer()


class _Reader(ABC):
    """The base class of the timestamp and time parsers.

    `expects` remembers a prefix, such as the T before a time, that determines how the next token is read.
    """

    def __init__(self, complaint: DateInputErrors, settings: Settings) -> None:
        self.complaint = complaint
        self.pieces = pieces(complaint.text, complaint)
        self.fields = Fields(complaint, settings)
        self.expects = ""
        self.special = ""
        self.east = 0
        self.zone: Zone | Abbreviation | None = None
        self.home = session_zone(settings)
        self.began_us = settings.now_us

    @cached_property
    def now_us(self) -> int:
        """What the session's clocks show now: when its transaction began.

        A parameter and a line of COPY are read outside of one, and mean the time when they are.
        """
        began_us = self.began_us or time.time_ns() // 1000 + EPOCH_US
        return began_us + self.home.offset_at(began_us) * SECOND_US

    def read(self) -> None:
        for index, (look, text) in enumerate(self.pieces):
            match look:
                case DateTokenKind.DATE:
                    given = self.take_date(index, text)
                case DateTokenKind.TIME:
                    given = self.take_time(text)
                case DateTokenKind.OFFSET if self.expects:
                    self.complaint.syntax()
                case DateTokenKind.OFFSET:
                    self.east, given = read_offset(text, self.complaint), ZONE
                case DateTokenKind.NUMBER if self.expects:
                    given = self.take_expected(text)
                case DateTokenKind.NUMBER:
                    given = self.take_number(index, text)
                case _:
                    given = self.take_word(text)
            self.fields.add(given)
        if self.expects:
            self.complaint.syntax()

    @abstractmethod
    def take_date(self, index: int, text: str) -> int:
        """What a piece gives that looks like a date; it may be the name of a zone."""

    def take_time(self, text: str) -> int:
        if self.expects not in ("", "time"):
            self.complaint.syntax()
        self.expects = ""
        return self.fields.take_time(text)

    @abstractmethod
    def take_number(self, index: int, text: str) -> int:
        """What a plain number gives."""

    @abstractmethod
    def take_special(self, word: str) -> int:
        """What `now` gives, `today`, `infinity` …"""

    @abstractmethod
    def take_date_word(self, role: Role, value: int) -> int:
        """What the name of a month gives, or of a weekday."""

    def take_expected(self, text: str) -> int:
        """A number whose meaning the word before it has told."""
        expected, self.expects = self.expects, ""
        self.special = ""
        if expected == "julian":
            return self.fields.take_julian(text)
        if expected != "time":
            return self.fields.take_labelled(expected, text)
        return self.fields.take_run(text, self.fields.seen | DATE)

    def take_run_with_offset(self, text: str, seen: int) -> int:
        """030405-07"""
        if self.expects not in ("", "time"):
            self.complaint.syntax()
        self.expects = ""
        digits, minus, offset = text.partition("-")
        if self.fields.seen & TIME == TIME or not minus:
            self.complaint.syntax()
        self.east = read_offset(minus + offset, self.complaint)
        return self.fields.take_run(digits, seen) | ZONE

    def take_zone(self, name: str) -> int:
        self.zone = zone_named(name) or self.complaint.zone(name)
        return ZONE

    def take_word(self, word: str) -> int:
        if (short := abbreviation(word[:WORD_LENGTH])) is not None:
            self.east, self.zone = short.offset, short if short.zone else None
            return ZONE | (SUMMER_ZONE if short.summer else CHANGING_ZONE if short.zone else 0)
        role, value = WORDS.get(word[:WORD_LENGTH], (None, 0))
        match role:
            case None:
                self.zone = zone_named(word) or self.complaint.syntax()
                return ZONE
            case Role.NOTHING:
                return 0
            case Role.SPECIAL:
                return self.take_special(str(value))
            case Role.SUMMER:
                self.east += int(value)
                return SUMMER | SUMMER_ZONE
            case Role.HALF_DAY:
                self.fields.half_day = str(value)
            case Role.ERA:
                self.fields.before_christ = value == "bc"
            case Role.PREFIX | Role.TIME_FOLLOWS:
                if self.expects or (role is Role.TIME_FOLLOWS and not self.may_have_time()):
                    self.complaint.syntax()
                self.expects = str(value)
                return 0
            case _:
                return self.take_date_word(role, int(value))
        return ONCE[role]

    def may_have_time(self) -> bool:
        return True

    def check(self) -> None:
        self.fields.check_date()
        self.fields.check_half_day()

    def offset(self, local_us: int) -> int:
        """Seconds east of Greenwich, of the zone that was named, or else of the session's."""
        if self.fields.seen & SUMMER and (self.zone is not None or not self.fields.seen & ZONE):
            self.complaint.syntax()
        if self.zone is not None:
            return self.zone.offset_of(local_us)
        return self.east if self.fields.seen & ZONE else self.home.offset_of(local_us)


class _TimestampReader(_Reader):
    """Parses dates and timestamps."""

    def take_time(self, text: str) -> int:
        given = super().take_time(text)
        self.fields.check_clock()
        return given

    def take_date(self, index: int, text: str) -> int:
        seen = self.fields.seen
        if self.expects == "julian":
            self.expects = ""
            digits = text[: len(text) - len(text.lstrip("0123456789"))]
            self.fields.year, self.fields.month, self.fields.day = civil(self.fields.small(digits) - JULIAN_DAYS)
            self.fields.julian = True
            self.east = read_offset(text[len(digits) :], self.complaint)
            return DATE | TIME | ZONE
        if not self.expects and seen & (MONTH | DAY) != MONTH | DAY:
            return self.fields.take_date(text, seen)
        if self.expects or text[0].isdigit():
            return self.take_run_with_offset(text, seen)
        return self.take_zone(text)

    def take_number(self, index: int, text: str) -> int:
        seen = self.fields.seen
        whole, point, _ = text.partition(".")
        if point and not seen & DATE:
            return self.fields.take_date(text, seen)
        if (point and len(whole) > 2) or (len(text) >= 6 and not (seen & DATE and seen & TIME)):
            return self.fields.take_run(text, seen)
        return self.fields.take_number(text, seen, by_name=self.fields.month_by_name)

    def take_special(self, word: str) -> int:
        fields = self.fields
        today = self.now_us // DAY_US
        match word:
            case "now":
                fields.set_day(today)
                fields.set_clock(self.now_us % DAY_US)
                self.east = self.home.offset_of(self.now_us)
            case "today" | "yesterday" | "tomorrow":
                fields.set_day(today + {"today": 0, "yesterday": -1, "tomorrow": 1}[word])
                return DATE
            case "allballs":
                fields.set_clock(0)
                self.east, self.special = 0, ""
                return TIME | ZONE
            case _:
                self.special = word
                return ONCE[Role.SPECIAL]  # whatever else there is, is read and forgotten
        self.special = ""
        return DATE | TIME | ZONE

    def take_date_word(self, role: Role, value: int) -> int:
        fields = self.fields
        if role is Role.WEEKDAY:
            return ONCE[role]
        given = MONTH
        if fields.seen & MONTH and not fields.month_by_name and not fields.seen & DAY and 1 <= fields.month <= 31:
            fields.day, given = fields.month, DAY  # 5 January: the number was not the month's
        fields.month_by_name, fields.month = True, value
        return given

    def may_have_time(self) -> bool:
        return self.fields.seen & DATE == DATE

    def answer(self) -> tuple[int, int, int, str]:
        self.check()
        if self.special:
            return 0, 0, 0, self.special
        if self.fields.seen & DATE != DATE:
            self.complaint.syntax()
        days, time_us = self.fields.days, self.fields.time_us
        return days, time_us, self.offset(days * DAY_US + time_us), ""


class _TimeReader(_Reader):
    """Parses times of day. An optional leading date determines the time zone's UTC offset."""

    def take_date(self, index: int, text: str) -> int:
        looks = [look for look, _ in self.pieces]
        if index == 0 and len(looks) >= 2 and (looks[-1] is DateTokenKind.DATE or looks[1] is DateTokenKind.TIME):
            return self.fields.take_date(text, self.fields.seen)
        if text[0].isdigit():
            return self.take_run_with_offset(text, self.fields.seen | DATE)
        return self.take_zone(text)

    def take_number(self, index: int, text: str) -> int:
        seen = self.fields.seen
        whole, point, _ = text.partition(".")
        if point and index == 0 and len(self.pieces) >= 2 and self.pieces[-1][0] is DateTokenKind.DATE:
            return self.fields.take_date(text, seen)
        if len(whole) > 2 if point else len(text) > 4:
            return self.fields.take_run(text, seen | DATE)
        if point:
            self.complaint.syntax()
        return self.fields.take_number(text, seen | DATE, by_name=False)

    def take_special(self, word: str) -> int:
        if word not in ("now", "allballs"):
            self.complaint.syntax()
        self.fields.set_clock(self.now_us % DAY_US if word == "now" else 0)
        if word == "now":
            self.fields.set_day(self.now_us // DAY_US)  # whatever date there was before
        return TIME if word == "now" else TIME | ZONE

    def take_date_word(self, role: Role, value: int) -> int:
        self.complaint.syntax()

    def answer(self) -> tuple[int, int]:
        fields = self.fields
        self.check()
        fields.check_clock()
        dated = fields.seen & DATE
        always = isinstance(self.zone, Zone) and self.zone.fixed is not None
        if fields.seen & TIME != TIME or (dated not in (0, DATE) and not always):
            self.complaint.syntax()
        if isinstance(self.zone, Zone) and not always and not dated:
            self.complaint.syntax()
        days = fields.days if dated == DATE else self.now_us // DAY_US
        return fields.time_us, self.offset(days * DAY_US + fields.time_us)
