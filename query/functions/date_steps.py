"""Date and time functions for truncation, construction from fields, `age` and `generate_series`.

Source: PostgreSQL 15, sections 9.9 and 9.25; `timestamp.c`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.date_parts import century, decade, millennium, unit_named, unsupported_unit
from query.functions.dates import clock_timestamp, timestamp_of_date, to_instant, to_local
from query.functions.intervals import PLAIN, in_microseconds, later
from query.functions.library import Library, Rows, Scalar
from query.types import Value
from query.values.calendar import (
    DAY_US,
    EARLY,
    EPOCH_US,
    HOUR_US,
    LATE,
    MINUTE_US,
    SECOND_US,
    TIMESTAMP_END,
    TIMESTAMP_MIN,
    civil,
    clock,
    days_of,
    iso_week,
    iso_week_start,
    month_length,
    weekday,
)
from query.values.date_fields import read_offset
from query.values.date_tokens import MONTHS, WEEKDAYS, DateInputErrors
from query.values.dates import checked, checked_date
from query.values.intervals import cut, pack, unpack
from query.values.zones import Abbreviation, Zone, session_zone, zone_asked_for

LIBRARY = Library()

_CLOCK_UNITS = {"microsecond": 1, "millisecond": 1000, "second": SECOND_US, "minute": MINUTE_US, "hour": HOUR_US}
_YEARS = {"decade": 10, "century": 100, "millennium": 1000}
_MONTHS = {"month": 1, "quarter": 3, "year": 12}


def _first_day(unit: str, days: int) -> int | None:
    """Of the week, month … that a day is in; None: that is no unit of days."""
    if unit == "day":
        return days
    if unit == "week":
        return iso_week_start(*iso_week(days))
    year, month, _ = civil(days)
    if unit in _MONTHS:
        return days_of(year, month - (month - 1) % _MONTHS[unit], 1)
    if unit == "decade":
        return days_of(decade(year) * 10, 1, 1)
    if unit in _YEARS:
        # Centuries begin with the year 1, those before Christ end with it.
        number = (century if unit == "century" else millennium)(year)
        return days_of((number - 1 if number > 0 else number) * _YEARS[unit] + 1, 1, 1)
    return None


@LIBRARY.scalar("timestamp_trunc")
def trunc(name: str, timestamp: int) -> int:
    return timestamp if timestamp in (LATE, EARLY) else checked(_start(name, timestamp, "timestamp without time zone"))


def _start(name: str, timestamp: int, type_name: str) -> int:
    """When the hour, the month … has begun that a clock is in."""
    unit = unit_named(name, type_name, fields=False)
    if unit in _CLOCK_UNITS:
        return timestamp - timestamp % _CLOCK_UNITS[unit]
    start = _first_day(unit, timestamp // DAY_US)
    if start is None:
        raise unsupported_unit(name, type_name)
    return start * DAY_US


def _trunc_in(zone: Zone | Abbreviation, name: str, timestamptz: int) -> int:
    if timestamptz in (LATE, EARLY):
        return timestamptz
    type_name = "timestamp with time zone"
    east = zone.offset_at(timestamptz)
    start = _start(name, timestamptz + east * SECOND_US, type_name)
    if unit_named(name, type_name) not in _CLOCK_UNITS:
        east = zone.offset_of(start)  # clocks may have been changed since
    return checked(start - east * SECOND_US)


@LIBRARY.scalar("timestamptz_trunc", momentary=True)
def trunc_instant(moment: StatementContext, name: str, timestamptz: int) -> int:
    return _trunc_in(session_zone(moment.settings), name, timestamptz)


@LIBRARY.scalar("timestamptz_trunc_zone")
def trunc_in_zone(name: str, timestamptz: int, zone: str) -> int:
    if timestamptz in (LATE, EARLY):
        return timestamptz
    place = zone_asked_for(zone)
    # A short name stands for its zone here, whatever time that has.
    return _trunc_in((isinstance(place, Abbreviation) and place.zone) or place, name, timestamptz)


@LIBRARY.scalar("interval_trunc")
def trunc_interval(name: str, interval: bytes) -> bytes:
    unit = unit_named(name, "interval", fields=False)
    months, days, microseconds = unpack(interval)
    if unit in _CLOCK_UNITS:
        return pack(months, days, cut(microseconds, _CLOCK_UNITS[unit]))
    if unit == "day":
        return pack(months, days, 0)
    length = _MONTHS.get(unit) or 12 * _YEARS.get(unit, 0)
    if not length:
        detail = "Months usually have fractional weeks." if unit == "week" else ""
        raise unsupported_unit(name, "interval", detail)
    return pack(cut(months, length), 0, 0)


@LIBRARY.scalar("timestamp_bin", "timestamptz_bin")
def bin_(stride: bytes, timestamp: int, origin: int) -> int:
    if timestamp in (LATE, EARLY):
        return timestamp
    if origin in (LATE, EARLY):
        raise SqlError("22008", "origin out of range")
    months, days, microseconds = unpack(stride)
    if months:
        raise SqlError("0A000", "timestamps cannot be binned into intervals containing months or years")
    length = days * DAY_US + microseconds
    if length <= 0:
        raise SqlError("22008", "stride must be greater than zero")
    if max(length, abs(timestamp - origin)) >= 2**63:
        raise SqlError("22008", "interval out of range")
    return checked(timestamp - (timestamp - origin) % length)


@LIBRARY.scalar("timestamp_age")
def age(first: int, second: int) -> bytes:
    """In years, months and days of the calendar; the days that are missing are those of the earlier month."""
    if {first, second} & {LATE, EARLY}:
        raise SqlError("22008", "timestamp out of range")
    early, late = sorted((first, second))
    (early_days, early_time), (late_days, late_time) = divmod(early, DAY_US), divmod(late, DAY_US)
    year, month, day = civil(early_days)
    late_year, late_month, late_day = civil(late_days)
    months = (late_year - year) * 12 + late_month - month
    days, time_us = late_day - day, late_time - early_time
    if time_us < 0:
        days, time_us = days - 1, time_us + DAY_US
    while days < 0:
        months -= 1
        days += month_length(year, month)
    return pack(months, days, time_us) if first >= second else pack(-months, -days, -time_us)


@LIBRARY.scalar("timestamptz_age", momentary=True)
def age_of_instants(moment: StatementContext, first: int, second: int) -> bytes:
    return age(to_local(moment, first), to_local(moment, second))


def _midnight(moment: StatementContext) -> int:
    return trunc("day", to_local(moment, moment.transaction_us))


LIBRARY.add("age(timestamp)", Scalar(lambda moment, timestamp: age(_midnight(moment), timestamp), momentary=True))
LIBRARY.add(
    "age(timestamptz)",
    Scalar(lambda moment, timestamptz: age(_midnight(moment), to_local(moment, timestamptz)), momentary=True),
)


@LIBRARY.scalar("make_date")
def make_date(year: int, month: int, day: int) -> int:
    """Years below zero are before Christ."""
    real = year if year > 0 else year + 1
    if year == 0 or not 1 <= month <= 12 or not 1 <= day <= month_length(real, month):
        raise SqlError("22008", f"date field value out of range: {year}-{month:02}-{day:02}")
    return checked_date(days_of(real, month, day))


@LIBRARY.scalar("make_time")
def make_time(hour: int, minute: int, seconds: Value) -> int:
    rest = in_microseconds(seconds)
    if rest is not None and 0 <= hour <= 24 and 0 <= minute < 60 and 0 <= rest <= MINUTE_US:
        time_us = (hour * 60 + minute) * MINUTE_US + rest
        if time_us <= DAY_US:
            return time_us
    raise SqlError("22008", f"time field value out of range: {hour}:{minute:02}:{float(seconds or 0):02g}")


@LIBRARY.scalar("make_timestamp")
def make_timestamp(year: int, month: int, day: int, hour: int, minute: int, seconds: Value) -> int:
    return checked(timestamp_of_date(make_date(year, month, day)) + make_time(hour, minute, seconds))


@LIBRARY.scalar("make_timestamptz", momentary=True)
def make_timestamptz(moment: StatementContext, *fields: int) -> int:
    return to_instant(moment, make_timestamp(*fields))


@LIBRARY.scalar("make_timestamptz_at_timezone")
def make_timestamptz_in(*fields: int | str) -> int:
    *numbers, name = fields
    timestamp = make_timestamp(*numbers)  # type: ignore[arg-type]  # the last one alone is text
    zone = str(name)
    if zone[:1].isdigit():
        hint = 'Numeric time zones must have "-" or "+" as first character.'
        raise SqlError("22023", f'invalid input syntax for type numeric time zone: "{zone}"', hint=hint)
    if zone[:1] in ("+", "-"):
        east = read_offset(zone, DateInputErrors("numeric time zone", zone))
    else:
        east = zone_asked_for(zone).offset_of(timestamp)
    return checked(timestamp - east * SECOND_US)


@LIBRARY.scalar("float8_timestamptz")
def from_unix(seconds: Value) -> int:
    number = float(seconds or 0)
    if math.isnan(number):
        raise SqlError("22008", "timestamp cannot be NaN")
    if math.isinf(number):
        return LATE if number > 0 else EARLY
    # It is counted from 2000 before it is multiplied, which keeps more of its digits.
    timestamp = round((number + EPOCH_US / SECOND_US) * 1e6) if abs(number) < 1e15 else TIMESTAMP_END
    if not TIMESTAMP_MIN <= timestamp < TIMESTAMP_END:
        raise SqlError("22008", f'timestamp out of range: "{number:g}"')
    return timestamp


def _steps(start: int, stop: int, step: bytes, zone: Zone) -> Iterator[tuple[Value]]:
    forward = step[:16] > _ZERO
    if step[:16] == _ZERO:
        raise SqlError("22023", "step size cannot equal zero")
    while start <= stop if forward else start >= stop:
        yield (start,)  # for ever, if it is infinity
        start = later(start, step, zone)


_ZERO = pack(0, 0, 0)[:16]

LIBRARY.add(
    "generate_series_timestamp",
    Rows(lambda start, stop, step: _steps(start, stop, step, PLAIN), columns=("generate_series",)),
)
LIBRARY.add(
    "generate_series_timestamptz",
    Rows(
        lambda moment, start, stop, step: _steps(start, stop, step, session_zone(moment.settings)),
        columns=("generate_series",),
        momentary=True,
    ),
)


@LIBRARY.scalar("timeofday", momentary=True, constant=False)
def time_of_day(moment: StatementContext) -> str:
    now_us = clock_timestamp(moment)
    local = to_local(moment, now_us)
    year, month, day = civil(local // DAY_US)
    hour, minute, second, fraction = clock(local % DAY_US)
    zone = session_zone(moment.settings).abbreviation_at(now_us)
    name = WEEKDAYS[weekday(local // DAY_US)][:3]
    return f"{name} {MONTHS[month - 1]} {day:02} {hour:02}:{minute:02}:{second:02}.{fraction:06} {year} {zone}"
