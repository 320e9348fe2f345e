"""Rate-limited notifications of cluster state changes. A slow watcher never blocks applying.

Each notification makes about a dozen tasks reread the state, which takes a millisecond in total. Under write load that
would be much of a node's work, so after an initial burst they are notified only four times per second.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from mesh.dataclass import dataclass

NOTIFY_EVERY_S = 0.25
BURST = 40
"""Changes notified before rate limiting starts, so that a deploy or a join is acted on immediately."""

CHARGED_MAX = 8
"""The most changes that one notification counts against the burst, so that catching up does not exhaust it."""

INTERVAL_S_MIN = 0.01
"""Minimum interval between notifications. Faster changes are coalesced, or watchers would do nothing else."""


class NotificationLimiter:
    """A rate limiter that allows a burst and then a steady rate (the generic cell rate algorithm, GCRA)."""

    def __init__(self) -> None:
        self._used_until = self._done_at = 0.0

    def next_at(self) -> float:
        """Return the earliest time for the next notification."""
        return max(self._used_until - BURST * NOTIFY_EVERY_S, self._done_at + INTERVAL_S_MIN)

    def note(self, now: float, changes: int) -> None:
        """Count a notification of `changes` state changes against the rate limit.

        It delays the next notification by at most one interval of the steady rate.
        """
        used_until = max(self._used_until, now) + min(max(1, changes), CHARGED_MAX) * NOTIFY_EVERY_S
        self._used_until, self._done_at = min(used_until, now + (BURST + 1) * NOTIFY_EVERY_S), now


@dataclass(frozen=True, slots=True)
class LedgerChanged:
    """Notifies a watcher that entries were applied up to at least `index`, or that the leader changed."""

    index: int


@dataclass(frozen=True, slots=True, eq=False)
class _Watcher:
    """A one-item channel in which a new notification replaces an unread one."""

    sender: trio.MemorySendChannel[LedgerChanged]
    receiver: trio.MemoryReceiveChannel[LedgerChanged]

    def notify(self, change: LedgerChanged) -> None:
        if self.sender.statistics().current_buffer_used:
            self.receiver.receive_nowait()
        self.sender.send_nowait(change)


class Watchers:
    """The open subscriptions to cluster state changes."""

    def __init__(self) -> None:
        self._open: list[_Watcher] = []

    @contextmanager
    def watch(self) -> Iterator[trio.MemoryReceiveChannel[LedgerChanged]]:
        """Subscribe to cluster state changes: yield a channel that holds only the newest unread notification."""
        sender, receiver = trio.open_memory_channel[LedgerChanged](1)
        watcher = _Watcher(sender, receiver)
        self._open.append(watcher)
        try:
            yield receiver
        finally:
            self._open.remove(watcher)
            sender.close()
            receiver.close()

    def notify(self, change: LedgerChanged) -> None:
        for watcher in self._open:
            watcher.notify(change)
