"""This node's recent events, in a ring buffer that listeners can subscribe to.

A listener that falls more than `limits.event_queue` events behind is closed, so it never slows the node. The API limits
the number of listeners.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager

import trio

from mesh.dataclass import dataclass

EVENTS_KEPT = 2_048
QUEUE_MAX = 1_024
CLOCK_STEP_MS = 2_000
BOOTTIME = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


@dataclass(frozen=True, slots=True)
class Event:
    """An entry of the node's event log. Sequence numbers are consecutive, so a reader can detect gaps."""

    sequence: int
    at_ms: int
    kind: str  # "node.down", "leader.elected", "replica.healthy", …
    text: str


class EventLog:
    """A ring buffer of recent events, which also delivers each new event to its listeners."""

    def __init__(self, wall_ms: Callable[[], int], queue_max: int = QUEUE_MAX) -> None:
        self._queue_max = queue_max
        self._wall_ms = wall_ms
        self._ahead_ms = self._wall_ahead_ms()
        self._kept: deque[Event] = deque(maxlen=EVENTS_KEPT)
        self._listeners: set[trio.MemorySendChannel[Event]] = set()
        self._sequence = 0
        self.lagged = 0
        """The number of listeners that were closed because they fell behind."""

    def add(self, kind: str, text: str) -> None:
        """Append an event and deliver it to the listeners, without blocking."""
        self._look_at_clock()
        self._append(kind, text)

    def _look_at_clock(self) -> None:
        """Add a `clock.stepped` event if the wall clock has jumped, to explain the jump in the events' timestamps."""
        before_ms, self._ahead_ms = self._ahead_ms, self._wall_ahead_ms()
        moved_ms = self._ahead_ms - before_ms
        if abs(moved_ms) >= CLOCK_STEP_MS:
            self._append("clock.stepped", f"this node's clock jumped by {moved_ms / 1000:+.0f} s")

    def _wall_ahead_ms(self) -> int:
        """Return the offset of the wall clock from the monotonic boot clock."""
        return self._wall_ms() - int(time.clock_gettime(BOOTTIME) * 1000)

    def _append(self, kind: str, text: str) -> None:
        self._sequence += 1
        event = Event(self._sequence, self._wall_ms(), kind, text)
        self._kept.append(event)
        for listener in list(self._listeners):
            try:
                listener.send_nowait(event)
            except trio.WouldBlock:
                self._listeners.discard(listener)
                listener.close()
                self.lagged += 1

    @property
    def last(self) -> int:
        """The sequence number of the latest event, or 0 if there is none."""
        return self._sequence

    def kept(self) -> tuple[Event, ...]:
        """Return the buffered events, oldest first."""
        self._look_at_clock()
        return tuple(self._kept)

    @contextmanager
    def listen(self) -> Iterator[AsyncIterator[Event]]:
        """Subscribe to new events. The iterator ends if the listener falls too far behind."""
        send, receive = trio.open_memory_channel[Event](self._queue_max)
        self._listeners.add(send)
        try:
            yield receive
        finally:
            self._listeners.discard(send)
            send.close()
            receive.close()
