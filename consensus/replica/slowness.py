"""Whether a node gets too little of its processor to lead: its timers say so, by how late they are.

Such a leader lives, and so nobody elects another; but whatever the mesh decides waits for it. A machine that is merely
busy is late now and then; a container that is held to a tenth of a processor is late all the time, by half of what it
has to wait for its next turn.
"""

from __future__ import annotations

from collections import deque

from consensus.replica.group_effects import STALL_S

TIMERS = 24
"""Of a leader at rest: four seconds of heartbeats. One that is at work has many more, and is late for each of them."""

LATE_S = 0.03
"""On average. Five daemons on two busy cores were seen to be late by 5 ms."""

AGAIN_S, AGAIN_S_MAX = 60.0, 960.0
"""All voters may be slow, as on one busy machine: then leadership goes round once, and then less and less often."""

HEALTHY_S = 5.0
"""Who has led for so long without one late timer has recovered, and its pause is over. Time as a follower does not
count: where it is the work of leading that makes a node slow, leadership would go round for ever."""


class Slowness:
    """The timers of one loop. A node that tolerates longer stalls also tolerates more lateness."""

    def __init__(self, stall_s: float = STALL_S) -> None:
        self.late_s = LATE_S * stall_s / STALL_S
        self._late: deque[float] = deque(maxlen=TIMERS)
        self._pause_s = AGAIN_S
        self._not_before = 0.0
        self._punctual = 0  # timers in a row, as a leader
        self._punctual_since = 0.0

    def note(self, now: float, late_s: float, *, leads: bool) -> None:
        """A timer fired so late."""
        self._late.append(late_s)
        self._punctual = self._punctual + 1 if leads and late_s < self.late_s else 0
        if self._punctual == 1:
            self._punctual_since = now
        elif self._punctual >= TIMERS and now - self._punctual_since >= HEALTHY_S:
            self._pause_s, self._not_before = AGAIN_S, 0.0

    def gives_up(self, now: float) -> bool:
        """Whether somebody else should lead; True counts as done, and is not said again until a pause is over."""
        if len(self._late) < TIMERS or sum(self._late) < TIMERS * self.late_s or now < self._not_before:
            return False
        if now > self._not_before + AGAIN_S_MAX:
            self._pause_s = AGAIN_S
        self._not_before = now + self._pause_s
        self._pause_s = min(2 * self._pause_s, AGAIN_S_MAX)
        self._late.clear()
        return True
