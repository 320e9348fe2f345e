"""Parses the time of a point-in-time restore as people type it."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, timezone

from mesh.errors import UsageError

HINT = "write it like '2027-01-31 14:05:00', '2027-01-31T13:05:00Z' or '10m ago'"

TIMESTAMP = re.compile(
    r"([0-9]{4})-([0-9]{2})-([0-9]{2})"
    r"(?:[t ]([0-9]{1,2}):([0-9]{2})(?::([0-9]{2})(?:[.,]([0-9]{1,9}))?)?)?"
    r"(?: ?(z|utc|gmt)| ?([+-])([0-9]{2})(?::?([0-5][0-9]))?)?"
)
AMOUNT = r"([0-9]{1,7}) ?([a-z]+) ?"
UNITS = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86400),
}
YEARS = range(2000, 3000)
AGE_S_MAX = 3650 * 86400


def parse_moment(text: str) -> datetime | timedelta:
    """Return a timestamp, which has a zone only if the text names one, or an age.

    Raises:
        UsageError: The text is neither.
    """
    plain, what = " ".join(text.lower().split()), f"invalid time {text[:60]!r}"
    if plain == "now":
        return timedelta()
    if match := TIMESTAMP.fullmatch(plain):
        try:
            return _timestamp(match)
        except ValueError as error:
            raise UsageError(what, why=str(error), hint=HINT) from error
    age = plain.removesuffix("ago").strip()
    amounts = re.findall(AMOUNT, age) if re.fullmatch(f"(?:{AMOUNT}){{1,4}}", age) else []
    if not amounts or any(unit not in UNITS for _, unit in amounts):
        raise UsageError(what, hint=HINT)
    return timedelta(seconds=min(AGE_S_MAX, sum(int(count) * UNITS[unit] for count, unit in amounts)))


def _timestamp(match: re.Match[str]) -> datetime:
    year, month, day, hour, minute, second = (int(each or 0) for each in match.groups()[:6])
    fraction, utc, sign, hours, minutes = match.groups()[6:]
    if year not in YEARS:
        raise ValueError(f"the year must be from {YEARS[0]} to {YEARS[-1]}")
    if int(hours or 0) > 15:
        raise ValueError("the offset from UTC must be less than 16 hours")
    zone = UTC if utc else None
    if sign:
        zone = timezone(timedelta(hours=int(sign + hours), minutes=int(sign + (minutes or "0"))))
    return datetime(year, month, day, hour, minute, second, int((fraction or "").ljust(6, "0")[:6]), zone)


def resolve(moment: datetime | timedelta, now: datetime) -> datetime:
    """Return the time in UTC, which is also the zone of a timestamp that names none."""
    at = now - moment if isinstance(moment, timedelta) else moment
    return at.replace(tzinfo=at.tzinfo or UTC).astimezone(UTC)


def format_moment(at: datetime) -> str:
    return at.astimezone(UTC).isoformat().replace("+00:00", "Z")
