"""Time helpers: the wall clock for timestamps and expiry, and trio's monotonic clock for deadlines."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from functools import lru_cache

import trio


def wall_ms() -> int:
    """Return this machine's Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def deadline_in(seconds: float) -> float:
    """Return the absolute deadline on trio's clock that is `seconds` from now."""
    return trio.current_time() + seconds


def when(at_ms: int) -> str:
    """Format a Unix time in milliseconds as ISO 8601 in UTC, to the second. Return "" for 0."""
    return _when(at_ms // 1000) if at_ms else ""


@lru_cache(maxsize=256)
def _when(at_s: int) -> str:
    return datetime.fromtimestamp(at_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
