"""Drops the duplicate log lines that a node resends when a client that is tailing the log reconnects."""

from __future__ import annotations

TEXTS_MAX = 12_000
"""The most distinct lines of one millisecond that are counted."""


class Cursor:
    """The last line received from one replica's log.

    A node that is asked again starts with its recent lines, and lines have no ids. The last line is recognized by its
    time, its text, and the number of equal lines in that millisecond.
    """

    def __init__(self) -> None:
        self._at_ms = -1
        self._text = ""
        self._counts: dict[int, int] = {}
        self._repeats = 0

    def rewind(self) -> None:
        """Expect lines that were already received."""
        self._repeats = self._counts.get(hash(self._text), 0)

    def is_new(self, at_ms: int, text: str) -> bool:
        if self._repeats and at_ms <= self._at_ms:
            self._repeats -= (at_ms, text) == (self._at_ms, self._text)
            return False
        if at_ms != self._at_ms or len(self._counts) >= TEXTS_MAX:
            self._counts.clear()
        self._at_ms, self._text, self._repeats = at_ms, text, 0
        self._counts[hash(text)] = self._counts.get(hash(text), 0) + 1
        return True
