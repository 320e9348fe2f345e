"""Detects from timer lateness that a node gets too little CPU to be the leader.

A starved leader stays alive, so no election replaces it, but it delays every commit. A busy machine's timers are late
occasionally. In a container throttled to a tenth of a CPU they are always late, by half the wait for its next slice.
"""

from __future__ import annotations

from collections import deque

from consensus.replica.group_effects import STALL_S

TIMERS = 24
"""How many timers the lateness is averaged over: four seconds of an idle leader's heartbeats, far less under load."""

LATE_S = 0.03
"""Mean timer lateness at which a leader counts as slow. Five daemons on two busy cores measured 5 ms."""

BACKOFF_S, BACKOFF_S_MAX = 60.0, 960.0
"""Backoff range between a slow leader's handovers, because all voters may be slow, as on one busy machine."""

HEALTHY_S = 5.0
"""Leading for this long without a late timer resets the handover backoff.

Time as a follower does not count: if leading is what slows a node down, leadership would rotate forever.
"""


class LagMonitor:
    """Detects from late event-loop timers that this node gets too little CPU to be the Raft leader.

    The tolerated lateness scales with `stall_s`, the length of a stall after which a leader steps down.
    """

    def __init__(self, stall_s: float = STALL_S) -> None:
        self.late_s = LATE_S * stall_s / STALL_S
        self._late: deque[float] = deque(maxlen=TIMERS)
        self._pause_s = BACKOFF_S
        self._not_before = 0.0
        self._punctual = 0  # consecutive on-time timers while leading
        self._punctual_since = 0.0

    def note(self, now: float, late_s: float, *, leads: bool) -> None:
        """Record that a timer fired `late_s` seconds late."""
        self._late.append(late_s)
        self._punctual = self._punctual + 1 if leads and late_s < self.late_s else 0
        if self._punctual == 1:
            self._punctual_since = now
        elif self._punctual >= TIMERS and now - self._punctual_since >= HEALTHY_S:
            self._pause_s, self._not_before = BACKOFF_S, 0.0

    def should_hand_over(self, now: float) -> bool:
        """Return whether this node is too slow to lead. Returning True starts a backoff, during which it is False."""
        if len(self._late) < TIMERS or sum(self._late) < TIMERS * self.late_s or now < self._not_before:
            return False
        if now > self._not_before + BACKOFF_S_MAX:
            self._pause_s = BACKOFF_S
        self._not_before = now + self._pause_s
        self._pause_s = min(2 * self._pause_s, BACKOFF_S_MAX)
        self._late.clear()
        return True
