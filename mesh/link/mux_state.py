"""The multiplexer's state for each stream and each priority."""

from __future__ import annotations

from collections import deque

from mesh.errors import ProtocolError
from mesh.link.mux_events import MuxConfig
from mesh.link.oneway import OneWayQueue
from mesh.link.priorities import Priority

# Used in place of flags in a stream's send queue, to mark a queued OPEN or RESET frame.
OPEN_MARK = -1
RESET_MARK = -2


class StreamState:
    """The send queue and flow-control state of one bidirectional stream."""

    __slots__ = (
        "discards",
        "end_received",
        "end_sent",
        "minimal_buffering",
        "priority",
        "queue",
        "queued_bytes",
        "receive_window",
        "scheduled",
        "send_ended",
        "send_window",
        "uncredited_bytes",
        "unread_bytes",
        "watched",
        "window_growth_bytes",
    )

    def __init__(self, priority: Priority, window_bytes: int) -> None:
        self.priority = priority
        self.send_window = window_bytes
        self.receive_window = window_bytes
        self.window_growth_bytes = 0  # the growth of the receive window beyond its initial size
        self.queue: deque[tuple[bytes | memoryview, int]] = deque()  # (payload, flags)
        self.queued_bytes = 0
        self.unread_bytes = 0  # received, and not consumed by the reader
        self.uncredited_bytes = 0  # consumed, and not credited to the peer yet
        self.send_ended = False  # an END is queued or sent
        self.end_sent = False
        self.end_received = False
        self.scheduled = False  # the stream is in its priority's round-robin queue
        self.watched = False  # a sender is waiting for the queue to empty
        self.discards = False  # closed locally: incoming data is dropped, and queued data is still sent
        self.minimal_buffering = False  # its window is no wider than it takes to keep the reader busy


class PriorityState:
    """A multiplexed connection's state for one priority level: flow-control windows and queues of data to send."""

    def __init__(self, priority: Priority, config: MuxConfig) -> None:
        self._config = config
        self._window_bytes = config.priority_window_bytes
        self._receive_window = config.priority_window_bytes
        self._uncredited_bytes = 0
        self._window_growth_bytes = 0
        self.send_window = config.priority_window_bytes
        self.oneways = OneWayQueue(priority, config)
        self.ready: deque[int] = deque()  # streams with something to send, next first
        self.blocked: dict[int, None] = {}  # streams that wait for the priority's window, in order

    def debit(self, count: int) -> None:
        """Deduct received bytes from the priority's receive window. Raise ProtocolError if they exceed it."""
        if count > self._receive_window:
            raise ProtocolError("the peer exceeded a priority's flow-control window", code="limit.window")
        self._receive_window -= count

    def release(self, count: int) -> int:
        """Record consumed bytes, and return the flow-control credit to send to the peer now, which is often 0."""
        self._uncredited_bytes += count
        # Return credit a quarter of the window at a time, or sooner if the peer has less than that left. Otherwise
        # unread streams could hold the rest of the window and block the active streams forever.
        owed = self._uncredited_bytes
        if owed < self._window_bytes // 4 and (owed < self._receive_window or not owed):
            return 0
        credit, self._uncredited_bytes = self._uncredited_bytes, 0
        self._receive_window += credit
        return credit

    def take_credit(self, stream: StreamState) -> int:
        """Resize a stream's receive window, and return how many more bytes to let the peer send (flow-control credit).

        Return 0 until the reader has consumed a quarter of the window. The window starts small, so that unread streams
        take little memory, and doubles each time it is consumed, within a budget shared by streams of this priority. If
        the stream has `minimal_buffering`, its window grows only when the reader has caught up, and shrinks
        while half of it is unread.
        """
        config = self._config
        window_bytes = config.initial_window_bytes + stream.window_growth_bytes
        if stream.uncredited_bytes * 4 < window_bytes:
            return 0
        wanted = min(stream.uncredited_bytes, config.stream_window_bytes - window_bytes)
        if stream.minimal_buffering and stream.unread_bytes:
            wanted = (
                -min(stream.uncredited_bytes, stream.window_growth_bytes)
                if stream.unread_bytes * 2 >= window_bytes
                else 0
            )
        growth = min(wanted, config.window_growth_bytes - self._window_growth_bytes)
        self._window_growth_bytes += growth
        stream.window_growth_bytes += growth
        credit, stream.uncredited_bytes = stream.uncredited_bytes + growth, 0
        stream.receive_window += credit
        return credit

    def forget(self, stream: StreamState) -> None:
        """Free a closed stream's share of the budget from which streams grow their receive windows."""
        self._window_growth_bytes -= stream.window_growth_bytes
