"""Accumulate year, month, day and time from the tokens of a date string, for `query.values.date_reader`.

Setting a field twice is an error. The meaning of a bare number depends on the fields already set and on DateStyle.

Source: PostgreSQL 15, appendix B.1.
"""

from __future__ import annotations

from query.context.settings import Settings
from query.values.calendar import DAY_US, JULIAN_DAYS, civil, clock, days_of, month_length
from query.values.date_tokens import WORD_LENGTH, WORDS, DateInputErrors, Role

YEAR, MONTH, DAY, DAY_OF_YEAR, HOUR, MINUTE, SECOND, FRACTION = (1 << n for n in range(8))
ZONE, SUMMER_ZONE, CHANGING_ZONE, SUMMER = (1 << n for n in range(8, 12))
DATE = YEAR | MONTH | DAY
TIME = HOUR | MINUTE | SECOND | FRACTION
ONCE = {role: 1 << (role.value + 12) for role in Role}
"""What else may be there once only."""

_LABELS = {"year": YEAR, "month": MONTH, "day": DAY, "hour": HOUR, "minute": MINUTE, "second": SECOND}

INT4_MAX = 2**31 - 1


class Fields:
    """The date and time fields parsed so far. `seen` is a bit mask of the fields that are set."""

    def __init__(self, complaint: DateInputErrors, settings: Settings) -> None:
        self.complaint = complaint
        self.order = settings.date_order
        self.seen = 0
        self.year = self.month = self.day = 0
        self.day_of_year = 0
        self.hour = self.minute = self.second = self.microsecond = 0
        self.two_digits = False  # of the year: 20 is 2020
        self.julian = False
        self.before_christ = False
        self.half_day = ""
        self.month_by_name = False

    def add(self, given: int) -> None:
        if given & self.seen:
            self.complaint.syntax()
        self.seen |= given

    def take_date(self, text: str, seen: int) -> int:
        """Of a piece such as 2020-01-02, or 2-Jan-2020."""
        parts = _split(text)
        if not parts:
            self.complaint.syntax()
        given = 0
        by_name = False
        for part in parts:
            if part.isalpha():
                role, value = WORDS.get(part[:WORD_LENGTH], (None, 0))
                if role is not Role.MONTH or (seen | given) & MONTH:
                    self.complaint.syntax()
                self.month, by_name = int(value), True
                given |= MONTH
        for part in parts:
            if not part.isalpha():
                field = self.take_number(part, seen | given, by_name=by_name)
                if (seen | given) & field:
                    self.complaint.syntax()
                given |= field
        if (seen | given) & ~(DAY_OF_YEAR | ZONE) != DATE:
            self.complaint.syntax()
        return given

    def take_number(self, text: str, seen: int, *, by_name: bool) -> int:
        """Of a plain number: the next field of the date; of the time, if the date is there."""
        whole, point, fraction = text.partition(".")
        if not whole:
            self.complaint.syntax()
        if point:
            if len(whole) > 2:
                return self.take_run(text, seen | DATE)
            self.microsecond = _microseconds(fraction)
        value = self.small(whole)
        if len(text) == 3 and seen & DATE == YEAR and 1 <= value <= 366:
            self.day_of_year = value
            return DAY_OF_YEAR | MONTH | DAY
        field = self._next_field(len(text), seen & DATE, by_name=by_name)
        if field == TIME:
            return self.take_run(text, seen)
        if field == YEAR:
            self.year, self.two_digits = value, len(text) <= 2
        elif field == MONTH:
            self.month = value
        elif by_name and seen & DATE == YEAR | MONTH and len(text) >= 3 and self.two_digits:
            # 5 Jan 2020: what was taken for the year is the day.
            self.day, self.year, self.two_digits = self.year, value, False
        else:
            self.day = value
        return field

    def _next_field(self, length: int, seen: int, *, by_name: bool) -> int:
        if seen == 0 or (seen == MONTH and by_name):
            if length >= 3 or self.order == "YMD":
                return YEAR
            return DAY if seen or self.order == "DMY" else MONTH
        following = {YEAR: MONTH, MONTH: DAY, YEAR | MONTH: DAY, DAY: MONTH, MONTH | DAY: YEAR, DATE: TIME}
        return following.get(seen) or self.complaint.syntax()

    def take_run(self, text: str, seen: int) -> int:
        """Of digits without anything between: 20200102, or 030405.678."""
        whole, point, fraction = text.partition(".")
        if point:
            self.microsecond = _microseconds(fraction)
        elif seen & DATE != DATE and len(whole) >= 6:
            self.year, self.month, self.day = self.small(whole[:-4]), int(whole[-4:-2]), int(whole[-2:])
            self.two_digits = self.two_digits or len(whole) == 6
            return DATE
        if seen & TIME == TIME or len(whole) not in (4, 6):
            self.complaint.syntax()
        self.hour, self.minute, self.second = int(whole[:2]), int(whole[2:4]), int(whole[4:] or 0)
        return TIME

    def take_time(self, text: str) -> int:
        """Of a piece with colons."""
        self.hour, self.minute, self.second, self.microsecond = read_clock(text, self.complaint)
        return TIME

    def take_julian(self, text: str) -> int:
        whole, point, fraction = text.partition(".")
        self.year, self.month, self.day = civil(self.small(whole) - JULIAN_DAYS)
        self.julian = True
        if not point:
            return DATE
        self.set_clock(int(float(f"0.{fraction or 0}") * DAY_US))
        return DATE | TIME

    def take_labelled(self, label: str, text: str) -> int:
        """Of a number behind a letter that says what it is: y2020 m1 d2 h3 mm4 s5.5"""
        whole, point, fraction = text.partition(".")
        value = self.small(whole or "0")
        if label == "month" and self.seen & (MONTH | HOUR) == MONTH | HOUR:
            label = "minute"
        if point and label != "second":
            self.complaint.syntax()
        match label:
            case "year":
                self.year = value
            case "month":
                self.month = value
            case "day":
                self.day = value
            case "hour":
                self.hour = value
            case "minute":
                self.minute = value
            case "second":
                self.second = value
                if point:
                    self.microsecond = _microseconds(fraction)
                    return SECOND | FRACTION
            case _:
                self.complaint.syntax()
        return _LABELS[label]

    def set_clock(self, microseconds: int) -> None:
        self.hour, self.minute, self.second, self.microsecond = clock(microseconds)

    def set_day(self, days: int) -> None:
        self.year, self.month, self.day = civil(days)

    def small(self, digits: str) -> int:
        value = int(digits)
        if value > INT4_MAX:
            self.complaint.field()
        return value

    def check_date(self) -> None:
        """Whether there is such a day."""
        if self.seen & YEAR and not self.julian:
            if self.before_christ or not self.two_digits:
                if self.year <= 0:
                    self.complaint.field()
                if self.before_christ:
                    self.year = 1 - self.year
            elif self.year < 100:
                self.year += 2000 if self.year < 70 else 1900
        if self.seen & DAY_OF_YEAR:
            self.set_day(days_of(self.year, 1, self.day_of_year))
        if (self.seen & MONTH and not 1 <= self.month <= 12) or (self.seen & DAY and not 1 <= self.day <= 31):
            self.complaint.month_or_day()
        if self.seen & DATE == DATE and self.day > month_length(self.year, self.month):
            self.complaint.field()

    def check_half_day(self) -> None:
        if self.half_day and self.hour > 12:
            self.complaint.field()
        if self.half_day == "am" and self.hour == 12:
            self.hour = 0
        elif self.half_day == "pm" and self.hour != 12:
            self.hour += 12

    def check_clock(self) -> None:
        if self.minute > 59 or self.second > 60 or self.time_us > DAY_US:
            self.complaint.field()

    @property
    def time_us(self) -> int:
        return ((self.hour * 60 + self.minute) * 60 + self.second) * 1_000_000 + self.microsecond

    @property
    def days(self) -> int:
        return days_of(self.year, self.month, self.day)


