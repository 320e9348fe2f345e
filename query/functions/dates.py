"""Comparisons and casts of dates and times, and arithmetic with numbers of days.

Functions that depend on the session's time zone receive it through a `StatementContext` argument.

Source: PostgreSQL 15, `date.c` and `timestamp.c`.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library, Scalar
from query.values.calendar import (
    DATE_EARLY,
    DATE_END,
    DATE_LATE,
    DATE_MIN,
    DAY_US,
    EARLY,
    LATE,
    SECOND_US,
    TIMESTAMP_END,
    TIMESTAMP_MIN,
)
from query.values.dates import checked, checked_date, pack_timetz, round_to, unpack_timetz
from query.values.zones import session_zone

LIBRARY = Library()

OPERATORS: dict[str, tuple[str, Callable[[float, float], bool]]] = {
    "eq": ("=", lambda a, b: a == b),
    "ne": ("<>", lambda a, b: a != b),
    "lt": ("<", lambda a, b: a < b),
    "le": ("<=", lambda a, b: a <= b),
    "gt": (">", lambda a, b: a > b),
    "ge": (">=", lambda a, b: a >= b),
}

ORDER = "(({0} > {1}) - ({0} < {1}))"
"""-1, 0 or 1: what sorting asks for."""


def order(first: float, second: float) -> int:
    return (first > second) - (first < second)


for _type in ("date", "time", "timetz", "timestamp"):
    for _name, (_symbol, _) in OPERATORS.items():
        LIBRARY.inline(f"({{0}} {_symbol} {{1}})", f"{_type}_{_name}")
    LIBRARY.inline(ORDER, f"{_type}_cmp", otherwise=Scalar(order))
    LIBRARY.inline("max({0}, {1})", f"{_type}_larger")
    LIBRARY.inline("min({0}, {1})", f"{_type}_smaller")


def _day(_moment: StatementContext, days: int) -> float:
    """A date among timestamps. Some are later than all of them, but for infinity."""
    return math.inf if days == DATE_LATE else -math.inf if days == DATE_EARLY else days * DAY_US


def _instant(_moment: StatementContext, timestamp: int) -> float:
    return math.inf if timestamp == LATE else -math.inf if timestamp == EARLY else timestamp


def _local(moment: StatementContext, timestamp: int) -> float:
    """A timestamp without a zone as an instant."""
    if timestamp in (LATE, EARLY):
        return _instant(moment, timestamp)
    return timestamp - session_zone(moment.settings).offset_of(timestamp) * SECOND_US


def _local_day(moment: StatementContext, days: int) -> float:
    start = _day(moment, days)
    return _local(moment, int(start)) if TIMESTAMP_MIN <= start < TIMESTAMP_END else start


Scale = Callable[[StatementContext, int], float]
"""Where a value lies among others of another type."""


def _mixed(first: Scale, second: Scale, compare: Callable[[float, float], int]) -> Scalar:
    return Scalar(lambda moment, a, b: int(compare(first(moment, a), second(moment, b))), momentary=True)


def _as_timestamp(place: int) -> str:
    """A date among timestamps, for SQLite, which can look up the other side in an index then.

    Some dates are later than all timestamps, but for infinity.
    """
    date = f"{{{place}}}"
    return (
        f"CASE WHEN {date} = {DATE_EARLY} THEN {EARLY} WHEN {date} < {TIMESTAMP_END // DAY_US} THEN {date} * {DAY_US} "
        f"WHEN {date} = {DATE_LATE} THEN {LATE} WHEN {date} IS NOT NULL THEN {LATE - 1} END"
    )


def _dated(compare: Callable[[float, float], int], *, date_first: bool) -> Scalar:
    """The comparison of a date and a timestamp without a zone."""
    nowhen = StatementContext()
    if date_first:
        return Scalar(lambda date, timestamp: int(compare(_day(nowhen, date), _instant(nowhen, timestamp))))
    return Scalar(lambda timestamp, date: int(compare(_instant(nowhen, timestamp), _day(nowhen, date))))


for _name, (_symbol, _test) in OPERATORS.items():
    LIBRARY.inline(
        f"({_as_timestamp(0)} {_symbol} {{1}})",
        f"date_{_name}_timestamp",
        otherwise=_dated(_test, date_first=True),
    )
    LIBRARY.inline(
        f"({{0}} {_symbol} {_as_timestamp(1)})",
        f"timestamp_{_name}_date",
        otherwise=_dated(_test, date_first=False),
    )
LIBRARY.add("date_cmp_timestamp", _dated(order, date_first=True))
LIBRARY.add("timestamp_cmp_date", _dated(order, date_first=False))

for _pair, _scales in {
    ("date", "timestamptz"): (_local_day, _instant),
    ("timestamp", "timestamptz"): (_local, _instant),
}.items():
    for _name, _compare in {**{name: compare for name, (_, compare) in OPERATORS.items()}, "cmp": order}.items():
        LIBRARY.add(f"{_pair[0]}_{_name}_{_pair[1]}", _mixed(_scales[0], _scales[1], _compare))
        LIBRARY.add(f"{_pair[1]}_{_name}_{_pair[0]}", _mixed(_scales[1], _scales[0], _compare))

_FINITE_DAY = f"{{0}} BETWEEN {DATE_MIN} AND {DATE_END - 1}"


def plus_days(date: int, days: int) -> int:
    return date if date in (DATE_LATE, DATE_EARLY) else checked_date(date + days)


def _days_between(first: int, second: int) -> int:
    if {first, second} & {DATE_LATE, DATE_EARLY}:
        raise SqlError("22008", "cannot subtract infinite dates")
    return first - second


for _name, _symbol, _sign in (("date_pli", "+", 1), ("date_mii", "-", -1)):
    LIBRARY.inline(
        f"CASE WHEN {_FINITE_DAY} AND {{0}} {_symbol} {{1}} BETWEEN {DATE_MIN} AND {DATE_END - 1} "
        f"THEN {{0}} {_symbol} {{1}} ELSE {{otherwise}} END",
        _name,
        otherwise=Scalar(lambda date, days, sign=_sign: plus_days(date, sign * days)),
    )
LIBRARY.add("integer_pl_date(int4,date)", Scalar(lambda days, date: plus_days(date, days)))
LIBRARY.inline(
    f"CASE WHEN {_FINITE_DAY} AND {_FINITE_DAY.replace('0', '1', 1)} THEN {{0}} - {{1}} ELSE {{otherwise}} END",
    "date_mi",
    otherwise=Scalar(_days_between),
)
LIBRARY.inline(f"({{0}} NOT IN ({DATE_LATE}, {DATE_EARLY}))", "date_finite")
LIBRARY.inline(f"({{0}} NOT IN ({LATE}, {EARLY}))", "timestamp_finite")
LIBRARY.inline("({0} IS NOT NULL OR NULL)", "interval_finite")


def timestamp_of_date(date: int) -> int:
    """Midnight."""
    if date in (DATE_LATE, DATE_EARLY):
        return LATE if date > 0 else EARLY
    if date * DAY_US >= TIMESTAMP_END:
        raise SqlError("22008", "date out of range for timestamp")
    return date * DAY_US


def date_of_timestamp(timestamp: int) -> int:
    if timestamp in (LATE, EARLY):
        return DATE_LATE if timestamp > 0 else DATE_EARLY
    return timestamp // DAY_US


LIBRARY.inline(
    f"CASE WHEN {{0}} BETWEEN {DATE_MIN} AND {TIMESTAMP_END // DAY_US - 1} "
    f"THEN {{0}} * {DAY_US} ELSE {{otherwise}} END",
    "date_timestamp",
    otherwise=Scalar(timestamp_of_date),
)
LIBRARY.inline(
    f"CASE WHEN {{0}} BETWEEN 0 AND {TIMESTAMP_END - 1} THEN {{0}} / {DAY_US} ELSE {{otherwise}} END",
    "timestamp_date",
    otherwise=Scalar(date_of_timestamp),
)


@LIBRARY.scalar("timestamp_timestamptz", momentary=True)
def to_instant(moment: StatementContext, timestamp: int) -> int:
    """When the clocks of the session's zone show it."""
    if timestamp in (LATE, EARLY):
        return timestamp
    return checked(timestamp - session_zone(moment.settings).offset_of(timestamp) * SECOND_US)


