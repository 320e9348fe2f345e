"""Limits the rate of entries. Requests beyond a caller's share of a minute are counted instead of listed."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from math import inf

from daemon.audit.entries import ADMINS, ANONYMOUS, DATA, DENIED, OTHERS, SCHEMA, Entry

WINDOW_S = 60.0

LISTED_MAX = {ADMINS: 600, OTHERS: 120, SCHEMA: 60, DATA: 60, DENIED: 20, ANONYMOUS: 20}
"""For each caller in one window. All anonymous requests count as one caller."""

COUNTERS_MAX = 20
"""The counters of one caller that name an address and an object. The others name only the action and the outcome."""

Key = tuple[object, ...]


def _caller_of(entry: Entry) -> Key:
    """Return the holder of a share. All sessions and tokens of a user have one."""
    return entry.part, entry.user, "" if entry.user else entry.token_id


class Folding:
    """Decides which entries are written at once, and holds the counts of the others until the window ends."""

    def __init__(self) -> None:
        self.ends_at = inf
        """When `end_window` is due."""
        self._listed: Counter[Key] = Counter()
        self._seen: set[Key] = set()
        self._counters: dict[Key, Entry] = {}
        self._named: Counter[Key] = Counter()

    def take_share(self, entry: Entry, now: float) -> bool:
        """Count an entry against its caller's share, and return whether there was room."""
        self.ends_at = min(self.ends_at, now + WINDOW_S)
        caller = _caller_of(entry)
        if self._listed[caller] >= LISTED_MAX[entry.part]:
            return False
        self._listed[caller] += 1
        return True

    def admit(self, entry: Entry, now: float) -> bool:
        """Return whether a finished request gets its own entry. If not, count it."""
        caller = _caller_of(entry)
        coarse = (*caller, entry.token_id, entry.action, entry.outcome, entry.code)
        exact = (*coarse, entry.address, entry.target, *entry.details.items())
        if exact not in self._seen and self.take_share(entry, now):
            if entry.part in (DATA, SCHEMA):  # an app repeats its statements all day
                self._seen.add(exact)
            return True
        target = entry.target
        details = entry.details
        if entry.names_files and exact not in self._seen:
            target, details = target.partition("/")[0], {}  # the bucket
            exact = (*coarse, entry.address, target)
        if (counter := self._counters.get(exact)) is not None:
            counter.count += 1
        elif self._named[caller] < COUNTERS_MAX:
            self._named[caller] += 1
            self._counters[exact] = replace(entry, target=target, details=details, job=None)
        elif (counter := self._counters.get(coarse)) is not None:
            counter.count += 1
        else:
            self._counters[coarse] = replace(entry, address="", target="", details={}, job=None)
        return False

    def take_counts(self) -> list[Entry]:
        """Return the counters as entries, and keep the callers' shares."""
        counters, self._counters = list(self._counters.values()), {}
        return counters

    def end_window(self) -> list[Entry]:
        """Return the counters as entries, and give every caller a new share."""
        self.ends_at = inf
        for each in (self._listed, self._seen, self._named):
            each.clear()
        return self.take_counts()
