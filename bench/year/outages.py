"""Turns the clients' requests into outages, and those into the availability of a stated year. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

MINUTE_S, HOUR_S, YEAR_S = 60, 3600, 365 * 24 * 3600
PATIENCE_S = 2.0
TAIL_S = 20.0
"""The end of an absence, which shows whether an app is down for as long as the machine."""
LASTING_SHARE = 0.25
"""A smaller share of failures in that time is extrapolated only if the same time before it has a failure too."""


@dataclass(frozen=True, slots=True)
class Yearly:
    count: int
    away_s: float = 0.0  # until the owner acts or the power returns; 0 if the event is measured at its real length


YEAR = {
    "renewal": Yearly(6),
    "reboots": Yearly(12),  # of all three machines in turn
    "power-cut": Yearly(1, HOUR_S),
    "blackout": Yearly(2, 30 * MINUTE_S),
    "cable": Yearly(1, HOUR_S),
    "full-disk": Yearly(1, 4 * HOUR_S),
    "catalog-update": Yearly(12),
    "upgrade": Yearly(6),
    "dead-server": Yearly(1, 8 * HOUR_S),
    "backup": Yearly(365),
}
"""The stated year. Its counts and times are assumptions."""


@dataclass(frozen=True, slots=True)
class Request:
    began: float
    took_s: float
    error: str

    @property
    def is_served(self) -> bool:
        return not self.error and self.took_s <= PATIENCE_S


@dataclass(slots=True)
class Period:
    """One event, until the mesh was healthy again."""

    event: str
    began: float
    ended: float = 0.0
    detail: str = ""
    absence: tuple[float, float] | None = None
    unwritable: set[str] = field(default_factory=set)  # the apps that refused a write at the end of the absence


@dataclass(frozen=True, slots=True)
class Outage:
    seconds: float
    yearly_s: float  # of one such event in the stated year


def down_s(requests: Sequence[Request], began: float, ended: float) -> float:
    """Return the time within a period from each request that was not served until the next request."""
    ordered = sorted(requests, key=lambda request: request.began)
    spans = ((one.began, following.began) for one, following in pairwise(ordered) if not one.is_served)
    return sum(max(0.0, min(end, ended) - max(start, began)) for start, end in spans)


def outage_of(app: str, requests: Sequence[Request], period: Period) -> Outage:
    seconds = down_s(requests, period.began, period.ended)
    if period.absence is None:
        return Outage(seconds, seconds)
    left, returned = period.absence
    tail_s = min(TAIL_S, returned - left)
    share = down_s(requests, returned - tail_s, returned) / tail_s
    if app in period.unwritable:
        seconds, share = seconds - down_s(requests, left, returned) + returned - left, 1.0
    further_s = max(0.0, YEAR[period.event].away_s - (returned - left))
    recurs = down_s(requests, max(left, returned - 2 * tail_s), returned - tail_s) > 0
    return Outage(seconds, seconds + (share * further_s if share >= LASTING_SHARE or recurs else 0.0))


def worst(apps: Mapping[str, Sequence[Request]], period: Period) -> tuple[str, Outage]:
    """Return the app that such an event costs the most, and its outage."""
    outages = {app: outage_of(app, requests, period) for app, requests in apps.items()}
    return max(outages.items(), key=lambda item: item[1].yearly_s)


def yearly_s(apps: Mapping[str, Sequence[Request]], periods: Sequence[Period]) -> dict[str, float]:
    """Return the seconds that each event costs in a year, for the app that it costs the most."""

    def cost(event: str, app: str) -> float:
        return sum(outage_of(app, apps[app], period).yearly_s for period in periods if period.event == event)

    events = dict.fromkeys(period.event for period in periods if period.event in YEAR)
    return {event: YEAR[event].count * max(cost(event, app) for app in apps) for event in events}


def availability(seconds: float) -> float:
    return 100 * (1 - seconds / YEAR_S)
