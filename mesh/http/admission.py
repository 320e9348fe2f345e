"""Admission control: which connections to accept, and which to evict when slots or file descriptors run out.

The oldest connection that keeps the server waiting (for a handshake, a request or a slow body) is evicted first. A
client can cheaply look busy, with a WebSocket or an unread response, so the next victim comes from the address with the
most connections, if it has more than the new client's address. Otherwise the new connection is closed.

A connection may hold about 100 KiB, so ten thousand would exhaust a node's memory. Under memory pressure the server
therefore keeps fewer connections before it starts to shed requests.

Source: nginx, `ngx_drain_connections`. Clients must expect an idle connection to close (RFC 9112 section 9.5).
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf

import trio

from mesh.http.connection import HttpConnection
from mesh.http.limits import HttpLimits
from mesh.loop.descriptors import is_unreserved

EVICTION_SCAN_MAX = 32
"""Maximum number of connections examined to find one to evict."""

DESCRIPTOR_HEADROOM = 32
"""Eviction starts when this many descriptors are left for clients, because a request needs another to reach its app."""

SHORTAGE_S = 5.0
"""For this long after file descriptors ran low, each new connection evicts an existing one."""

LOW_MEMORY_DIVISOR = 10
LOW_MEMORY_EVICTIONS = 16
"""Connections evicted per new one under memory pressure, until only a tenth of the slots are in use."""

BROWSER_CONNECTIONS = 6
"""Connections that a browser opens. An address with no more than this loses only idle ones to memory pressure."""


class AdmittedConnection:
    """An accepted HTTP connection that counts toward the server's limits. Cancelling `scope` evicts it."""

    __slots__ = ("address", "connection", "is_released", "scope")

    def __init__(self, address: str) -> None:
        self.address = address
        self.connection: HttpConnection | None = None  # None during the handshake, and once released
        self.is_released = False
        self.scope = trio.CancelScope()


