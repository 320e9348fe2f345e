"""The paths that one node has yet to purge at one CDN URL, with their retries and counters. No I/O."""

from __future__ import annotations

from collections import OrderedDict
from math import inf

from daemon.monitoring.export.sinks.base import Delivery
from mesh.backoff import Backoff
from mesh.dataclass import dataclass

PATHS_MAX = 10_000
BATCH = 30

RETRY_FIRST_S, RETRY_MAX_S = 1.0, 60.0
GIVE_UP_S = 3600.0

EVERYTHING = "\0"
"""The path that stands for the whole bucket, for a CDN that can purge by prefix. No key has this character."""


@dataclass(slots=True)
class _Entry:
    first_s: float  # the earliest change that no purge has covered
    last_s: float  # the latest change


class PurgeQueue:
    """A queue of object paths to purge from a CDN's cache.

    A path is purged no sooner than `delay_s` after each change of its object. Changes close together share a purge.
    """

    def __init__(self, delay_s: float, paths_max: int = PATHS_MAX) -> None:
        self._delay_s = delay_s
        self._paths_max = paths_max
        self._waiting: OrderedDict[str, _Entry] = OrderedDict()
        self._sent: dict[str, _Entry] = {}
        self._sent_at = 0.0
        self._paused_until = -inf
        self._backoff = Backoff(RETRY_FIRST_S, RETRY_MAX_S)
        self.purged = self.retried = self.failed = self.dropped = 0
        self.errors = 0
        """The number of attempts that had an error."""
        self.last_error = ""
        self.is_failing = False

    @property
    def pending(self) -> int:
        return len(self._waiting) + len(self._sent)

    def add(self, path: str, now: float) -> bool:
        """Queue a changed path. Return False if it was dropped because the queue is full."""
        if path not in self._waiting and self.pending >= self._paths_max:
            self.dropped += 1
            return False
        self._put(path, now, now)
        return True

    def has_changes_until(self, moment: float) -> bool:
        """Check whether a change from this moment or earlier still waits for its purge."""
        return any(entry.first_s <= moment for entries in (self._sent, self._waiting) for entry in entries.values())

    def retry_now(self) -> None:
        self._paused_until = -inf
        self._backoff.reset()

    def next_deadline(self) -> float:
        if self._sent or not self._waiting:
            return inf
        return max(self._paused_until, next(iter(self._waiting.values())).first_s + self._delay_s)

    def take(self, now: float) -> list[str]:
        """Return the batch that is due. If it is not empty, `settle` must follow."""
        if now < self.next_deadline():
            return []
        while self._waiting and len(self._sent) < BATCH:
            path, entry = next(iter(self._waiting.items()))
            if entry.first_s + self._delay_s > now or (self._sent and EVERYTHING in (path, *self._sent)):
                break
            self._sent[path] = self._waiting.pop(path)
        self._sent_at = now
        return list(self._sent)

    def requeue_batch(self) -> None:
        """Take back a batch that will never be settled, because the task that took it has failed."""
        sent, self._sent = self._sent, {}
        for path, entry in sent.items():
            self._put(path, entry.first_s, entry.last_s)

    def settle(self, delivery: Delivery, now: float) -> None:
        """Record the result of the batch."""
        sent, self._sent = self._sent, {}
        for position, (path, entry) in enumerate(sent.items()):
            if position in delivery.retry:
                self._put(path, entry.first_s, entry.last_s)
            elif entry.last_s + self._delay_s > self._sent_at:  # a node may still have served the previous content
                self._put(path, entry.last_s, entry.last_s)
        accepted = len(sent) - len(delivery.retry) - delivery.rejected
        self.purged += accepted
        self.retried += len(delivery.retry)
        self.failed += delivery.rejected
        self.is_failing = False
        if delivery.error:
            self.fail(delivery.error)
        if not delivery.retry:
            self.retry_now()
            return
        if accepted:
            self._backoff.reset()
        self._paused_until = now + max(self._backoff.failed(), delivery.retry_after_s)
        for path in [path for path, entry in self._waiting.items() if now - entry.last_s >= GIVE_UP_S]:
            del self._waiting[path]
            self.failed += 1

    def fail(self, error: str) -> None:
        self.errors, self.last_error, self.is_failing = self.errors + 1, error, True

    def _put(self, path: str, first_s: float, last_s: float) -> None:
        entry = self._waiting.setdefault(path, _Entry(first_s, last_s))
        entry.first_s, entry.last_s = min(entry.first_s, first_s), max(entry.last_s, last_s)
