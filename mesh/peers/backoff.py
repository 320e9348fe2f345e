"""The pauses between attempts to connect to a peer. Jitter, in 0..1, keeps nodes from dialling in step."""

from __future__ import annotations

BACKOFF_S_MIN = 0.1
BACKOFF_S_MAX = 5.0
"""The longest pause between dials. A returning peer is found within this time, or sooner if gossip hears from it."""


def backoff_s(failures: int, jitter: float) -> float:
    """Return the seconds to wait before dialling a peer again, after this many consecutive failures to connect."""
    return doubled_s(BACKOFF_S_MIN, failures - 1, BACKOFF_S_MAX, jitter) if failures else 0.0


def doubled_s(first_s: float, times: int, longest_s: float, jitter: float) -> float:
    """Return `first_s` doubled `times` times, capped at `longest_s`, and shortened by up to half for jitter."""
    pause_s: float = min(longest_s, first_s * 2.0 ** min(times, 16))
    return pause_s * (0.5 + 0.5 * jitter)
