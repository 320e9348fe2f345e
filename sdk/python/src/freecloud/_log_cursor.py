"""Finds the place at which a followed log continues at another node."""

from __future__ import annotations

from collections import Counter

from freecloud.documents.apps import LogLine

LOGS_MAX = 4096
LINES_MAX = 10_000
"""The most lines of each replica that a node replays."""


class _Place:
    """The last line of one replica. Times are in seconds, so equal lines of the same second are counted."""

    def __init__(self, at: str) -> None:
        self.at = at
        self.counts: Counter[int] = Counter()
        self.last = 0


class LogCursor:
    """Remembers the last line of each replica, and drops the replayed lines up to it."""

    def __init__(self) -> None:
        self._places: dict[tuple[str, str], _Place] = {}
        self._awaited: dict[tuple[str, str], int] = {}

    def rewind(self) -> None:
        self._awaited = {key: place.counts[place.last] for key, place in self._places.items()}

    def take(self, line: LogLine) -> list[LogLine]:
        """Return the line if it is new, after a notice if the replay did not reach back to the last one."""
        if line["replica"] is None:
            return [line]
        key, mark, lines = (line["node"], line["replica"]), hash((line["stream"], line["text"])), [line]
        place = self._places.get(key)
        if place is not None and self._awaited.get(key):
            if line["at"] <= place.at:
                self._awaited[key] -= (line["at"], mark) == (place.at, place.last)
                return []
            del self._awaited[key]
            text = f"lines of {line['replica']} since {place.at} may be missing"
            lines.insert(0, {**line, "stream": "freecloud", "text": text})
        if place is None or place.at != line["at"] or len(place.counts) > LINES_MAX:
            place = _Place(line["at"])
        place.counts[mark] += 1
        place.last = mark
        self._places.pop(key, None)
        self._places[key] = place
        if len(self._places) > LOGS_MAX:
            del self._places[next(iter(self._places))]
        return lines
