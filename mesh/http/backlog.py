"""Load shedding for connections that waited too long in the kernel's accept queue.

Once the queueing delay exceeds the clients' timeout, each client is served just as it gives up, and its retry keeps the
queue full even after the overload has ended. A long wait alone does not indicate this state, because clients wait out a
burst or a daemon's startup. Abandoned connections do, and they are closed unread, at a fiftieth of the cost of serving
them. If abandoned connections keep appearing for the whole permitted wait, every overdue connection is shed, until two
seconds after the last abandoned one or until the queue is empty.

Source: Maurer, "Fail at Scale", ACM Queue 13(8), 2015, "Controlled Delay"; Bronson et al., HotOS 2021, §2.1.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable
from math import inf

import trio

from mesh.transports.tcp import TCP_INFO

ABANDONED_MIN = 64
"""Abandoned connections needed to start shedding. A few may just be half-closed (RFC 9112 section 9.6)."""

OVERLOAD_S = 2.0

_INFO = struct.Struct("=B43xI80xQ")
"""Three fields of Linux's `tcp_info`: the state, milliseconds since the last send, and bytes received (a FIN is one).

Nothing has been sent yet, so the second is the connection's age, which a client cannot influence.
"""

_ESTABLISHED = 1


class Backlog:
    """Decides which of a listener's connections to shed because they waited too long in the accept queue.

    Args:
        wait_s_max: The longest permitted wait while the server is overloaded.
        count: Called for each connection that is shed.
    """

    def __init__(self, wait_s_max: float, count: Callable[[], None] = lambda: None) -> None:
        self._wait_s_max = wait_s_max
        self._count = count
        self._abandoned = 0
        self._until = -inf
        self._first_at = self._last_at = 0.0  # when the first and the latest abandoned connection were shed

    def should_shed(self, sock: socket.socket) -> bool:
        """Return whether to close this connection unread."""
        waited_s, is_abandoned = queue_wait(sock)
        if is_stale := self.is_stale(trio.current_time(), waited_s, is_abandoned=is_abandoned):
            self._count()
        return is_stale

    def caught_up(self) -> None:
        """Reset overload detection, because the accept queue is empty."""
        self._until = -inf

    def is_stale(self, now: float, waited_s: float, *, is_abandoned: bool) -> bool:
        """Record a connection that waited `waited_s` in the accept queue, and return whether to shed it."""
        if waited_s <= self._wait_s_max:
            return False
        if now >= self._until:
            self._abandoned = 0
        if is_abandoned:
            self._abandoned += 1
            self._until, self._last_at = now + OVERLOAD_S, now
            if self._abandoned == ABANDONED_MIN:
                self._first_at = now
        return self._abandoned >= ABANDONED_MIN and (is_abandoned or self._last_at - self._first_at >= self._wait_s_max)


def queue_wait(sock: socket.socket) -> tuple[float, bool]:
    """Return a connection's seconds in the accept queue, and whether its client sent data and then closed.

    Return (0.0, False) if the system does not report this.
    """
    try:
        state, waited_ms, received = _INFO.unpack(sock.getsockopt(socket.IPPROTO_TCP, TCP_INFO, _INFO.size))
    except OSError, struct.error:
        return 0.0, False
    return waited_ms / 1000, state != _ESTABLISHED and received > 1