class Admission:
    """Enforces one server's connection limits. Every successful `acquire` must be followed by `release`.

    Args:
        refused: Counts rejected and evicted connections by the limit's error code.
        is_memory_low: Returns whether the process is near its memory limit.
    """

    def __init__(
        self, limits: HttpLimits, refused: Counter[str], is_memory_low: Callable[[], bool] | None = None
    ) -> None:
        self._is_memory_low = is_memory_low
        self._limits = limits
        self._refused = refused
        self._by_address: Counter[str] = Counter()
        self._active_by_address: dict[
            str, dict[AdmittedConnection, None]
        ] = {}  # by address, oldest first; omits the address ""
        self._busiest = ""  # the busiest address among those admitted or examined; a full scan is too slow
        self._descriptors: _Descriptors | None = None
        self.active: OrderedDict[AdmittedConnection, None] = OrderedDict()
        """The connections that have not been evicted, least recently examined first."""
        self.open = 0
        self.rejected = 0

    @contextmanager
    def share_descriptor_budget(self) -> Iterator[None]:
        """Treat this server as open to outside clients during the block.

        All such servers in the process share one budget of file descriptors.
        """
        shared = self._descriptors = _DESCRIPTORS.get(None) or _Descriptors()
        _DESCRIPTORS.set(shared)
        shared.servers.append(self)
        try:
            yield
        finally:
            shared.servers.remove(self)

    def acquire(self, address: str, descriptor: int) -> AdmittedConnection | None:
        """Admit a connection, evicting another if needed, or return None. The address "" has no per-address limit."""
        limits, existing = self._limits, self._by_address[address] if address else 0
        if existing >= limits.connections_per_address_max:
            self.count_rejection("limit.connections-an-address")
        elif self._descriptors is not None and not self._descriptors.allow(
            descriptor, limits.reserved_descriptors, existing
        ):
            self.count_rejection("limit.descriptors")
        elif len(self.active) >= limits.connections_max and not self.evict_one("limit.connections", existing):
            self.count_rejection("limit.connections")
        else:
            self._evict_for_memory()
            admitted = AdmittedConnection(address)
            self.active[admitted] = None
            self._by_address[address] += 1
            if address:
                self._active_by_address.setdefault(address, {})[admitted] = None
                self._update_busiest(address)
            self.open += 1
            return admitted
        return None

    def release(self, admitted: AdmittedConnection) -> None:
        """Stop counting a closed or exempted connection toward the server's limits. A second call does nothing."""
        if admitted.is_released:
            return
        admitted.is_released = True
        admitted.connection = None  # it refers back to this record, and the cycle would keep its buffers
        self.open -= 1
        self._remove(admitted)
        self._by_address[admitted.address] -= 1
        if not self._by_address[admitted.address]:
            del self._by_address[admitted.address]

    def count_rejection(self, code: str) -> None:
        """Record in the server's statistics that a connection was closed unanswered because of the limit `code`."""
        self.rejected += 1
        self._refused[code] += 1

    def _evict_for_memory(self) -> None:
        excess = len(self.active) - self._limits.connections_max // LOW_MEMORY_DIVISOR
        if excess > 0 and self._is_memory_low is not None and self._is_memory_low():
            for _ in range(min(excess, LOW_MEMORY_EVICTIONS)):
                self.evict_one("limit.memory", 0, protected=BROWSER_CONNECTIONS)

    def evict_one(self, code: str, existing: int, *, protected: int = 0) -> bool:
        """Evict one connection because of the limit named by `code`. Return False if no candidate was found.

        Args:
            existing: The number of connections that the new client's address already has.
            protected: An address with at most this many connections loses only idle ones.
        """
        for _ in range(min(EVICTION_SCAN_MAX, len(self.active))):
            admitted = next(iter(self.active))
            connection = admitted.connection
            if connection is not None and connection.is_idle:
                self._remove(admitted)
                connection.drain()  # no request is pending, so this does not count as a refusal
                return True
            is_protected = 0 < self._active_count(admitted.address) <= protected
            if not is_protected and (connection is None or connection.is_stalled):
                self._evict(admitted, code)
                return True
            self.active.move_to_end(admitted)
            self._update_busiest(admitted.address)
        if self._active_count(self._busiest) <= max(existing + 1, protected):
            return False
        self._evict(next(iter(self._active_by_address[self._busiest])), code)
        return True

    def _active_count(self, address: str) -> int:
        return len(self._active_by_address.get(address, ()))

    def _update_busiest(self, address: str) -> None:
        if self._active_count(address) > self._active_count(self._busiest):
            self._busiest = address

    def _evict(self, admitted: AdmittedConnection, code: str) -> None:
        self._remove(admitted)
        self._refused[code] += 1
        admitted.scope.cancel()

    def _remove(self, admitted: AdmittedConnection) -> None:
        self.active.pop(admitted, None)
        if (same := self._active_by_address.get(admitted.address)) is not None:
            same.pop(admitted, None)
            if not same:
                del self._active_by_address[admitted.address]


class _Descriptors:
    """The file descriptor budget that all public HTTP servers of the process share.

    When descriptors run short, a new connection to one server may evict a connection to another. A shortage is detected
    when a new connection gets a descriptor number near the limit. It is assumed to last for a while, because a low
    number may just have been freed.
    """

    def __init__(self) -> None:
        self.servers: list[Admission] = []
        self._capacity = 0
        self._shortage_until = -inf

    def allow(self, descriptor: int, reserved: int, existing: int) -> bool:
        """Return whether a new connection may keep its descriptor. In a shortage, evict others to make room."""
        now = trio.current_time()
        is_high = not is_unreserved(descriptor + DESCRIPTOR_HEADROOM, reserved)
        if not is_high and now >= self._shortage_until:
            return True
        if is_high:
            self._capacity = max(DESCRIPTOR_HEADROOM, sum(server.open for server in self.servers) - DESCRIPTOR_HEADROOM)
            self._shortage_until = now + SHORTAGE_S
        fullest_first = sorted(self.servers, key=lambda server: -len(server.active))
        for _ in range(sum(len(server.active) for server in self.servers) + 1 - self._capacity):
            if not any(server.evict_one("limit.descriptors", existing) for server in fullest_first):
                break
        return is_unreserved(descriptor, reserved)


_DESCRIPTORS: trio.lowlevel.RunVar[_Descriptors | None] = trio.lowlevel.RunVar("descriptors")
