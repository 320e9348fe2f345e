"""The two clocks of the edge: wall time to show and compare expiries, trio's for deadlines."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from functools import lru_cache

import trio


def wall_ms() -> int:
    """Milliseconds since the epoch by this machine's clock."""
    return time.time_ns() // 1_000_000


def deadline_in(seconds: float) -> float:
    """The absolute deadline that many seconds from now; set at the edge and carried in the call."""
    return trio.current_time() + seconds


def when(at_ms: int) -> str:
    """A time for people and programs: ISO 8601, UTC, to the second."""
    return _when(at_ms // 1000) if at_ms else ""


@lru_cache(maxsize=256)
def _when(at_s: int) -> str:
    return datetime.fromtimestamp(at_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
