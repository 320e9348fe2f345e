"""`extract` and `date_part`, which return one field of a date, time or interval.

`extract` returns a numeric and `date_part` a float. An infinite timestamp has only the monotonically increasing fields,
such as the year, and those are infinite.

Source: PostgreSQL 15, section 9.9.1.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal

from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.dates import timestamp_of_date
from query.functions.library import Library, Scalar
from query.functions.numerics import divided
from query.values.calendar import (
    DATE_EARLY,
    DATE_LATE,
    DAY_US,
    EARLY,
    EPOCH_DAYS,
    EPOCH_US,
    JULIAN_DAYS,
    LATE,
    MINUTE_US,
    SECOND_US,
    civil,
    days_of,
    iso_week,
    weekday,
)
from query.values.date_tokens import UNITS, WORD_LENGTH
from query.values.dates import unpack_timetz
from query.values.intervals import unpack
from query.values.numerics import printed
from query.values.zones import session_zone

LIBRARY = Library()

Field = int | str
"""An integer; or a numeric, if it has digits behind the point."""

FIELDS = {"epoch", "julian", "dow", "doy", "isodow", "isoyear"}
"""What has no length, and is no unit of intervals for that."""
SHORT = {"j": "julian", "jd": "julian"}

GROWING = {"year", "isoyear", "decade", "century", "millennium", "julian", "epoch"}


def unit_named(name: str, type_name: str, *, fields: bool = True) -> str:
    """The unit that somebody means, `mins` is `minute`; 22023 if there is none."""
    word = name.lower()[:WORD_LENGTH]
    unit = UNITS.get(word) or (SHORT.get(word, word) if fields else "")
    if unit in FIELDS or word in UNITS:
        return unit
    raise SqlError("22023", f'unit "{name.lower()}" not recognized for type {type_name}')


def unsupported_unit(name: str, type_name: str, detail: str = "") -> SqlError:
    return SqlError("0A000", f'unit "{name.lower()}" not supported for type {type_name}', detail=detail)


def fixed(value: int, digits: int) -> str:
    """A number that was counted in 10^-digits, with all of them behind the point."""
    whole, rest = divmod(abs(value), 10**digits)
    return f"{'-' if value < 0 else ''}{whole}.{rest:0{digits}}"


def decade(year: int) -> int:
    """Years are astronomical here, and in all that follow; what comes of them is not."""
    return year // 10


def century(year: int) -> int:
    return (year + 99) // 100 if year > 0 else -((100 - year) // 100)


def millennium(year: int) -> int:
    return (year + 999) // 1000 if year > 0 else -((1000 - year) // 1000)


def shown_year(year: int) -> int:
    """There was no year 0."""
    return year if year > 0 else year - 1


def of_day(unit: str, days: int) -> Field | None:
    """A field of a date; None: dates have no such field."""
    year, month, day = civil(days)
    match unit:
        case "day":
            return day
        case "month":
            return month
        case "quarter":
            return (month - 1) // 3 + 1
        case "year":
            return shown_year(year)
        case "decade":
            return decade(year)
        case "century":
            return century(year)
        case "millennium":
            return millennium(year)
        case "week":
            return iso_week(days)[1]
        case "isoyear":
            return shown_year(iso_week(days)[0])
        case "dow":
            return weekday(days)
        case "isodow":
            return weekday(days) or 7
        case "doy":
            return days - days_of(year, 1, 1) + 1
        case "julian":
            return days + JULIAN_DAYS
        case "epoch":
            return (days - EPOCH_DAYS) * 86_400
    return None


def of_time(unit: str, time_us: int) -> Field | None:
    """A field of a time of day, or of what is left of an interval without its days."""
    sign = -1 if time_us < 0 else 1
    time_us = abs(time_us)
    match unit:
        case "microsecond":
            return sign * (time_us % MINUTE_US)
        case "millisecond":
            return fixed(sign * (time_us % MINUTE_US), 3)
        case "second":
            return fixed(sign * (time_us % MINUTE_US), 6)
        case "minute":
            return sign * (time_us // MINUTE_US % 60)
        case "hour":
            return sign * (time_us // MINUTE_US // 60)
    return None


def of_offset(unit: str, east: int) -> Field | None:
    """A field of a zone: cut towards zero, each with its sign."""
    sign = -1 if east < 0 else 1
    return {
        "timezone": east,
        "timezone_hour": sign * (abs(east) // 3600),
        "timezone_minute": sign * (abs(east) // 60 % 60),
    }.get(unit)


def of_date(name: str, date: int) -> Field | None:
    unit = unit_named(name, "date")
    if date in (DATE_LATE, DATE_EARLY):
        answer = _infinite(unit, date)
        known = of_day(unit, 0)
    else:
        answer = known = of_day(unit, date)
    if known is None:
        raise unsupported_unit(name, "date")
    return answer


def _infinite(unit: str, value: int) -> Field | None:
    if unit in GROWING:
        return "Infinity" if value > 0 else "-Infinity"
    return None


def of_timestamp(name: str, timestamp: int, east: int | None = None) -> Field | None:
    """A field of what a clock shows; `east`: it is known where that clock is."""
    type_name = f"timestamp {'without' if east is None else 'with'} time zone"
    unit = unit_named(name, type_name)
    infinite = timestamp in (LATE, EARLY)
    days, time_us = divmod(0 if infinite else timestamp, DAY_US)
    if unit == "epoch":
        answer: Field | None = fixed(timestamp - EPOCH_US - (east or 0) * SECOND_US, 6)
    elif unit == "julian":
        answer = f"{days + JULIAN_DAYS}{printed(divided(Decimal(time_us), Decimal(DAY_US)))[1:]}"
    else:
        answer = of_day(unit, days)
        if answer is None:
            answer = of_time(unit, time_us)
        if answer is None and (east is not None or infinite):
            answer = of_offset(unit, east or 0)
    if answer is None:
        raise unsupported_unit(name, type_name)
    return _infinite(unit, timestamp) if infinite else answer


def of_instant(moment: StatementContext, name: str, timestamptz: int) -> Field | None:
    if timestamptz in (LATE, EARLY):
        return of_timestamp(name, timestamptz, 0)
    east = session_zone(moment.settings).offset_at(timestamptz)
    return of_timestamp(name, timestamptz + east * SECOND_US, east)


def of_plain_time(name: str, time_us: int, east: int | None = None) -> Field:
    type_name = f"time {'without' if east is None else 'with'} time zone"
    unit = unit_named(name, type_name)
    if unit == "epoch":
        return fixed(time_us - (east or 0) * SECOND_US, 6)
    answer = of_time(unit, time_us)
    if answer is None and east is not None:
        answer = of_offset(unit, east)
    if answer is None:
        raise unsupported_unit(name, type_name)
    return answer


def of_interval(name: str, interval: bytes) -> Field:
    """Fields as they are written: 25 hours are 25 hours. A year of `epoch` has 365.25 days."""
    unit = unit_named(name, "interval")
    months, days, time_us = unpack(interval)
    sign = -1 if months < 0 else 1
    years, rest = abs(months) // 12, sign * (abs(months) % 12)
    by_year = {"year": 1, "decade": 10, "century": 100, "millennium": 1000}
    if unit == "epoch":
        quarters = 1461 * sign * years + 120 * rest + 4 * days
        return fixed(quarters * 21_600 * SECOND_US + time_us, 6)
    if unit in by_year:
        return sign * (years // by_year[unit])
    if unit in ("day", "month", "quarter"):
        return {"day": days, "month": rest, "quarter": int(rest / 3) + 1}[unit]
    answer = of_time(unit, time_us)
    if answer is None:
        raise unsupported_unit(name, "interval")
    return answer


def _both(type_name: str, part: Callable[..., Field | None], *, momentary: bool = False) -> None:
    """`extract` and `date_part` of a type."""

    def as_numeric(*arguments: object) -> str | None:
        value = part(*arguments)
        return None if value is None else str(value)

    def as_float(*arguments: object) -> float | None:
        value = part(*arguments)
        return None if value is None else float(value)

    LIBRARY.add(f"extract_{type_name}", Scalar(as_numeric, momentary=momentary))
    if type_name not in ("date", "timetz", "interval"):
        LIBRARY.add(f"{type_name}_part", Scalar(as_float, momentary=momentary))


_both("date", of_date)
_both("time", of_plain_time)
_both("timetz", lambda name, timetz: of_plain_time(name, *unpack_timetz(timetz)))


@LIBRARY.scalar("timetz_part")
def part_of_timetz(name: str, timetz: bytes) -> float:
    """PostgreSQL adds up the epoch in floating point here, and one can see it."""
    time_us, east = unpack_timetz(timetz)
    if unit_named(name, "time with time zone") == "epoch":
        return time_us / SECOND_US - east
    return float(of_plain_time(name, time_us, east))


_both("timestamp", of_timestamp)
_both("timestamptz", of_instant, momentary=True)


@LIBRARY.scalar("date_part(text,date)")
def part_of_date(name: str, date: int) -> float | None:
    """Of its midnight: unlike `extract`, this one gives the hour of a date."""
    value = of_timestamp(name, timestamp_of_date(date))
    return None if value is None else float(value)


_both("interval", of_interval)


@LIBRARY.scalar("interval_part")
def part_of_interval(name: str, interval: bytes) -> float:
    """As `part_of_timetz`."""
    if unit_named(name, "interval") != "epoch":
        return float(of_interval(name, interval))
    months, days, time_us = unpack(interval)
    years = int(months / 12)
    return (
        float(time_us) / SECOND_US + 365.25 * 86_400 * years + 30.0 * 86_400 * (months - 12 * years) + 86_400.0 * days
    )
