"""Look up time zones, and convert between UTC and local time.

As in PostgreSQL, a zone is given by a tz database name, an abbreviation (`PST`) or a POSIX rule (`EST5EDT`, `<+03>-3`).
The tz database comes from the system or from the `tzdata` package.

Source: PostgreSQL 15, appendices B.4 and B.5.
"""

from __future__ import annotations

import re
import struct
from bisect import bisect_right
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from importlib import resources
from io import BytesIO
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError, available_timezones

from mesh.dataclass import dataclass
from query.context.settings import Settings
from query.errors import SqlError, unsupported
from query.values.calendar import DAY_US, SECOND_US

_ORIGIN = datetime(2000, 1, 1)  # of clocks that say nothing of a zone
_ERA_US = 146_097 * DAY_US
"""400 years: the calendar, and with it the rules of summer time, begin again."""
_FIRST_US = -1_998 * 365 * DAY_US
_LAST_US = 7_990 * 365 * DAY_US
"""Between these, Python's `datetime` can be asked."""


class Zone:
    """One time zone. Offsets are seconds east of Greenwich."""

    __slots__ = ("fixed", "name", "rules", "short")

    def __init__(self, name: str, rules: tzinfo, *, fixed: int | None = None, short: str = "") -> None:
        self.name = name
        self.rules = rules
        self.fixed = fixed
        """The offset, if it has always been the same; the rules are not asked then."""
        self.short = short

    def offset_at(self, utc_us: int) -> int:
        """What the clocks are ahead by at an instant."""
        if self.fixed is not None:
            return self.fixed
        usual = _offset_of_day(self, utc_us // DAY_US)
        return usual if usual is not None else self.look_up(utc_us)

    def is_summer_at(self, utc_us: int) -> bool:
        """Whether clocks are changed then, for the time being."""
        return self.fixed is None and bool(self._local(utc_us).dst())

    def look_up(self, utc_us: int) -> int:
        """The same, asked of the rules."""
        return _seconds(self._local(utc_us).utcoffset())

    def abbreviation_at(self, utc_us: int) -> str:
        """What the time is called then: CET, or CEST."""
        if self.fixed is not None:
            return self.short
        return self._local(utc_us).tzname() or ""

    def offset_of(self, local_us: int) -> int:
        """What the clocks are ahead by when they show this time.

        They may never have shown it, or twice, when summer begins or ends. The smaller offset is PostgreSQL's choice
        for both: that of before a gap, and that of after an hour that comes twice.
        """
        if self.fixed is not None:
            return self.fixed
        day = local_us // DAY_US
        usual = _offset_of_day(self, day)
        if usual is not None and usual == _offset_of_day(self, day - 1) == _offset_of_day(self, day + 1):
            return usual
        shown = _datetime(local_us)
        first = self.rules.utcoffset(shown)
        return _seconds(min(first, self.rules.utcoffset(shown.replace(fold=1)) or first) if first else first)

    def _local(self, utc_us: int) -> datetime:
        return self.rules.fromutc(_datetime(utc_us).replace(tzinfo=self.rules))


@lru_cache(maxsize=8192)
def _offset_of_day(zone: Zone, day: int) -> int | None:
    """The offset of a whole day (UTC), which most have; None: it changes. The rules take 3 µs to say it."""
    first = zone.look_up(day * DAY_US)
    return first if first == zone.look_up((day + 1) * DAY_US) else None


def _seconds(offset: timedelta | None) -> int:
    assert offset is not None, "a zone of the tz database knows its offset at any time"
    return offset.days * 86_400 + offset.seconds


def _datetime(microseconds: int) -> datetime:
    if not _FIRST_US < microseconds < _LAST_US:
        # Before the first rule there is none, as long as the year is an early one; and the last rules go on for ever.
        microseconds = microseconds % _ERA_US + (-4 if microseconds < 0 else 18) * _ERA_US
    return _ORIGIN + timedelta(microseconds=microseconds)


def _fixed(name: str, east: int, short: str) -> Zone:
    return Zone(name, UTC, fixed=east, short=short)


@lru_cache(maxsize=1024)
def zone_named(name: str) -> Zone | None:
    """The zone of a full name in any case, or of a rule; None: there is none."""
    if name.upper() in ("UTC", "GMT"):
        return _fixed(name.upper(), 0, name.upper())
    found = _in_database(name)
    if found is None and (exact := _names().get(name.lower().removeprefix(":"))) is not None:
        found = _in_database(exact)
    return found or _by_rule(name.upper())


_DATABASE_NAME = re.compile(r"[A-Za-z][\w+-]*(/[A-Za-z][\w+-]*){0,3}", re.ASCII)
"""The shape of a tz database name. `zoneinfo` imports the folders of a name as modules of `tzdata`."""


def _in_database(name: str) -> Zone | None:
    if not _DATABASE_NAME.fullmatch(name):
        return None
    try:
        rules = ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:  # not there; no name at all; a folder's
        return None
    always = rules.utcoffset(None)  # None: it changes
    return Zone(name, rules, fixed=None if always is None else _seconds(always), short=rules.tzname(None) or "")


@lru_cache(maxsize=1)
def _names() -> dict[str, str]:
    """Names in small letters with those that they stand for. It takes 80 ms to look through the database."""
    return {name.lower(): name for name in available_timezones()}


_RULE = re.compile(
    r"(?P<name><[^>]+>|[^-+,0-9<]*)(?P<offset>[-+]?\d{1,3}(:\d{1,2}(:\d{1,2})?)?)(?P<summer>(<[^>]+>|[^-+,0-9]+).*)?"
)
_WITH_SUMMER = re.compile(r"[^-+,0-9]*[-+]?(\d{1,30})[^-+,0-9:][^-+,0-9]*(?:[-+]?(\d{1,30}))?")
_SUMMER = ",M3.2.0,M11.1.0"
"""When it begins and ends, if a rule doesn't say so: as in the United States."""


_NAME = re.compile(r"<[^>]+>|(?!(?<=\d):\d)[^-+0-9]+|^")


def _readable(name: re.Match[str]) -> str:
    """PostgreSQL takes any signs for the name of a time, or none; Python wants letters."""
    return name[0] if re.fullmatch(r"<.*>|[A-Z]+", name[0]) else "ZZZ"


def _by_rule(text: str) -> Zone | None:
    match = _RULE.fullmatch(text)
    if match is None or text.startswith(":"):  # POSIX keeps that for the names of files
        return None
    hours, minutes, seconds = (*(int(part) for part in match["offset"].lstrip("+-").split(":")), 0, 0)[:3]
    if hours > 167 or minutes > 59 or seconds > 60:
        return None
    west = (hours * 3600 + minutes * 60 + seconds) * (-1 if match["offset"].startswith("-") else 1)
    if match["summer"] is None:
        return _fixed(text, -west, match["name"].strip("<>"))
    if abs(west) >= 86_400:
        return None  # PostgreSQL has these; Python has not
    zones, comma, days = text.partition(",")
    rule = _NAME.sub(_readable, zones) + (comma + days or _SUMMER)
    # The reader of zone files knows these rules: it gets a file that has nothing else.
    header = struct.pack(">4sc15x6l", b"TZif", b"2", 0, 0, 0, 0, 1, 1) + struct.pack(">lbb", -west, 0, 0) + b"\0"
    try:
        return Zone(text, ZoneInfo.from_file(BytesIO(header + header + b"\n" + rule.encode() + b"\n")))
    except ValueError:
        return None


def zone_by_offset(east: int) -> Zone:
    """A zone that is always so many seconds east of Greenwich."""
    return _fixed("", east, "")


@dataclass(frozen=True, slots=True)
class Abbreviation:
    """A time zone abbreviation such as PST. Its UTC offset is fixed, or comes from `zone` if it changed over time."""

    name: str
    offset: int = 0
    summer: bool = False
    zone: Zone | None = None

    def offset_at(self, utc_us: int) -> int:
        """What it means at an instant: where the zone never says so itself, what its clocks show then."""
        if self.zone is None:
            return self.offset
        uses = _uses(self.zone, self.name)
        if not uses:
            return self.zone.offset_at(utc_us)
        return uses[max(bisect_right(uses, (utc_us, 86_400)) - 1, 0)][1]

    def offset_of(self, local_us: int) -> int:
        """What it means beside a time of day."""
        if self.zone is None:
            return self.offset
        return self.offset_at(local_us - self.zone.offset_of(local_us) * SECOND_US)


_STEP_US = 28 * DAY_US
"""No zone has had a time with a name of its own for less."""


@lru_cache(maxsize=64)
def _uses(zone: Zone, name: str) -> tuple[tuple[int, int], ...]:
    """Since when a zone's clocks have had a name, each time, and what they were ahead by then."""
    uses: list[tuple[int, int]] = []
    before = (zone.abbreviation_at(_FIRST_NAMES_US), zone.offset_at(_FIRST_NAMES_US))
    for end in range(_FIRST_NAMES_US + _STEP_US, _LAST_NAMES_US, _STEP_US):
        after = (zone.abbreviation_at(end), zone.offset_at(end))
        if after != before and after[0] == name:
            low, high = end - _STEP_US, end
            while high - low > 1:
                middle = (low + high) // 2
                if zone.abbreviation_at(middle) == name and zone.look_up(middle) == after[1]:
                    high = middle
                else:
                    low = middle
            uses.append((high, after[1]))
        before = after
    return tuple(uses)


_FIRST_NAMES_US = -150 * 365 * DAY_US
_LAST_NAMES_US = 37 * 365 * DAY_US
"""Before and after these no name has been given out anew."""


@lru_cache(maxsize=1)
def _abbreviations() -> dict[str, tuple[str, bool]]:
    lines = resources.files("query.values").joinpath("zone_abbreviations.tsv").read_text().splitlines()
    rows = (line.split("\t") for line in lines if not line.startswith("#"))
    return {row[0]: (row[1], len(row) > 2) for row in rows}


@lru_cache(maxsize=256)
def abbreviation(lower: str) -> Abbreviation | None:
    """What `pst` means; None: it is no abbreviation."""
    known = _abbreviations().get(lower)
    if known is None:
        return None
    value, summer = known
    if value.lstrip("-").isdigit():
        return Abbreviation(lower.upper(), int(value), summer)
    return Abbreviation(lower.upper(), zone=zone_named(value))


def zone_names() -> list[str]:
    """All names in the tz database."""
    return sorted(_names().values())


def abbreviations() -> list[Abbreviation]:
    """All short names that there are."""
    return [known for name in sorted(_abbreviations()) if (known := abbreviation(name)) is not None]


def zone_asked_for(name: str) -> Zone | Abbreviation:
    """What AT TIME ZONE is given: an abbreviation first, for some of them are names of zones with other rules."""
    found = abbreviation(name.lower()[:10]) or zone_named(name)
    if found is None:
        rule = _WITH_SUMMER.fullmatch(name)
        if rule is not None and max(int(hours or 0) for hours in rule.groups()) <= 167:
            raise unsupported("this daylight saving rule in a POSIX time zone")
        raise SqlError("22023", f'time zone "{name}" not recognized')
    return found


def session_zone(settings: Settings) -> Zone:
    """The zone that a session has set; whoever sets it has looked whether there is one."""
    zone = zone_named(settings.time_zone)
    if zone is None:
        raise SqlError("22023", f'invalid value for parameter "TimeZone": "{settings.time_zone}"')
    return zone
