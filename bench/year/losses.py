"""Compares a store's content with its history, and sorts out the losses that the manual announces. No I/O."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from bench.endurance.history import History

LOST = "lost or wrong"
AFTER_SNAPSHOT = "lost in a volume's announced window"
UNSYNCED = "lost from a volume within 35 s before a power cut"

WRITE_BACK_S = 35.0
"""Linux writes a page that is dirty for 30 s, and looks for those every 5 s."""


@dataclass(frozen=True, slots=True)
class Window:
    """A time in which a program's volume may have lost writes."""

    store: str
    reason: str
    began: float
    ended: float


def problems(
    store: str, history: History, rows: Iterable[tuple[int, str]], as_of: tuple[float, float], windows: Sequence[Window]
) -> dict[int, tuple[str, str]]:
    """Return the reason and the description of each key that is wrong for a moment within `as_of`."""
    values, found = defaultdict(list), {}
    for key, value in rows:
        values[key].append(value)
    for key in sorted({*values, *history.entries}):
        if problem := history.check_key(key, values[key], *as_of):
            write = None if values[key] else history.entries[key].write
            reasons = (
                window.reason
                for window in windows
                if write and window.store == store and window.began <= write.acknowledged_at
                if write.sent_at <= window.ended
            )
            found[key] = next(reasons, LOST), f"{store}: {problem[:200]}"
    return found
