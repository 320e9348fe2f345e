"""What happened on this node's watch: a bounded ring, and whoever listens (how many may is the API's affair).

A listener that does not keep up is told so and closed ("lagged"); it never slows anyone (`limits.event_queue`).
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
    """One thing that happened; `sequence` rises by one, so that a gap shows."""

    sequence: int
    at_ms: int
    kind: str  # "node.down", "leader.elected", "replica.healthy", …
    text: str


class EventLog:
    """Append, look back, listen."""

    def __init__(self, wall_ms: Callable[[], int], queue_max: int = QUEUE_MAX) -> None:
        self._queue_max = queue_max
        self._wall_ms = wall_ms
        self._ahead_ms = self._wall_ahead_ms()
        self._kept: deque[Event] = deque(maxlen=EVENTS_KEPT)
        self._listeners: set[trio.MemorySendChannel[Event]] = set()
        self._sequence = 0
        self.lagged = 0
        """Listeners that were closed for it."""

    def add(self, kind: str, text: str) -> None:
        """Note an event; never blocks."""
        self._look_at_clock()
        self._append(kind, text)

    def _look_at_clock(self) -> None:
        """Nobody tells a process that its clock was set; the times of events before and after differ by it."""
        before_ms, self._ahead_ms = self._ahead_ms, self._wall_ahead_ms()
        moved_ms = self._ahead_ms - before_ms
        if abs(moved_ms) >= CLOCK_STEP_MS:
            self._append("clock.stepped", f"this node's clock jumped by {moved_ms / 1000:+.0f} s")

    def _wall_ahead_ms(self) -> int:
        """The wall clock against one that nobody can set."""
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
        """The number of the last event; 0 before the first."""
        return self._sequence

    def kept(self) -> tuple[Event, ...]:
        """The last events, oldest first."""
        self._look_at_clock()
        return tuple(self._kept)

    @contextmanager
    def listen(self) -> Iterator[AsyncIterator[Event]]:
        """Everything from now on; the iterator ends when the listener lagged."""
        send, receive = trio.open_memory_channel[Event](self._queue_max)
        self._listeners.add(send)
        try:
            yield receive
        finally:
            self._listeners.discard(send)
            send.close()
            receive.close()
