"""Measures the bytes that a hosted node sends, and answers the leader's long polls for them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import trio

from daemon.base.changes import ChangeSignal
from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.loop.sleep import next_grid_time
from mesh.names import Role
from mesh.rpc.server import Caller, CallType, Method, RpcServer
from mesh.versioned import Codec, Limits

METER = Codec(Limits(total_bytes_max=256, text_bytes_max=64, bytes_max=0, items_max=8))

HOLD_S = 600.0
"""A request is answered after this long even if little was sent."""

INTERFACES = Path("/proc/self/net/dev")

FRESH_BYTES = 1_000_000
"""Interfaces that have sent less when the node starts are the container's own. Any others are shared with its host."""


@METER.message("quota.await-traffic")
@dataclass(frozen=True, slots=True)
class AwaitTraffic:
    total_bytes: int  # answer once the node has sent this much


@METER.message("quota.traffic")
@dataclass(frozen=True, slots=True)
class SentTraffic:
    total_bytes: int  # since this process started
    is_whole: bool  # measured at the container's interfaces, so it includes what apps send themselves


AWAIT_TRAFFIC = Method(
    "quota.await-traffic",
    AwaitTraffic,
    SentTraffic,
    METER,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)


def interface_bytes(table: Path = INTERFACES) -> int | None:
    """Return the bytes that all interfaces but loopback have sent, or None if there are none or no counters."""
    try:
        rows = [line.partition(":") for line in table.read_text().splitlines()[2:]]
        sent = [int(counters.split()[8]) for name, _, counters in rows if name.strip() != "lo"]
    except OSError, ValueError, IndexError:
        return None  # the node counts its own sends instead, and reports that the count is partial
    return sum(sent) if sent else None


class TrafficMeter:
    """A hosted node's count of its outbound traffic. It samples only while a request waits.

    Args:
        own_bytes: Returns an estimate of the bytes that the node has sent on its links and to visitors.
        is_idle: Whether the node is about to sleep, after which its provider may wipe it.
    """

    def __init__(
        self, server: RpcServer, own_bytes: Callable[[], int], is_idle: Callable[[], bool], table: Path = INTERFACES
    ) -> None:
        self._own_bytes = own_bytes
        self._is_idle = is_idle
        self._table = table
        at_start = interface_bytes(table)
        self._at_start = at_start if at_start is not None and at_start < FRESH_BYTES else None
        self._flushes = ChangeSignal()
        server.register(AWAIT_TRAFFIC, self.answer)

    def read(self) -> SentTraffic:
        if self._at_start is None or (measured := interface_bytes(self._table)) is None:
            return SentTraffic(self._own_bytes(), is_whole=False)
        return SentTraffic(max(measured - self._at_start, self._own_bytes()), is_whole=True)

    def flush(self) -> None:
        """Answer the waiting requests now, because the node is stopping."""
        self._flushes.notify()

    async def answer(self, caller: Caller, request: AwaitTraffic) -> SentTraffic:
        """Return the count when it reaches the requested total, when the node becomes idle, or after `HOLD_S`."""
        until, flushes, was_idle = trio.current_time() + HOLD_S, self._flushes.count, self._is_idle()
        while (sent := self.read()).total_bytes < request.total_bytes and trio.current_time() < until:
            if self._flushes.count != flushes or (self._is_idle() and not was_idle):
                break
            was_idle = self._is_idle()
            with trio.move_on_at(next_grid_time()):
                await self._flushes.wait_after(flushes)
        return sent
