"""Text and binary formats of dates and times.

Source: PostgreSQL 15, section 8.5 and appendix B; `date.c` and `timestamp.c` for the binary forms.
"""

from __future__ import annotations

import re
from datetime import date
from struct import Struct, error

from query import types
from query.context.settings import Settings
from query.errors import SqlError
from query.types import Value
from query.values import interval_writer, intervals
from query.values.calendar import (
    DATE_EARLY,
    DATE_END,
    DATE_LATE,
    DATE_MIN,
    DAY_US,
    EARLY,
    EPOCH_DAYS,
    EPOCH_US,
    LATE,
    PYTHON_DAYS,
    SECOND_US,
    TIMESTAMP_END,
    TIMESTAMP_MIN,
    civil,
    clock,
    weekday,
)
from query.values.codecs import Codec
from query.values.date_reader import read_moment, read_time
from query.values.date_tokens import MONTHS, WEEKDAYS, DateInputErrors
from query.values.interval_writer import seconds
from query.values.zones import session_zone


def round_to(microseconds: int, digits: int) -> int:
    """To so many digits behind the point of the second; halves go away from zero. -1: as it is."""
    if not 0 <= digits < 6:
        return microseconds
    unit: int = 10 ** (6 - digits)
    rounded = (abs(microseconds) + unit // 2) // unit * unit
    return rounded if microseconds >= 0 else -rounded


def checked(timestamp: int) -> int:
    """A timestamp that was worked out, if there is such a one."""
    if TIMESTAMP_MIN <= timestamp < TIMESTAMP_END:
        return timestamp
    raise SqlError("22008", "timestamp out of range")


def checked_date(days: int) -> int:
    if DATE_MIN <= days < DATE_END:
        return days
    raise SqlError("22008", "date out of range")


_ISO = re.compile(
    r"(\d{4}-\d\d-\d\d)"
    r"(?:[ T]([01]\d|2[0-3]):([0-5]\d):([0-5]\d)(?:\.(\d{1,6}))?(?:([-+])(0\d|1[0-5])(?::?([0-5]\d))?)?)?",
    re.ASCII,
)


def _plain(text: str) -> tuple[int, int, int | None] | None:
    """The day, the time and the offset of 2020-01-02 03:04:05.678+09, as nearly all are written; None: look closer.

    It is the same under every DateStyle, and takes a tenth of the time.
    """
    match = _ISO.fullmatch(text)
    if match is None:
        return None
    try:
        days = date.fromisoformat(match[1]).toordinal() - PYTHON_DAYS
    except ValueError:  # the day is not there; PostgreSQL's words for it come from the longer way
        return None
    if match[2] is None:
        return days, 0, None
    time_us = ((int(match[2]) * 60 + int(match[3])) * 60 + int(match[4])) * SECOND_US
    if match[5]:
        time_us += int(match[5].ljust(6, "0"))
    if match[6] is None:
        return days, time_us, None
    east = int(match[7]) * 3600 + int(match[8] or 0) * 60
    return days, time_us, -east if match[6] == "-" else east


def read_date(text: str, _typmod: int, settings: Settings) -> int:
    if (plain := _plain(text)) is not None:
        return plain[0]
    complaint = DateInputErrors("date", text)
    days, _, _, special = read_moment(complaint, settings)  # the time, and 24:00 as well, doesn't count
    if special:
        return {"epoch": EPOCH_DAYS, "infinity": DATE_LATE, "-infinity": DATE_EARLY}[special]
    return days if DATE_MIN <= days < DATE_END else complaint.range()


_SPECIAL = {"epoch": EPOCH_US, "infinity": LATE, "-infinity": EARLY}


def read_timestamp(text: str, typmod: int, settings: Settings) -> int:
    if (plain := _plain(text)) is not None:
        return round_to(plain[0] * DAY_US + plain[1], typmod)
    complaint = DateInputErrors("timestamp", text)
    days, time_us, _, special = read_moment(complaint, settings)
    if special:
        return _SPECIAL[special]
    local_us = days * DAY_US + time_us
    if not TIMESTAMP_MIN <= local_us < TIMESTAMP_END:
        complaint.range()
    return round_to(local_us, typmod)


def read_timestamptz(text: str, typmod: int, settings: Settings) -> int:
    if (plain := _plain(text)) is not None:
        local_us, offset = plain[0] * DAY_US + plain[1], plain[2]
        if offset is None:
            offset = session_zone(settings).offset_of(local_us)
        return round_to(local_us - offset * SECOND_US, typmod)
    complaint = DateInputErrors("timestamp with time zone", text)
    days, time_us, east, special = read_moment(complaint, settings)
    if special:
        return _SPECIAL[special]
    utc_us = days * DAY_US + time_us - east * SECOND_US
    if not TIMESTAMP_MIN <= utc_us < TIMESTAMP_END:
        complaint.range()
    return round_to(utc_us, typmod)


def read_plain_time(text: str, typmod: int, settings: Settings) -> int:
    return round_to(read_time(DateInputErrors("time", text), settings)[0], typmod)


def read_timetz(text: str, typmod: int, settings: Settings) -> bytes:
    time_us, east = read_time(DateInputErrors("time with time zone", text), settings)
    return pack_timetz(round_to(time_us, typmod), east)


_TIMETZ = Struct(">QI")


def pack_timetz(time_us: int, east: int) -> bytes:
    """The stored form: the same instant in two zones compares by them, the western one first."""
    return _TIMETZ.pack(time_us - east * SECOND_US + 2**62, 2**30 - east)


def unpack_timetz(stored: Value) -> tuple[int, int]:
    """Microseconds since midnight as the clock shows it, and seconds east of Greenwich."""
    utc_us, west = _TIMETZ.unpack(stored)  # type: ignore[arg-type]  # its form is bytes
    east = 2**30 - west
    return utc_us - 2**62 + east * SECOND_US, east


def write_offset(east: int) -> str:
    """+05, -05:30, +00:19:32"""
    hour, minute, second, _ = clock(abs(east) * SECOND_US)
    text = f"{'-' if east < 0 else '+'}{hour:02}"
    if second:
        return f"{text}:{minute:02}:{second:02}"
    return f"{text}:{minute:02}" if minute else text


def write_time(microseconds: int) -> str:
    hour, minute, second, fraction = clock(microseconds)
    return f"{hour:02}:{minute:02}:{seconds(second, fraction)}"


_LAST_DAY = date.max.toordinal()


def write_day(days: int, settings: Settings) -> tuple[str, str]:
    """In the session's style; the era stands apart, because a time comes between."""
    if settings.date_style == "ISO" and 0 < days + PYTHON_DAYS <= _LAST_DAY:
        return date.fromordinal(days + PYTHON_DAYS).isoformat(), ""
    year, month, day = civil(days)
    era = "" if year > 0 else " BC"
    year = year if year > 0 else 1 - year
    style = settings.date_style
    if style == "ISO":
        return f"{year:04}-{month:02}-{day:02}", era
    if style == "German":
        return f"{day:02}.{month:02}.{year:04}", era
    first, second = (day, month) if settings.date_order == "DMY" else (month, day)
    mark = "/" if style == "SQL" else "-"
    return f"{first:02}{mark}{second:02}{mark}{year:04}", era


def write_date(value: Value, _typmod: int, settings: Settings) -> str:
    assert isinstance(value, int)
    if value in (DATE_LATE, DATE_EARLY):
        return "infinity" if value > 0 else "-infinity"
    return "".join(write_day(value, settings))


def write_timestamp(value: Value, _typmod: int, settings: Settings) -> str:
    assert isinstance(value, int)
    return _moment(value, settings, "")


def write_timestamptz(value: Value, _typmod: int, settings: Settings) -> str:
    assert isinstance(value, int)
    if value in (LATE, EARLY):
        return _moment(value, settings, "")
    zone = session_zone(settings)
    east = zone.offset_at(value)
    if settings.date_style == "ISO":
        shown = write_offset(east)
    else:
        name = zone.abbreviation_at(value)
        # A name that is a number itself would be read as an offset, and one with the wrong sign.
        shown = " " + name if name else (" " if settings.date_style == "Postgres" else "") + write_offset(east)
    return _moment(value + east * SECOND_US, settings, shown)


def _moment(local_us: int, settings: Settings, zone: str) -> str:
    if local_us in (LATE, EARLY):
        return "infinity" if local_us > 0 else "-infinity"
    days, time_us = divmod(local_us, DAY_US)
    time = write_time(time_us)
    if settings.date_style != "Postgres":
        day, era = write_day(days, settings)
        return f"{day} {time}{zone}{era}"
    year, month, number = civil(days)
    first, second = f"{number:02}", MONTHS[month - 1]
    if settings.date_order != "DMY":
        first, second = second, first
    shown, era = (year, "") if year > 0 else (1 - year, " BC")
    return f"{WEEKDAYS[weekday(days)][:3]} {first} {second} {time} {shown:04}{zone}{era}"


def write_plain_time(value: Value, _typmod: int, _settings: Settings) -> str:
    assert isinstance(value, int)
    return write_time(value)


def write_timetz(value: Value, _typmod: int, _settings: Settings) -> str:
    time_us, east = unpack_timetz(value)
    return write_time(time_us) + write_offset(east)


def _unpacked(layout: Struct, payload: bytes) -> tuple[int, ...]:
    try:
        return layout.unpack(payload)
    except error:
        raise SqlError("08P01", "insufficient data left in message") from None


def _whole(layout: str, lowest: int, end: int, special: tuple[int, ...], what: str, *, rounds: bool = True) -> Codec:
    """The binary half of a type that is one number there; the text half is put in by `_codec`."""
    shape = Struct(layout)

    def read(payload: bytes, typmod: int) -> int:
        (value,) = _unpacked(shape, payload)
        if value in special:
            return value
        if not lowest <= value < end:
            raise SqlError("22008", f"{what} out of range")
        return round_to(value, typmod) if rounds else value

    return Codec(read_timestamp, write_timestamp, read, lambda value, _typmod: shape.pack(value))


_DATE = _whole(">i", DATE_MIN, DATE_END, (DATE_LATE, DATE_EARLY), "date", rounds=False)
_TIMESTAMP = _whole(">q", TIMESTAMP_MIN, TIMESTAMP_END, (LATE, EARLY), "timestamp")
_TIME = _whole(">q", 0, DAY_US + 1, (), "time")

_ZONED = Struct(">qi")


def _timetz_from_binary(payload: bytes, typmod: int) -> bytes:
    time_us, west = _unpacked(_ZONED, payload)
    if not 0 <= time_us <= DAY_US:
        raise SqlError("22008", "time out of range")
    if abs(west) >= 16 * 3600:
        raise SqlError("22009", "time zone displacement out of range")
    return pack_timetz(round_to(time_us, typmod), -west)


def _timetz_to_binary(value: Value, _typmod: int) -> bytes:
    time_us, east = unpack_timetz(value)
    return _ZONED.pack(time_us, -east)


_SPAN = Struct(">qii")


def _interval_from_binary(payload: bytes, typmod: int) -> bytes:
    microseconds, days, months = _unpacked(_SPAN, payload)
    return intervals.pack(*intervals.fit((months, days, microseconds), typmod))


def _interval_to_binary(value: Value, _typmod: int) -> bytes:
    months, days, microseconds = intervals.unpack(value)
    return _SPAN.pack(microseconds, days, months)


CODECS = {
    types.DATE: Codec(read_date, write_date, _DATE.read_binary, _DATE.write_binary),
    types.TIME: Codec(read_plain_time, write_plain_time, _TIME.read_binary, _TIME.write_binary),
    types.TIMETZ: Codec(read_timetz, write_timetz, _timetz_from_binary, _timetz_to_binary),
    types.TIMESTAMP: Codec(read_timestamp, write_timestamp, _TIMESTAMP.read_binary, _TIMESTAMP.write_binary),
    types.TIMESTAMPTZ: Codec(read_timestamptz, write_timestamptz, _TIMESTAMP.read_binary, _TIMESTAMP.write_binary),
    types.INTERVAL: Codec(intervals.read, interval_writer.write, _interval_from_binary, _interval_to_binary),
}
