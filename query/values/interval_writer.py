"""Format intervals as text in each of the four IntervalStyle formats.

Source: PostgreSQL 15, section 8.5.5 (interval output).
"""

from __future__ import annotations

from query.context.settings import Settings
from query.types import Value
from query.values.calendar import clock
from query.values.intervals import unpack


def write(value: Value, _typmod: int, settings: Settings) -> str:
    months, days, microseconds = unpack(value)
    years, months = _parts(months, 12)
    hour, minute, second, fraction = clock(abs(microseconds))
    sign = -1 if microseconds < 0 else 1
    fields = (years, months, days, sign * hour, sign * minute)
    return _STYLES[settings.interval_style](fields, sign, seconds(second, fraction))


def _parts(value: int, unit: int) -> tuple[int, int]:
    whole, rest = divmod(abs(value), unit)
    return (-whole, -rest) if value < 0 else (whole, rest)


def seconds(second: int, fraction: int) -> str:
    """56.789: as many digits as it takes, and two before the point."""
    return f"{second:02}.{fraction:06}".rstrip("0") if fraction else f"{second:02}"


Fields = tuple[int, int, int, int, int]
"""Years, months, days, hours and minutes; seconds come as text, without their sign."""


def _postgres(fields: Fields, sign: int, second: str) -> str:
    """1 year 2 mons -3 days +04:05:06"""
    written: list[str] = []
    negative = False  # the field before: the next one needs a plus, then
    for value, unit in zip(fields[:3], ("year", "mon", "day"), strict=True):
        if value:
            written.append(f"{'+' if negative and value > 0 else ''}{value} {unit}{'' if value == 1 else 's'}")
            negative = value < 0
    hour, minute = abs(fields[3]), abs(fields[4])
    if not written or hour or minute or second != "00":
        written.append(f"{'-' if sign < 0 else '+' if negative else ''}{hour:02}:{minute:02}:{second}")
    return " ".join(written)


def _verbose(fields: Fields, sign: int, second: str) -> str:
    """@ 1 year 2 mons -3 days 4 hours 5 mins 6 secs"""
    written = ["@"]
    ago: bool | None = None  # the first field's sign is that of all
    for value, unit in zip(fields, ("year", "mon", "day", "hour", "min"), strict=True):
        if value:
            ago = value < 0 if ago is None else ago
            value = -value if ago else value
            written.append(f"{value} {unit}{'' if value == 1 else 's'}")
    if second != "00":
        ago = sign < 0 if ago is None else ago
        plain = second[1:] if second[0] == "0" else second
        written.append(f"{'-' if (sign < 0) != ago else ''}{plain} sec{'' if plain == '1' else 's'}")
    if len(written) == 1:
        written.append("0")
    return " ".join([*written, "ago"] if ago else written)


def _standard(fields: Fields, sign: int, second: str) -> str:
    """1-2, or 3 4:05:06; the standard has no interval of both kinds, nor of two signs."""
    years, months, days, hour, minute = fields
    timed = bool(hour or minute or second != "00")
    values = (years, months, days, sign if timed else 0)
    if not any(values):
        return "0"
    negative, positive = any(value < 0 for value in values), any(value > 0 for value in values)
    by_month = bool(years or months)
    time = f"{abs(hour)}:{abs(minute):02}:{second}"
    if (negative and positive) or (by_month and (days or timed)):
        marks = ["-" if value < 0 else "+" for value in (years + months, days, sign if timed else 0)]
        return f"{marks[0]}{abs(years)}-{abs(months)} {marks[1]}{abs(days)} {marks[2]}{time}"
    minus = "-" if negative else ""
    if by_month:
        return f"{minus}{abs(years)}-{abs(months)}"
    return f"{minus}{abs(days)} {time}" if days else f"{minus}{time}"


def _iso(fields: Fields, sign: int, second: str) -> str:
    """P1Y2M-3DT4H5M6S"""
    date = "".join(f"{value}{unit}" for value, unit in zip(fields[:3], "YMD", strict=True) if value)
    time = "".join(f"{value}{unit}" for value, unit in zip(fields[3:], "HM", strict=True) if value)
    if second != "00":
        time += f"{'-' if sign < 0 else ''}{second[1:] if second[0] == '0' else second}S"
    return f"P{date}{'T' if time else ''}{time}" if date or time else "PT0S"


_STYLES = {"postgres": _postgres, "postgres_verbose": _verbose, "sql_standard": _standard, "iso_8601": _iso}
