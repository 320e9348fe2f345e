"""Tail loss probes: on a link that loses packets, a small frame follows each burst.

TCP detects a loss quickly if a later packet arrives. But a request or response is usually the last packet, which is
retransmitted only after 200 ms. With 1% packet loss, that delay becomes the 99th percentile of write latency.

A link that loses nothing, or carries only heartbeats, sends no probes. A retransmission that the peer reports as a
duplicate does not count as a loss, because delayed acknowledgements cause those even on loopback.

Source: RACK and the tail loss probe, RFC 8985 §6 and §7. The kernel's own probe waits for the peer's delayed
acknowledgement when a single packet is in flight (§7.2). Duplicate reports: D-SACK, RFC 2883.
"""

from __future__ import annotations

from math import inf

from mesh.machine import NO_DEADLINE
from mesh.transports.stream import Losses

LOSSY_S = 60.0
"""How long a link counts as lossy after its last packet loss."""

BUSY_S = 0.1
"""A probe is scheduled only if two sends are closer together than this. Heartbeats alone are further apart."""

WAIT_S_MIN = 0.001


class TailProbe:
    """Schedules a small frame after each burst on a lossy connection, so that TCP detects a lost last packet quickly.

    It does no I/O. The caller needs to report its writes to `sent` only while `is_lossy` is true.
    """

    def __init__(self) -> None:
        self.is_lossy = False
        self._lost = 0
        self._lost_at = self._sent_at = -inf
        self._before = (self._lost, self._lost_at)  # restored if the last loss turns out to be spurious
        self._wait_s = WAIT_S_MIN
        self._due = NO_DEADLINE

    def observe(self, now: float, losses: Losses) -> None:
        """Decide from TCP's statistics whether the connection is losing packets. Call this periodically.

        If it is, each burst of sends is followed by a small probe frame, so that TCP detects a loss sooner. This also
        sets the delay before that probe.
        """
        if losses.lost > self._lost:
            self._before, self._lost_at = (self._lost, self._lost_at), now
        elif losses.lost <= self._before[0]:
            self._lost_at = self._before[1]
        self._lost = losses.lost
        self.is_lossy = now < self._lost_at + LOSSY_S
        # RACK treats a gap of under a quarter of a round trip as reordering, not as loss (§6.2).
        self._wait_s = max(WAIT_S_MIN, losses.rtt_s_min / 2)

    def sent(self, now: float) -> None:
        """Record a send, and restart the timer for the probe frame that helps TCP detect a lost last packet.

        Any pending probe is no longer needed, because the new data reveals an earlier loss just as well.
        """
        self._due = now + self._wait_s if self.is_lossy and now < self._sent_at + BUSY_S else NO_DEADLINE
        self._sent_at = now

    def next_deadline(self) -> float:
        return self._due

    def tick(self, now: float) -> bool:
        """Return whether to send a probe now: a small frame that lets TCP detect the loss of the previous packet."""
        if now < self._due:
            return False
        self._due = NO_DEADLINE
        return True
