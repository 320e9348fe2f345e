"""Finds the apps whose requests through this node often end with a 5xx status. No I/O."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Container, Mapping

ERRORS_MIN = 5
"""Fewer errors in a window are no alert, whatever their share."""

WINDOW_SHARE = 0.45
"""Of the time before an alert opens, so that one burst of errors has left the window by then."""

Counts = Mapping[tuple[str, str], tuple[int, int]]
"""Requests and errors since the start, by app and replica."""


class ErrorRates:
    """The share of 5xx responses of each app within a sliding window."""

    def __init__(self, open_after_s: float, percent: int) -> None:
        self._window_s, self._percent = WINDOW_SHARE * open_after_s, percent
        self._last: Counts | None = None
        self._intervals: deque[tuple[float, Counter[str], Counter[str]]] = deque()

    def update(self, now: float, counts: Counts, serving: Container[str]) -> list[str]:
        """Take the counters, and return the failing apps with the most errors first.

        Args:
            serving: The apps that should answer. The errors of others, such as a stopped app, are expected.
        """
        requests, errors = Counter[str](), Counter[str]()
        last, self._last = counts if self._last is None else self._last, counts
        for key, (total, failed) in counts.items():
            before = last.get(key, (0, 0))
            if total < before[0]:
                before = (0, 0)
            if key[0] in serving:
                requests[key[0]] += total - before[0]
                errors[key[0]] += failed - before[1]
        self._intervals.append((now, requests, errors))
        while self._intervals[0][0] <= now - self._window_s:
            self._intervals.popleft()
        requests = sum((each for _, each, _ in self._intervals), Counter[str]())
        errors = sum((each for _, _, each in self._intervals), Counter[str]())
        return [
            app
            for app, count in errors.most_common()
            if app in serving and count >= ERRORS_MIN and 100 * count >= self._percent * requests[app]
        ]
