"""Decides when a node at a hosting provider is idle, and when it needs a trusted node to connect to it. No I/O.

It requests that connection by printing a log line, which a trusted node reads through the provider.
"""

from __future__ import annotations

from math import inf

from daemon.edge.sleep.activity import Activity
from mesh.dataclass import dataclass

CALL_S, CALL_EVERY_S = 180.0, 5.0
"""A node that needs a link logs `WAKE_LINE` for this long after its start, a visitor or a new link, and this often."""


@dataclass(frozen=True, slots=True)
class Usage:
    """A sample of a node's activity (requests, tasks, relaying), used to decide whether it is idle and may sleep.

    Only a change of a counter between samples matters, not its value.
    """

    visits: int = 0  # requests and joins since the start
    has_visitor: bool = False
    has_task: bool = False  # a worker, a build, a starting replica or a command of `apps exec`
    is_relaying: bool = False
    orders: bytes = b""
    relays_missed: int = 0  # requests to relay to a member without a link
    is_linked: bool = False


class Idleness:
    """Tracks whether a node at a hosting provider has had no work for long enough that its container may be stopped.

    The node never counts as idle until a trusted node has given it an idle timeout.
    """

    def __init__(self, now: float) -> None:
        self.activity = Activity()
        self._idle_s = inf
        self._usage = Usage()
        self._worked_at = now
        self._call_until = now + CALL_S
        self._called_at = -inf
        self._lacks_link = False

    @property
    def may_sleep(self) -> bool:
        return self._idle_s != inf

    @property
    def idle_at(self) -> float:
        return self._worked_at + self._idle_s

    def asked(self, now: float, idle_s: float, *, is_new_link: bool) -> None:
        """Note a trusted node's request. An idle node is dialled only on demand."""
        self._idle_s = idle_s
        if is_new_link:
            self._call_until = now + CALL_S
            if now >= self.idle_at:
                self._worked_at = now

    def observe(self, now: float, usage: Usage) -> None:
        before, self._usage = self._usage, usage
        is_visited = usage.visits != before.visits
        if is_visited or _is_working(usage) or _is_working(before) or usage.orders != before.orders:
            self._worked_at = now
        if is_visited:
            self._call_until = now + CALL_S
        self._lacks_link |= usage.relays_missed != before.relays_missed
        self.activity = Activity(is_idle=now >= self.idle_at, is_relaying=usage.is_relaying)

    def take_call(self, now: float) -> bool:
        """Return whether to log `WAKE_LINE` now."""
        if now < self._called_at + CALL_EVERY_S:
            return False
        lacks_link, self._lacks_link = self._lacks_link or not self._usage.is_linked, False
        if not lacks_link or self.activity.is_idle or now >= self._call_until:
            return False
        self._called_at = now
        return True


def _is_working(usage: Usage) -> bool:
    return usage.has_visitor or usage.has_task or usage.is_relaying