def shown(moment: StatementContext, timestamptz: int) -> int:
    """What the clocks of the session's zone show then; near the end of time that is no timestamp any more."""
    if timestamptz in (LATE, EARLY):
        return timestamptz
    return timestamptz + session_zone(moment.settings).offset_at(timestamptz) * SECOND_US


@LIBRARY.scalar("timestamptz_timestamp", momentary=True)
def to_local(moment: StatementContext, timestamptz: int) -> int:
    return timestamptz if timestamptz in (LATE, EARLY) else checked(shown(moment, timestamptz))


@LIBRARY.scalar("date_timestamptz", momentary=True)
def instant_of_date(moment: StatementContext, date: int) -> int:
    return to_instant(moment, timestamp_of_date(date))


@LIBRARY.scalar("timestamptz_date", momentary=True)
def date_of_instant(moment: StatementContext, timestamptz: int) -> int:
    return date_of_timestamp(shown(moment, timestamptz))


@LIBRARY.scalar("timestamp_time")
def time_of_timestamp(timestamp: int) -> int | None:
    return None if timestamp in (LATE, EARLY) else timestamp % DAY_US


@LIBRARY.scalar("timestamptz_time", momentary=True)
def time_of_instant(moment: StatementContext, timestamptz: int) -> int | None:
    return time_of_timestamp(shown(moment, timestamptz))