def _split(text: str) -> list[str]:
    """The numbers and the words of a date; nothing, if there is something missing at its end."""
    parts: list[str] = []
    at = 0
    while at < len(text):
        while at < len(text) and not text[at].isalnum():
            at += 1
        if at == len(text):
            return []
        start = at
        same = str.isdigit if text[at].isdigit() else str.isalpha
        while at < len(text) and same(text[at]):
            at += 1
        parts.append(text[start:at])
        at += 1  # whatever it is: a letter behind a number is passed over, too
    return parts


def _microseconds(fraction: str) -> int:
    return round(float(f"0.{fraction or 0}") * 1_000_000)


def read_clock(text: str, complaint: DateInputErrors, *, minutes_first: bool = False) -> tuple[int, int, int, int]:
    """Hours, minutes, seconds and microseconds of 12:34, 12:34:56.7, or 34:56.7 (there are no hours then).

    Args:
        minutes_first: 34:56 are minutes and seconds, too.
    """
    whole, point, fraction = text.partition(".")
    parts = whole.split(":")
    if not 2 <= len(parts) <= 3 or (fraction and not fraction.isdigit()):
        complaint.syntax()
    numbers = [int(part or 0) for part in parts]
    if len(numbers) == 2:
        numbers = [0, *numbers] if point or minutes_first else [*numbers, 0]
    hour, minute, second = numbers
    if max(minute, second) > INT4_MAX or hour > 2**63 - 1 or minute > 59 or second > 60:
        complaint.field()
    return hour, minute, second, _microseconds(fraction)


def read_offset(text: str, complaint: DateInputErrors) -> int:
    """Seconds east of Greenwich of +05, -0530, +05:30 or +05:30:15."""
    parts = text[1:].split(":")
    if not parts[0].isdigit():
        complaint.syntax()
    head, rest = _leading(parts[0]), parts[1:]
    hours, minutes, seconds = (int(head), *(int(_leading(part) or 0) for part in rest[:2]), 0, 0)[:3]
    if not rest and len(text) > 3:
        hours, minutes = divmod(hours, 100)
    if hours > 15 or minutes > 59 or seconds > 59:
        complaint.offset()
    if len(rest) > 2 or any(not part.isdigit() and part for part in rest):
        complaint.syntax()
    east = hours * 3600 + minutes * 60 + seconds
    return -east if text[0] == "-" else east


def _leading(text: str) -> str:
    return text[: len(text) - len(text.lstrip("0123456789"))]
