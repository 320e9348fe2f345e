"""Measures each autoscaled app's request load at this node's reverse proxy. Other apps are not measured."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import NamedTuple


class Demand(NamedTuple):
    """One app's load in one interval, for autoscaling: request counts, and the total time spent awaiting responses."""

    waiting_s: float = 0.0  # the time that all of them together waited for a response, including held ones
    refused: int = 0  # answered with 503 because the app was busy
    begun: int = 0
    open: int = 0  # requests and streams that are open at the end of the interval


class Meter:
    """Counts one app's HTTP requests and the time that they wait for a response, for autoscaling.

    A request waits from `begin` until `add_waiting(now, -1)`, and ends with `close`.
    """

    __slots__ = ("_waiting", "begun", "open", "refused", "waiting_s")

    def __init__(self) -> None:
        self.begun = self.refused = self.open = self._waiting = 0
        self.waiting_s = 0.0  # end times minus start times, so it is complete only in `take`

    def begin(self, now: float) -> None:
        self.begun += 1
        self.open += 1
        self._waiting += 1
        self.waiting_s -= now

    def add_waiting(self, now: float, requests: int) -> None:
        self._waiting += requests
        self.waiting_s -= requests * now

    def close(self) -> None:
        self.open -= 1

    def take(self, now: float) -> Demand:
        demand = Demand(max(0.0, self.waiting_s + self._waiting * now), self.refused, self.begun, self.open)
        self.waiting_s, self.refused, self.begun = -self._waiting * now, 0, 0
        return demand


class Demands:
    """The request counters of this node's reverse proxy, one for each autoscaled app."""

    def __init__(self) -> None:
        self.meters: dict[str, Meter] = {}
        self.on_room: dict[str, Callable[[], None]] = {}
        """Has an entry for every app, autoscaled or not, while requests are held for it."""

    def note_room(self, app: str) -> None:
        """Tell the app's held requests, if it has any, that a replica may have room for one."""
        if self.on_room and (dispatch := self.on_room.get(app)) is not None:
            dispatch()

    def follow(self, apps: Collection[str]) -> None:
        """Measure these apps, and no others, from now on."""
        self.meters = {app: self.meters.get(app) or Meter() for app in apps}

    def take(self, now: float) -> dict[str, Demand]:
        """Return each autoscaled app's demand since the previous call."""
        return {app: meter.take(now) for app, meter in self.meters.items()}
