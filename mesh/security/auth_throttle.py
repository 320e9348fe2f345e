"""Wrong guesses at a secret, by who made them: after some within a minute each next one has to wait longer."""

from __future__ import annotations

from math import inf

FORGOTTEN_S = 60.0
"""After the last wrong guess."""

DOUBLED_MAX = 10
"""Times; longer than the longest pause in any case."""


class Guesses:
    """Says when somebody may guess again. Who is remembered is bounded: the one who was wrong the longest ago goes.

    Args:
        free_max: Wrong guesses within a minute that cost nothing yet.
        pause_s_max: The pauses are 1, 2, 4 … seconds, up to this.
        remembered_max: So many who were wrong.
    """

    def __init__(self, free_max: int, *, pause_s_max: float, remembered_max: int) -> None:
        self._free_max = free_max
        self._pause_s_max = pause_s_max
        self._remembered_max = remembered_max
        self._wrong: dict[str, tuple[int, float]] = {}  # how often, and when last; the latest is the last

    def ready_at(self, who: str, now: float) -> float:
        """From when on a guess of this one counts; -inf: there is nothing to wait for."""
        count, last = self._known(who, now)
        doubled = count - self._free_max
        return last + min(self._pause_s_max, 2.0 ** min(doubled, DOUBLED_MAX)) if doubled >= 0 else -inf

    def failed(self, who: str, now: float) -> None:
        """It was wrong."""
        count, _ = self._known(who, now)
        self._wrong.pop(who, None)
        self._wrong[who] = (count + 1, now)
        if len(self._wrong) > self._remembered_max:
            del self._wrong[next(iter(self._wrong))]

    def _known(self, who: str, now: float) -> tuple[int, float]:
        count, last = self._wrong.get(who, (0, now))
        return (0, now) if now - last > FORGOTTEN_S else (count, last)