@LIBRARY.scalar("timestamptz_timetz", momentary=True)
def timetz_of_instant(moment: StatementContext, timestamptz: int) -> bytes | None:
    if timestamptz in (LATE, EARLY):
        return None
    east = session_zone(moment.settings).offset_at(timestamptz)
    return pack_timetz((timestamptz + east * SECOND_US) % DAY_US, east)


@LIBRARY.scalar("time_timetz", momentary=True)
def timetz_of_time(moment: StatementContext, time: int) -> bytes:
    """In the session's zone, as its clocks go today."""
    today = to_local(moment, moment.transaction_us) // DAY_US
    return pack_timetz(time, session_zone(moment.settings).offset_of(today * DAY_US + time))


@LIBRARY.scalar("timetz_time")
def time_of_timetz(timetz: bytes) -> int:
    return unpack_timetz(timetz)[0]


@LIBRARY.scalar("datetime_timestamp", "timedate_pl(time,date)")
def date_plus_time(date: int, time: int) -> int:
    start = timestamp_of_date(date)
    return start if start in (LATE, EARLY) else checked(start + time)


LIBRARY.known["timedate_pl(time,date)"] = Scalar(lambda time, date: date_plus_time(date, time))


@LIBRARY.scalar("datetimetz_timestamptz")
def date_plus_timetz(date: int, timetz: bytes) -> int:
    start = timestamp_of_date(date)
    time, east = unpack_timetz(timetz)
    return start if start in (LATE, EARLY) else checked(start + time - east * SECOND_US)


LIBRARY.add("timetzdate_pl(timetz,date)", Scalar(lambda timetz, date: date_plus_timetz(date, timetz)))


@LIBRARY.scalar("timestamptz(date,time)", momentary=True)
def instant_of_date_and_time(moment: StatementContext, date: int, time: int) -> int:
    return to_instant(moment, date_plus_time(date, time))


@LIBRARY.scalar("timestamp_scale", "timestamptz_scale")
def timestamp_scale(timestamp: int, typmod: int) -> int:
    if timestamp in (LATE, EARLY):
        return timestamp
    if not -1 <= typmod <= 6:
        raise SqlError("22023", f"timestamp({typmod}) precision must be between 0 and 6")
    return round_to(timestamp, typmod)


@LIBRARY.scalar("time_scale")
def time_scale(time: int, typmod: int) -> int:
    return round_to(time, typmod)


@LIBRARY.scalar("timetz_scale")
def timetz_scale(timetz: bytes, typmod: int) -> bytes:
    time, east = unpack_timetz(timetz)
    return pack_timetz(round_to(time, typmod), east)


@LIBRARY.scalar("clock_timestamp", momentary=True, constant=False)
def clock_timestamp(moment: StatementContext) -> int:
    """Later each time; the time of the statement where there is no clock."""
    return moment.clock() if moment.clock is not None else moment.statement_us


LIBRARY.add("now", Scalar(lambda moment: moment.transaction_us, momentary=True))
LIBRARY.add("statement_timestamp", Scalar(lambda moment: moment.statement_us, momentary=True))
