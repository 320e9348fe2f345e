"""Proleptic Gregorian calendar arithmetic over PostgreSQL's whole date range, 4714 BC to AD 5874897.

Python's `datetime` ends at the year 9999. Days are counted from 2000-01-01, and years are astronomical: year 0 is 1 BC.

Source: H. Hinnant, "chrono-Compatible Low-Level Date Algorithms"; the limits are those of `datatype/timestamp.h`.
"""

from __future__ import annotations

from datetime import date

SECOND_US = 1_000_000
MINUTE_US = 60 * SECOND_US
HOUR_US = 60 * MINUTE_US
DAY_US = 24 * HOUR_US

EPOCH_DAYS = -10_957
"""1970-01-01, where Unix counts from."""
EPOCH_US = EPOCH_DAYS * DAY_US

JULIAN_DAYS = 2_451_545
"""The Julian day of 2000-01-01: they count from 4714-11-24 BC."""

DATE_MIN = -JULIAN_DAYS
DATE_END = 2_147_483_494 - JULIAN_DAYS
"""The first day that no date has any more."""

TIMESTAMP_MIN = DATE_MIN * DAY_US
TIMESTAMP_END = 9_223_371_331_200_000_000

DATE_LATE, DATE_EARLY = 2**31 - 1, -(2**31)
"""The dates `infinity` and `-infinity`."""
LATE, EARLY = 2**63 - 1, -(2**63)
"""The same of timestamps."""

PYTHON_DAYS = 730_120
"""What the standard library's `toordinal` says of 2000-01-01."""
_FIRST_PYTHON = 1 - PYTHON_DAYS
_LAST_PYTHON = date.max.toordinal() - PYTHON_DAYS

_ERA_DAYS = 146_097
_MARCH_0000 = -730_425
"""0000-03-01: eras of 400 years begin there, so that a leap day is the last of its year."""

_MONTH_DAYS = (0, 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)


def days_of(year: int, month: int, day: int) -> int:
    """The number of a day; a `day` outside of its month counts on from there, and so does one before it."""
    if month <= 2:
        year -= 1
        month += 12
    era, year_of_era = divmod(year, 400)
    day_of_year = (153 * (month - 3) + 2) // 5 + day - 1
    return era * _ERA_DAYS + year_of_era * 365 + year_of_era // 4 - year_of_era // 100 + day_of_year + _MARCH_0000


def civil(days: int) -> tuple[int, int, int]:
    """Year, month and day of a day's number."""
    if _FIRST_PYTHON <= days <= _LAST_PYTHON:  # a quarter of the time, for nearly all days that there are
        day = date.fromordinal(days + PYTHON_DAYS)
        return day.year, day.month, day.day
    era, day_of_era = divmod(days - _MARCH_0000, _ERA_DAYS)
    year_of_era = (day_of_era - day_of_era // 1_460 + day_of_era // 36_524 - day_of_era // 146_096) // 365
    day_of_year = day_of_era - (365 * year_of_era + year_of_era // 4 - year_of_era // 100)
    index = (5 * day_of_year + 2) // 153
    month = index + 3 if index < 10 else index - 9
    return year_of_era + era * 400 + (month <= 2), month, day_of_year - (153 * index + 2) // 5 + 1


def is_leap(year: int) -> bool:
    return year % 4 == 0 and (year % 100 != 0 or year % 400 == 0)


def month_length(year: int, month: int) -> int:
    return 29 if month == 2 and is_leap(year) else _MONTH_DAYS[month]


def weekday(days: int) -> int:
    """0 for Sunday to 6 for Saturday."""
    return (days + 6) % 7


def iso_week(days: int) -> tuple[int, int]:
    """The year and the week after ISO 8601: weeks begin on Monday, and belong to the year of their Thursday."""
    thursday = days - (days + 5) % 7 + 3
    year = civil(thursday)[0]
    return year, (thursday - days_of(year, 1, 1)) // 7 + 1


def iso_week_start(year: int, week: int) -> int:
    """The Monday of a week after ISO 8601."""
    fourth = days_of(year, 1, 4)
    return fourth - (fourth + 5) % 7 + (week - 1) * 7


def shift_months(days: int, months: int) -> int:
    """As many months later, on the last day of that month if it is too short: 31 January becomes 28 February."""
    year, month, day = civil(days)
    years, index = divmod(month - 1 + months, 12)
    return days_of(year + years, index + 1, min(day, month_length(year + years, index + 1)))


def clock(microseconds: int) -> tuple[int, int, int, int]:
    """Hours, minutes, seconds and microseconds of a time of day."""
    seconds, fraction = divmod(microseconds, SECOND_US)
    minutes, second = divmod(seconds, 60)
    hour, minute = divmod(minutes, 60)
    return hour, minute, second, fraction
