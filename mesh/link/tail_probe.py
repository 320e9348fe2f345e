"""On a link that loses packets, a small frame follows the last one of each burst.

TCP notices a loss at once when a later packet arrives. But a call or its answer is mostly the last packet, and is sent
again only after 200 ms: with one packet in a hundred lost, that is the 99th percentile of every write that passes.
A link that loses nothing, or carries nothing but heartbeats, sends no probes. That a packet was sent again proves no
loss: the kernel does so whenever an acknowledgement is delayed, even over loopback, and hears then that it came twice.

Source: RACK and the tail loss probe, RFC 8985 §6 and §7. The kernel's own probe waits out the peer's delayed
acknowledgement when a single packet is under way (§7.2). What came twice: D-SACK, RFC 2883.
"""

from __future__ import annotations

from math import inf

from mesh.machine import ASLEEP
from mesh.transports.stream import Losses

LOSSY_S = 60.0
"""A link is taken to lose packets for so long after the last that it lost."""

BUSY_S = 0.1
"""Who sends more often than this has somebody waiting; heartbeats are further apart."""

WAIT_S_MIN = 0.001


class TailProbe:
    """When the next probe of one link is due. A machine; it need not be told of `sent` unless the link `is_lossy`."""

    def __init__(self) -> None:
        self.is_lossy = False
        self._lost = 0
        self._lost_at = self._sent_at = -inf
        self._before = (self._lost, self._lost_at)  # the last loss, which may turn out to be none
        self._wait_s = WAIT_S_MIN
        self._due = ASLEEP

    def observe(self, now: float, losses: Losses) -> None:
        """What the transport says, now and then."""
        if losses.lost > self._lost:
            self._before, self._lost_at = (self._lost, self._lost_at), now
        elif losses.lost <= self._before[0]:
            self._lost_at = self._before[1]
        self._lost = losses.lost
        self.is_lossy = now < self._lost_at + LOSSY_S
        # What arrives within a quarter of a round trip may just have overtaken, and proves no loss (§6.2).
        self._wait_s = max(WAIT_S_MIN, losses.rtt_s_min / 2)

    def sent(self, now: float) -> None:
        """Something other than a probe has left; it does for all before it what a probe would."""
        self._due = now + self._wait_s if self.is_lossy and now < self._sent_at + BUSY_S else ASLEEP
        self._sent_at = now

    def next_deadline(self) -> float:
        return self._due

    def tick(self, now: float) -> bool:
        """Whether to send a probe now."""
        if now < self._due:
            return False
        self._due = ASLEEP
        return True
