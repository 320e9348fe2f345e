"""Arithmetic on intervals, and between intervals and numbers, dates or times.

Months and days are added first, in the session's time zone, and then the time part. Adding a day therefore keeps the
local time even across a daylight saving change.

Source: PostgreSQL 15, `timestamp.c`.
"""

from __future__ import annotations

from collections.abc import Callable
from math import isfinite

from query.context.settings import StatementContext
from query.errors import SqlError, unsupported
from query.functions.dates import OPERATORS, order, timestamp_of_date
from query.functions.library import Aggregate, Library, Scalar
from query.types import Value
from query.values.calendar import DAY_US, EARLY, LATE, MINUTE_US, SECOND_US, shift_months
from query.values.dates import checked, pack_timetz, unpack_timetz
from query.values.intervals import Parts, fit, has_room, pack, unpack
from query.values.zones import Zone, session_zone, zone_named

LIBRARY = Library()

for _name, (_symbol, _) in OPERATORS.items():
    LIBRARY.inline(f"(substr({{0}}, 1, 16) {_symbol} substr({{1}}, 1, 16))", f"interval_{_name}")
LIBRARY.add("interval_cmp", Scalar(lambda a, b: order(a[:16], b[:16])))
LIBRARY.add("interval_larger", Scalar(lambda a, b: a if a[:16] > b[:16] else b))
LIBRARY.add("interval_smaller", Scalar(lambda a, b: a if a[:16] < b[:16] else b))


def _each(combine: Callable[..., int]) -> Scalar:
    """Field by field."""
    return Scalar(lambda *intervals: pack(*map(combine, *map(unpack, intervals), strict=False)))


LIBRARY.add("interval_pl", _each(lambda a, b: a + b))
LIBRARY.add("interval_mi", _each(lambda a, b: a - b))
LIBRARY.add("interval_um", _each(lambda a: -a))


@LIBRARY.scalar("interval_scale")
def interval_scale(interval: bytes, typmod: int) -> bytes:
    return pack(*fit(unpack(interval), typmod))


def _quotient(value: int, unit: int) -> tuple[int, int]:
    """How many units, and the rest; both have the value's sign."""
    whole = abs(value) // unit * (1 if value >= 0 else -1)
    return whole, value - whole * unit


def same_sign(high: int, low: int, unit: int) -> tuple[int, int]:
    """2 days less an hour are a day and 23 hours."""
    if high > 0 > low:
        return high - 1, low + unit
    return (high + 1, low - unit) if high < 0 < low else (high, low)


def justified_hours(parts: Parts) -> Parts:
    months, days, microseconds = parts
    more, microseconds = _quotient(microseconds, DAY_US)
    return months, *same_sign(days + more, microseconds, DAY_US)


LIBRARY.add("interval_justify_hours", Scalar(lambda interval: pack(*justified_hours(unpack(interval)))))


@LIBRARY.scalar("interval_justify_days")
def justify_days(interval: bytes) -> bytes:
    months, days, microseconds = unpack(interval)
    more, days = _quotient(days, 30)
    return pack(*same_sign(months + more, days, 30), microseconds)


@LIBRARY.scalar("interval_justify_interval")
def justify_interval(interval: bytes) -> bytes:
    months, days, microseconds = unpack(interval)
    more, microseconds = _quotient(microseconds, DAY_US)
    whole, days = _quotient(days + more, 30)
    months += whole
    if months > 0 and (days < 0 or (days == 0 and microseconds < 0)):
        months, days = months - 1, days + 30
    elif months < 0 and (days > 0 or (days == 0 and microseconds > 0)):
        months, days = months + 1, days - 30
    return pack(months, *same_sign(days, microseconds, DAY_US))


def _rounded(seconds: float) -> float:
    """To microseconds, so that what floating point adds is gone."""
    return round(seconds * 1e6) / 1e6


