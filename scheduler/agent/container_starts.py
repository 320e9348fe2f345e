"""Records when a container was starting. What it wrote then, the start of its next release writes again. It blocks.

The record lies beside the writable layer, and goes with it to the next replica.
"""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import NamedTuple

RECORD = "starts.json"
STARTS_MAX = 100
GUESSED_START_NS = 60 * 10**9
"""The assumed length of a start that version 0.3.0 did not record."""


class Starts(NamedTuple):
    """The periods from each launch of a container until it was healthy, or had ended."""

    periods: list[list[int]]  # in Unix nanoseconds; the end is 0 while a start lasts
    are_guessed: bool = False

    def has_written(self, mtime_ns: int, ctime_ns: int) -> bool:
        """Return whether a file with these times was last written during a start."""
        if not self.periods:
            return False
        written_ns = mtime_ns if mtime_ns >= self.periods[0][0] else ctime_ns  # a copy may have its original's time
        return any(begin <= written_ns and (not end or written_ns <= end) for begin, end in self.periods)


def load(work: Path) -> Starts:
    if periods := _read(work):
        return Starts(periods)
    try:
        mounted_ns = (work / "overlay").stat().st_mtime_ns
    except FileNotFoundError:
        return Starts([], are_guessed=True)
    return Starts([[mounted_ns, mounted_ns + GUESSED_START_NS]], are_guessed=True)


def begin(work: Path) -> None:
    now_ns = time.time_ns()
    periods = [[first, last or now_ns] for first, last in _read(work)]
    if len(periods) >= STARTS_MAX:
        del periods[1]  # the first start has written the most
    _write(work, [*periods, [now_ns, 0]])


def end(work: Path, end_ns: int) -> None:
    """End the latest start, which an earlier daemon may have begun."""
    periods = _read(work)
    if periods and not periods[-1][1]:
        periods[-1][1] = end_ns
        _write(work, periods)


def _read(work: Path) -> list[list[int]]:
    try:
        return list(json.loads((work / RECORD).read_bytes()))
    except FileNotFoundError, ValueError:  # a power cut may leave it empty
        return []


def _write(work: Path, periods: list[list[int]]) -> None:
    fresh = work / f"{RECORD}.new"
    fresh.write_text(json.dumps(periods))
    fresh.rename(work / RECORD)
