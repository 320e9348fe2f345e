"""AT TIME ZONE, which converts between absolute instants and local times.

Source: PostgreSQL 15, section 9.9.4.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from query.context.settings import DEFAULT_SETTINGS, StatementContext
from query.errors import SqlError
from query.functions.library import Library, Rows, Scalar
from query.types import Value
from query.values import interval_writer
from query.values.calendar import DAY_US, EARLY, LATE, SECOND_US
from query.values.dates import checked, pack_timetz, unpack_timetz
from query.values.intervals import pack as pack_interval
from query.values.intervals import unpack
from query.values.zones import (
    Abbreviation,
    Zone,
    abbreviations,
    zone_asked_for,
    zone_by_offset,
    zone_named,
    zone_names,
)

LIBRARY = Library()

Place = Zone | Abbreviation


def by_interval(interval: bytes) -> Zone:
    """A zone so far east of Greenwich."""
    months, days, microseconds = unpack(interval)
    if months or days:
        text = interval_writer.write(interval, -1, DEFAULT_SETTINGS)
        raise SqlError("22023", f'interval time zone "{text}" must not include months or days')
    return zone_by_offset(int(microseconds / SECOND_US))


def instant(place: Place, timestamp: int) -> int:
    return timestamp if timestamp in (LATE, EARLY) else checked(timestamp - place.offset_of(timestamp) * SECOND_US)


def shown(place: Place, timestamptz: int) -> int:
    return (
        timestamptz if timestamptz in (LATE, EARLY) else checked(timestamptz + place.offset_at(timestamptz) * SECOND_US)
    )


def _moved(east: int, timetz: bytes) -> bytes:
    time, before = unpack_timetz(timetz)
    return pack_timetz((time + (east - before) * SECOND_US) % DAY_US, east)


for _type, _call in {"timestamp": instant, "timestamptz": shown}.items():

    def _by_name(name: str, value: int, call: Callable[[Place, int], int] = _call) -> int:
        return value if value in (LATE, EARLY) else call(zone_asked_for(name), value)

    def _by_offset(offset: bytes, value: int, call: Callable[[Place, int], int] = _call) -> int:
        return value if value in (LATE, EARLY) else call(by_interval(offset), value)

    LIBRARY.add(f"{_type}_zone", Scalar(_by_name))
    LIBRARY.add(f"{_type}_izone", Scalar(_by_offset))

LIBRARY.add(
    "timetz_zone",
    Scalar(
        lambda moment, name, timetz: _moved(zone_asked_for(name).offset_at(moment.transaction_us), timetz),
        momentary=True,
    ),
)
LIBRARY.add("timetz_izone", Scalar(lambda offset, timetz: _moved(by_interval(offset).offset_at(0), timetz)))


def zone_rows(moment: StatementContext) -> Iterator[tuple[Value, ...]]:
    now_us = moment.transaction_us
    for name in zone_names():
        if (zone := zone_named(name)) is not None:
            east = pack_interval(0, 0, zone.offset_at(now_us) * SECOND_US)
            yield name, zone.abbreviation_at(now_us), east, int(zone.is_summer_at(now_us))


def abbreviation_rows(moment: StatementContext) -> Iterator[tuple[Value, ...]]:
    now_us = moment.transaction_us
    for short in abbreviations():
        east = short.offset_at(now_us)
        summer = short.summer or (short.zone is not None and short.zone.is_summer_at(now_us))
        yield short.name, pack_interval(0, 0, east * SECOND_US), int(summer)


LIBRARY.add("pg_timezone_names", Rows(zone_rows, columns=("name", "abbrev", "utc_offset", "is_dst"), momentary=True))
LIBRARY.add("pg_timezone_abbrevs", Rows(abbreviation_rows, columns=("abbrev", "utc_offset", "is_dst"), momentary=True))
