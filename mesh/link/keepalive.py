"""A state machine that pings a silent peer, detects a dead link and measures the round-trip time."""

from __future__ import annotations

from collections import deque
from math import inf

from mesh.link.mux_events import UNRESPONSIVE_S, MuxConfig
from mesh.machine import TIMER_GRID_S, align_to_grid

PONG_TIMEOUT_S = 0.5
"""The time allowed for a pong beyond the round trip, because this node may have stalled with the pong unread."""

ALLOWANCE_S_MAX = 1.5

ACCEPTOR_DELAY_FACTOR = 1.25
"""The accepting side of a link waits this many times as long as the dialling side before it pings."""

METERED_PONG_TIMEOUT_S = 1.25
"""Replaces `PONG_TIMEOUT_S` on a metered link, because a hosted node has a fraction of a CPU."""

METERED_MEASURE_S = 120.0

RTT_SAMPLES = 3
"""The round-trip time is the minimum of this many recent samples.

The minimum ignores pings delayed by a partition, a paused peer or startup, which would inflate the election timeout.

Source: the windowed minimum of BBR (Cardwell et al., "BBR: Congestion-Based Congestion Control", 2016).
"""

UNANSWERED_MAX = 4
"""The number of pings whose pongs are still accepted. A pong may be late, or never come: a peer answers only the last
of the pings that arrive together, and `Link.ping` sends pings of its own."""


class KeepAlive:
    """The keepalive timers and round-trip estimate of one link.

    The owner sets `last_heard` for every received frame, and calls `receive_pong` for every pong.

    On a metered link (`MuxConfig.idle_s`) silence is normal, so pings are rare. The owner also calls `note_send`, which
    brings the next ping forward: a cut that delays real traffic is noticed about as soon as on any other link.

    Args:
        config: The intervals.
        now: The monotonic time in seconds.
        pings_first: Whether this side pings first. The other side waits longer, so that normally only one side pings.
    """

    def __init__(self, config: MuxConfig, now: float, *, pings_first: bool) -> None:
        self._config = config
        self._ping_after_s = (config.idle_s or config.keepalive_s) * (1 if pings_first else ACCEPTOR_DELAY_FACTOR)
        self._measure_every_s = METERED_MEASURE_S if config.idle_s else config.measure_every_s
        self.last_heard = now
        self._sent_at = -inf  # the first send into the present silence of a metered link
        self._unanswered: deque[tuple[bytes, float]] = deque(maxlen=UNANSWERED_MAX)  # payload and time, oldest first
        self._last_measured = now - self._measure_every_s
        self._count = 0
        self._rtt_samples_s: deque[float] = deque(maxlen=RTT_SAMPLES)
        self.rtt_s = inf

    def receive_pong(self, now: float, payload: bytes) -> None:
        """Record a pong and update the round-trip time. An unsolicited pong is ignored."""
        pinged_at = dict(self._unanswered).get(payload)
        if pinged_at is None:
            return
        self._rtt_samples_s.append(max(now - pinged_at, 0.0))
        while self._unanswered.popleft()[0] != payload:  # pongs arrive in order, so earlier pings will get none
            pass
        self._last_measured = now
        self.rtt_s = min(self._rtt_samples_s)

    def note_send(self, now: float) -> bool:
        """Record a send on a metered link, and return whether that moved the next ping.

        A send just after a received frame does not count, because it is usually the last reply of an exchange.
        """
        if self._sent_at > self.last_heard or now - self.last_heard < self._config.keepalive_s:
            return False
        self._sent_at = now
        return True

    def silent_s(self, now: float) -> float:
        """Return the seconds since the last frame, without the silence that is normal on an idle metered link."""
        silent_s = now - self.last_heard
        is_normal = self._config.idle_s and now < self.overdue_at()
        return min(silent_s, self._config.keepalive_s) if is_normal else silent_s

    def tick(self, now: float) -> bytes | None:
        """Return the payload of a ping if one is due, otherwise None."""
        if now - self.next_deadline() > self._config.stall_s:
            self.last_heard = max(self.last_heard, now - self._ping_after_s)
            self._unanswered.clear()
        if self.is_dead(now) or self._is_waiting() or now < self._next_ping_at():
            return None
        self._count += 1
        payload = self._count.to_bytes(8, "big")
        self._unanswered.append((payload, now))
        return payload

    def is_dead(self, now: float) -> bool:
        """Return whether the peer has been silent for so long that the connection counts as dead.

        Call `tick` first, so that a pause of this process is not mistaken for the peer's silence.
        """
        return now >= self._dead_at()

    def allowance_s(self) -> float:
        """Return the extra seconds that a timeout should allow for network latency: two round trips, up to a cap."""
        return min(ALLOWANCE_S_MAX, 2 * self.rtt_s)

    def overdue_at(self) -> float:
        """Return the time at which the outstanding ping becomes overdue, or `inf` if there is none."""
        if not self._is_waiting():
            return inf
        timeout_s = METERED_PONG_TIMEOUT_S if self._config.idle_s else PONG_TIMEOUT_S
        return max(self.last_heard + UNRESPONSIVE_S, self._unanswered[-1][1] + timeout_s + self.allowance_s())

    def next_deadline(self) -> float:
        """Return the time at which `tick` must be called next."""
        return self._dead_at() if self._is_waiting() else min(self._dead_at(), self._next_ping_at())

    def _is_waiting(self) -> bool:
        """Return whether a ping was sent and nothing at all has arrived since."""
        return bool(self._unanswered) and self._unanswered[-1][1] >= self.last_heard

    def _dead_at(self) -> float:
        config = self._config
        if not config.idle_s:
            return self.last_heard + config.silence_s
        if not self._is_waiting():
            return inf
        return max(self.last_heard, self._unanswered[-1][1] - config.keepalive_s) + config.silence_s

    def _next_ping_at(self) -> float:
        due = self.last_heard + self._ping_after_s
        if self._sent_at > self.last_heard:
            due = min(due, self._sent_at + PONG_TIMEOUT_S)
        if self._unanswered:
            return align_to_grid(min(due, self._unanswered[-1][1] + self._measure_every_s))
        every_s = TIMER_GRID_S if 0 < len(self._rtt_samples_s) < RTT_SAMPLES else self._measure_every_s
        due = min(due, self._last_measured + every_s)
        return due if self.rtt_s == inf else align_to_grid(due)  # measure a new peer's round trip immediately