def _scaled(interval: bytes, scale: Callable[[int], float]) -> bytes:
    """Each field by a factor; what is left of a month is days (of 30), what is left of a day is time."""
    parts = unpack(interval)
    try:
        exact = [scale(value) for value in parts]
        if not all(-(2**31) <= value < 2**31 for value in exact[:2]):
            raise OverflowError
        months, days = int(exact[0]), int(exact[1])
        month_days = _rounded((exact[0] - months) * 30)
        seconds = _rounded((exact[1] - days + month_days - int(month_days)) * 86_400)
        if abs(seconds) >= 86_400:
            more = int(seconds / 86_400)
            days, seconds = days + more, seconds - more * 86_400
        return pack(months, days + int(month_days), round(exact[2] + seconds * 1e6))
    except ValueError, OverflowError:  # of NaN, of infinity
        raise SqlError("22008", "interval out of range") from None


@LIBRARY.scalar("interval_mul")
def interval_times(interval: bytes, factor: Value) -> bytes:
    number = float(factor or 0)  # NaN is stored as text
    return _scaled(interval, lambda value: value * number)


LIBRARY.add("mul_d_interval", Scalar(lambda factor, interval: interval_times(interval, factor)))


@LIBRARY.scalar("interval_div")
def interval_by(interval: bytes, divisor: Value) -> bytes:
    number = float(divisor or 0)
    if number == 0:
        raise SqlError("22012", "division by zero")
    return _scaled(interval, lambda value: value / number)


def later(timestamp: int, interval: bytes, zone: Zone, sign: int = 1) -> int:
    """An instant by an interval later, or earlier; UTC will do for timestamps without a zone."""
    if timestamp in (LATE, EARLY):
        return timestamp
    months, days, microseconds = unpack(interval)
    if months or days:
        date, time = divmod(timestamp + zone.offset_at(timestamp) * SECOND_US, DAY_US)
        if months:
            date = shift_months(date, sign * months)
            checked(date * DAY_US + time)
        local = checked((date + sign * days) * DAY_US + time)
        timestamp = checked(local - zone.offset_of(local) * SECOND_US)
    return checked(timestamp + sign * microseconds)


_PLAIN = zone_named("UTC")
assert _PLAIN is not None, "UTC needs no database"
PLAIN: Zone = _PLAIN

for _name, _sign in (("pl", 1), ("mi", -1)):
    LIBRARY.add(f"timestamp_{_name}_interval", Scalar(lambda ts, span, sign=_sign: later(ts, span, PLAIN, sign)))
    LIBRARY.add(
        f"timestamptz_{_name}_interval",
        Scalar(
            lambda moment, ts, span, sign=_sign: later(ts, span, session_zone(moment.settings), sign), momentary=True
        ),
    )
    LIBRARY.add(
        f"date_{_name}_interval",
        Scalar(lambda date, span, sign=_sign: later(timestamp_of_date(date), span, PLAIN, sign)),
    )
    LIBRARY.add(f"time_{_name}_interval", Scalar(lambda time, span, sign=_sign: _time_later(time, span, sign)))
    LIBRARY.add(f"timetz_{_name}_interval", Scalar(lambda timetz, span, sign=_sign: _timetz_later(timetz, span, sign)))


def _time_later(time: int, interval: bytes, sign: int) -> int:
    return (time + sign * unpack(interval)[2]) % DAY_US


def _timetz_later(timetz: bytes, interval: bytes, sign: int) -> bytes:
    time, east = unpack_timetz(timetz)
    return pack_timetz(_time_later(time, interval, sign), east)


def _turned(name: str) -> Scalar:
    """The function of the same arguments the other way round."""
    known = LIBRARY.known[name]
    assert isinstance(known, Scalar), "all of them are in Python"
    call = known.call
    if known.momentary:
        return Scalar(lambda moment, interval, value: call(moment, value, interval), momentary=True)
    return Scalar(lambda interval, value: call(value, interval))


for _type in ("date", "time", "timetz", "timestamp", "timestamptz"):
    LIBRARY.add(f"interval_pl_{_type}(interval,{_type})", _turned(f"{_type}_pl_interval"))


@LIBRARY.scalar("timestamp_mi")
def between(first: int, second: int) -> bytes:
    if {first, second} & {LATE, EARLY}:
        raise SqlError("22008", "cannot subtract infinite timestamps")
    return pack(*justified_hours((0, 0, first - second)))


