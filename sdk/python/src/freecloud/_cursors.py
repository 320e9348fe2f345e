"""Finds the place at which followed logs and events continue at another node."""

from __future__ import annotations

import time
from collections import Counter

from freecloud.documents.apps import LogLine
from freecloud.documents.system import Event

LOGS_MAX = 4096
LINES_MAX = 10_000
"""The most lines of each replica that a node replays."""


class _Place:
    """The lines of one replica that have its latest time. Equal ones are counted."""

    def __init__(self, at: tuple[str, int], *, is_first: bool) -> None:
        self.at, self.is_first = at, is_first
        self.counts: Counter[int] = Counter()
        self.last = 0


class LogCursor:
    """Remembers the last line of each replica, and drops the replayed lines up to it.

    Args:
        tail: The number of earlier lines that the first request asked for.
    """

    def __init__(self, tail: int) -> None:
        self._tail = tail
        self._places: dict[tuple[str, str], _Place] = {}
        self._awaited: dict[tuple[str, str], int] = {}

    def rewind(self, cause: str) -> LogLine:
        """Expect a replay, and return the line that reports the break."""
        self._awaited = {key: place.counts[place.last] for key, place in self._places.items()}
        text = f"{cause}; nodes that are down send no lines"
        return {"at": _now(), "node": "", "replica": None, "stream": "freecloud", "text": text}

    def take(self, line: LogLine) -> list[LogLine]:
        """Return the line if it is new, after a notice if the replay did not reach back to the last one."""
        if line["replica"] is None:
            return [line]
        key, mark, lines = (line["node"], line["replica"]), hash((line["stream"], line["text"])), [line]
        place, at = self._places.get(key), (line["at"], line.get("at_ms", 0))
        if place is not None and key in self._awaited:
            # A full tail within one millisecond is the end of a write, whose start may have equal lines.
            is_end_of_write = "at_ms" in line and place.is_first and place.counts.total() == self._tail
            if at <= place.at and (self._awaited[key] > 0 or is_end_of_write):
                self._awaited[key] -= (at, mark) == (place.at, place.last)
                return []
            if self._awaited.pop(key) > 0:
                text = f"lines of {line['replica']} since {place.at[0]} may be missing"
                lines.insert(0, {**line, "stream": "freecloud", "text": text})
        if place is None or place.at != at or len(place.counts) > LINES_MAX:
            place = _Place(at, is_first=place is None)
        place.counts[mark] += 1
        place.last = mark
        self._places.pop(key, None)
        self._places[key] = place
        if len(self._places) > LOGS_MAX:
            del self._places[next(iter(self._places))]
        return lines


class EventCursor:
    """Drops the replayed events up to the newest one. Each node numbers its own, so times and texts decide."""

    def __init__(self) -> None:
        self._newest = self._replayed_to = ""
        self._texts: Counter[str] = Counter()
        self._awaited: Counter[str] = Counter()

    def rewind(self, cause: str) -> Event:
        """Expect a replay, and return the event that reports the break."""
        self._replayed_to, self._awaited = self._newest, self._texts.copy()
        text = f"{cause}; events may be missing or repeated"
        return {"at": _now(), "kind": "reconnected", "text": text, "sequence": 0}

    def take(self, event: Event) -> list[Event]:
        at, text = event["at"], event["text"]
        if at < self._replayed_to or event["kind"] == "lagged":  # the replay brings what a slow reader missed
            return []
        if at == self._replayed_to and self._awaited[text]:
            self._awaited[text] -= 1
            return []
        if at > self._newest or len(self._texts) > LINES_MAX:
            self._newest, self._texts = at, Counter()
        self._texts[text] += 1
        return [event]


def _now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
