"""A bounded queue of telemetry of one kind for one destination, with its batching and retry rules. No I/O."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Iterable
from math import inf
from typing import NamedTuple

from daemon.monitoring.export.accounts import Progress
from daemon.monitoring.export.sinks.base import Delivery
from mesh.backoff import Backoff

ITEMS_MAX = 10_000
BYTES_MAX = 4 << 20
BATCH_BYTES_MAX = 1 << 20

LINGER_S = 1.0
"""The time that an item waits for its batch to fill."""

AGE_MAX_S = 15 * 60.0
BACKOFF_FIRST_S, BACKOFF_MAX_S = 1.0, 60.0
RETRY_AFTER_MAX_S = 300.0

PROBE_S = 300.0
"""The time between attempts while the address or the credentials are wrong."""


class _Entry[T](NamedTuple):
    item: T
    size: int
    queued_at: float


def outcome(delivery: Delivery, count: int) -> tuple[int, int, list[int]]:
    """Return how many items of a batch were accepted and rejected, and the positions of the others."""
    if delivery.is_too_large or (delivery.is_misconfigured and not delivery.retry and not delivery.rejected):
        return 0, 0, list(range(count))
    retry = sorted({position for position in delivery.retry if 0 <= position < count})
    rejected = max(0, min(delivery.rejected, count - len(retry)))
    return count - len(retry) - rejected, rejected, retry


class SendQueue[T]:
    """A bounded queue of telemetry items that drops the oldest when full.

    At most one batch is in flight, and it counts against the bounds.
    """

    def __init__(self, batch_items_max: int, rng: random.Random) -> None:
        self._batch_items_max = batch_items_max
        self._batch_items = batch_items_max  # lower after the destination has refused a batch as too large
        self._rng = rng
        self._waiting: deque[_Entry[T]] = deque()
        self._in_flight: list[_Entry[T]] = []
        self.size_bytes = 0
        self._backoff = Backoff(BACKOFF_FIRST_S, BACKOFF_MAX_S)
        self._retry_at = -inf
        self._is_flushing = False
        self._progress = Progress()

    def __len__(self) -> int:
        return len(self._waiting) + len(self._in_flight)

    def put(self, items: Iterable[tuple[T, int]], now: float) -> None:
        """Queue items, each with its size in bytes."""
        for item, size in items:
            if size > BATCH_BYTES_MAX:
                self._progress.drop("too-large", 1)
                continue
            self._waiting.append(_Entry(item, size, now))
            self.size_bytes += size
            while self._waiting and (len(self) > ITEMS_MAX or self.size_bytes > BYTES_MAX):
                self._drop_oldest("queue-full")

    def next_deadline(self) -> float:
        """Return when `take_batch` has something to do."""
        if self._in_flight or not self._waiting:
            return inf
        return min(self._send_at(), self._waiting[0].queued_at + AGE_MAX_S)

    def take_batch(self, now: float) -> list[T]:
        """Return the items to send now, if any. `settle` must follow a batch that is not empty."""
        while self._waiting and now >= self._waiting[0].queued_at + AGE_MAX_S:
            self._drop_oldest("expired")
        if now < self.next_deadline():
            return []
        room = BATCH_BYTES_MAX
        while self._waiting and len(self._in_flight) < self._batch_items and self._waiting[0].size <= room:
            room -= self._waiting[0].size
            self._in_flight.append(self._waiting.popleft())
        return [entry.item for entry in self._in_flight]

    def settle(self, delivery: Delivery, now: float) -> None:
        """Take the result of the batch in flight."""
        batch, self._in_flight = self._in_flight, []
        sent, rejected, positions = outcome(delivery, len(batch))
        retry = [batch[position] for position in positions]
        self._waiting.extendleft(reversed(retry))
        self.size_bytes -= sum(entry.size for entry in batch) - sum(entry.size for entry in retry)
        if delivery.is_too_large and len(batch) > 1:
            self._batch_items = len(batch) // 2
            return
        self._progress.sent += sent
        self._progress.drop("rejected", rejected)
        if sent < len(batch):
            self._progress.error = delivery.error or "the destination did not accept the data"
        if sent:
            self._backoff.reset()
            self._batch_items = min(self._batch_items_max, self._batch_items + 1 + self._batch_items // 8)
        if delivery.is_too_large:
            self._drop_oldest("too-large")
        elif retry or delivery.is_misconfigured:
            self._back_off(delivery, now)

    def retry_now(self) -> None:
        """End the current wait, because the destination is known to work again."""
        self._retry_at = -inf
        self._backoff.reset()

    def flush(self) -> None:
        """Send everything without waiting. The next failure that needs a retry drops what is left."""
        self._is_flushing = True

    def take_output(self) -> Progress:
        progress, self._progress = self._progress, Progress()
        return progress

    def _send_at(self) -> float:
        if self._is_flushing:
            return -inf
        is_full = len(self._waiting) >= self._batch_items or self.size_bytes >= BATCH_BYTES_MAX
        return max(self._retry_at, self._waiting[0].queued_at + (0 if is_full else LINGER_S))

    def _back_off(self, delivery: Delivery, now: float) -> None:
        while self._is_flushing and self._waiting:
            self._drop_oldest("process-ended")
        self._progress.retries += bool(self._waiting)
        asked_s = min(delivery.retry_after_s, RETRY_AFTER_MAX_S) if delivery.retry_after_s > 0 else 0.0
        backoff_s = self._backoff.failed()
        wait_s = PROBE_S if delivery.is_misconfigured else max(asked_s, self._rng.uniform(0, backoff_s))
        self._retry_at = now + wait_s

    def _drop_oldest(self, reason: str) -> None:
        self.size_bytes -= self._waiting.popleft().size
        self._progress.drop(reason, 1)
