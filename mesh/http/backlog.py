"""Who is not served for having waited too long in the kernel's queue of new connections.

Once that queue is longer than clients' patience, each is served just as it leaves, comes again, and keeps the queue as
long: nobody gets an answer, and it stays so after the cause has gone. A long wait alone does not show that: a burst, or
a daemon's start, is waited out by all. That clients have left does, and those are closed unread, at a fiftieth of what
serving costs. If more of them turn up for as long as one may wait, it was no crowd that left at one stroke: then so is
whoever is no longer fresh, for two seconds after the last that left, or until the queue is empty.

Source: Maurer, "Fail at Scale", ACM Queue 13(8), 2015, "Controlled Delay"; Bronson et al., HotOS 2021, §2.1.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable
from math import inf

import trio

from mesh.transports.tcp import TCP_INFO

GIVEN_UP_MIN = 64
"""Clients that have left; a few may just have had nothing more to say (RFC 9112 section 9.6)."""

REMEMBERED_S = 2.0

_INFO = struct.Struct("=B43xI80xQ")
"""Of Linux's `tcp_info`: the state, milliseconds since this side last sent (never, so its age, which no client can
change), how many bytes have come (a FIN is one)."""

_ESTABLISHED = 1


class Backlog:
    """Judges the connections of one listener as they are accepted.

    Args:
        wait_s_max: How long one may have waited while the server is behind.
        count: Called for each that is shed.
    """

    def __init__(self, wait_s_max: float, count: Callable[[], None] = lambda: None) -> None:
        self._wait_s_max = wait_s_max
        self._count = count
        self._given_up = 0
        self._until = -inf
        self._first_at = self._last_at = 0.0  # when one that had left was shed

    def sheds(self, sock: socket.socket) -> bool:
        """Whether this one is to be closed unread."""
        waited_s, has_left = wait_of(sock)
        if is_stale := self.is_stale(trio.current_time(), waited_s, has_left=has_left):
            self._count()
        return is_stale

    def caught_up(self) -> None:
        """The queue is empty, so those who left it say nothing about the next who wait."""
        self._until = -inf

    def is_stale(self, now: float, waited_s: float, *, has_left: bool) -> bool:
        """The judgement itself, of one that has waited for so long."""
        if waited_s <= self._wait_s_max:
            return False
        if now >= self._until:
            self._given_up = 0
        if has_left:
            self._given_up += 1
            self._until, self._last_at = now + REMEMBERED_S, now
            if self._given_up == GIVEN_UP_MIN:
                self._first_at = now
        return self._given_up >= GIVEN_UP_MIN and (has_left or self._last_at - self._first_at >= self._wait_s_max)


def wait_of(sock: socket.socket) -> tuple[float, bool]:
    """For how many seconds a connection has been waiting, and whether its client has asked and left; where the system
    does not tell, it has just come."""
    try:
        state, waited_ms, received = _INFO.unpack(sock.getsockopt(socket.IPPROTO_TCP, TCP_INFO, _INFO.size))
    except (OSError, struct.error):
        return 0.0, False
    return waited_ms / 1000, state != _ESTABLISHED and received > 1