LIBRARY.add("time_mi_time", Scalar(lambda first, second: pack(0, 0, first - second)))
LIBRARY.add("time_interval", Scalar(lambda time: pack(0, 0, time)))
LIBRARY.add("interval_time", Scalar(lambda interval: unpack(interval)[2] % DAY_US))


def in_microseconds(seconds: Value) -> int | None:
    """A number of seconds; None: there is no such time."""
    number = float(seconds or 0)  # NaN is stored as text
    return round(number * 1e6) if abs(number) < 1e15 else None


@LIBRARY.scalar("make_interval")
def make_interval(years: int, months: int, weeks: int, days: int, hours: int, minutes: int, seconds: Value) -> bytes:
    if not isfinite(float(seconds or 0)):
        raise SqlError("22008", "interval out of range")
    months, days, rest = years * 12 + months, weeks * 7 + days, in_microseconds(seconds)
    time = (hours * 60 + minutes) * MINUTE_US + (rest or 0)
    if rest is None or not has_room(months, days, time):  # PostgreSQL 15 does not look: its numbers wrap around
        raise unsupported("make_interval with a result outside the interval range")
    return pack(months, days, time)


def overlap(first: Value, first_end: Value, second: Value, second_end: Value) -> int | None:
    """Whether two spans have a time in common; NULL stands for an end that nobody knows."""
    spans = []
    for start, end in ((first, first_end), (second, second_end)):
        if start is None or (end is not None and start > end):  # type: ignore[operator]  # both have the same type
            start, end = end, start
        if start is None:
            return None
        spans.append((start, end))
    (early, early_end), (late, late_end) = spans
    if early > late:  # type: ignore[operator]
        early, early_end, late, late_end = late, late_end, early, early_end
    if early == late:
        return 1 if early_end is not None and late_end is not None else None
    if early_end is None:
        return None
    if late < early_end:  # type: ignore[operator]
        return 1
    return None if late_end is None else 0


for _name in ("time", "timetz", "timestamp"):
    LIBRARY.add(f"overlaps_{_name}", Scalar(overlap, strict=False))


def _overlap_of(type_: str, first: bool, second: bool) -> Scalar:
    """For spans that are told by how long they are."""
    plus = LIBRARY.known[f"{type_}_pl_interval"]
    assert isinstance(plus, Scalar), "all of them are in Python"

    def end(moment: StatementContext, start: Value, length: Value) -> Value:
        if start is None or length is None:
            return None
        return plus.call(moment, start, length) if plus.momentary else plus.call(start, length)

    def call(moment: StatementContext, a: Value, a_end: Value, b: Value, b_end: Value) -> int | None:
        return overlap(a, end(moment, a, a_end) if first else a_end, b, end(moment, b, b_end) if second else b_end)

    return Scalar(call, strict=False, momentary=True)


for _type in ("time", "timestamp", "timestamptz"):
    for _ends in ((True, True), (True, False), (False, True)):
        _types = ",".join(f"{_type},{'interval' if long else _type}" for long in _ends)
        LIBRARY.add(f"overlaps({_types})", _overlap_of(_type, *_ends))


class _Total:
    """`sum` and `avg` of intervals: field by field."""

    def __init__(self, *, average: bool) -> None:
        self.average = average
        self.count = 0
        self.parts: Parts = (0, 0, 0)

    def step(self, *arguments: Value) -> None:
        months, days, microseconds = unpack(arguments[0])
        self.parts = self.parts[0] + months, self.parts[1] + days, self.parts[2] + microseconds
        self.count += 1
        pack(*self.parts)  # which raises where a sum on the way is too large, as PostgreSQL does

    def final(self) -> Value:
        if not self.count:
            return None
        total = pack(*self.parts)
        return interval_by(total, self.count) if self.average else total


LIBRARY.add("sum(interval)", Aggregate(lambda: _Total(average=False)))
LIBRARY.add("avg(interval)", Aggregate(lambda: _Total(average=True)))
