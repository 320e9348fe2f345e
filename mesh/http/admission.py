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

LOOKED_AT_MAX = 32
"""Maximum number of connections examined to find one to evict."""

SPARE = 32
"""Eviction starts when this many descriptors are left for clients, because a request needs another to reach its app."""

SCARCE_S = 5.0
"""For this long after file descriptors ran low, each new connection evicts an existing one."""

TIGHT_SHARE = 10
TIGHT_LEAVING = 16
"""Connections evicted per new one under memory pressure, until only a tenth of the slots are in use."""

FEW = 6
"""Connections that a browser opens. An address with no more than this loses only idle ones to memory pressure."""


class AdmittedConnection:
    """An accepted HTTP connection that counts toward the server's limits. Cancelling `scope` evicts it."""

    __slots__ = ("address", "connection", "has_left", "scope")

    def __init__(self, address: str) -> None:
        self.address = address
        self.connection: HttpConnection | None = None  # None during the handshake
        self.has_left = False
        self.scope = trio.CancelScope()


class Admission:
    """Enforces one server's connection limits. Every successful `enter` must be followed by `leave`.

    Args:
        refused: Counts rejected and evicted connections by the limit's error code.
        is_tight: Returns whether the process is near its memory limit.
    """

    def __init__(self, limits: HttpLimits, refused: Counter[str], is_tight: Callable[[], bool] | None = None) -> None:
        self._is_tight = is_tight
        self._limits = limits
        self._refused = refused
        self._by_address: Counter[str] = Counter()
        self._staying_of: dict[
            str, dict[AdmittedConnection, None]
        ] = {}  # by address, oldest first; omits the address ""
        self._greediest = ""  # the busiest address among those admitted or examined; a full scan is too slow
        self._descriptors: _Descriptors | None = None
        self.staying: OrderedDict[AdmittedConnection, None] = OrderedDict()
        """The connections that have not been evicted, least recently examined first."""
        self.open = 0
        self.turned_away = 0

    @contextmanager
    def for_outsiders(self) -> Iterator[None]:
        """Treat this server as open to outside clients during the block.

        All such servers in the process share one budget of file descriptors.
        """
        shared = self._descriptors = _DESCRIPTORS.get(None) or _Descriptors()
        _DESCRIPTORS.set(shared)
        shared.doors.append(self)
        try:
            yield
        finally:
            shared.doors.remove(self)

    def enter(self, address: str, descriptor: int) -> AdmittedConnection | None:
        """Admit a connection, evicting another if needed, or return None. The address "" has no per-address limit."""
        limits, has = self._limits, self._by_address[address] if address else 0
        if has >= limits.connections_an_address_max:
            self.turn_away("limit.connections-an-address")
        elif self._descriptors is not None and not self._descriptors.allow(descriptor, limits.descriptors_kept, has):
            self.turn_away("limit.descriptors")
        elif len(self.staying) >= limits.connections_max and not self.make_room("limit.connections", has):
            self.turn_away("limit.connections")
        else:
            self._spare_memory()
            visitor = AdmittedConnection(address)
            self.staying[visitor] = None
            self._by_address[address] += 1
            if address:
                self._staying_of.setdefault(address, {})[visitor] = None
                self._weigh(address)
            self.open += 1
            return visitor
        return None

    def leave(self, visitor: AdmittedConnection) -> None:
        """Stop counting a closed or exempted connection toward the server's limits. A second call does nothing."""
        if visitor.has_left:
            return
        visitor.has_left = True
        self.open -= 1
        self._part_with(visitor)
        self._by_address[visitor.address] -= 1
        if not self._by_address[visitor.address]:
            del self._by_address[visitor.address]

    def turn_away(self, code: str) -> None:
        """Record in the server's statistics that a connection was closed unanswered because of the limit `code`."""
        self.turned_away += 1
        self._refused[code] += 1

    def _spare_memory(self) -> None:
        beyond = len(self.staying) - self._limits.connections_max // TIGHT_SHARE
        if beyond > 0 and self._is_tight is not None and self._is_tight():
            for _ in range(min(beyond, TIGHT_LEAVING)):
                self.make_room("limit.memory", 0, spared=FEW)

    def make_room(self, code: str, newcomer_has: int, *, spared: int = 0) -> bool:
        """Evict one connection because of the limit named by `code`. Return False if no candidate was found.

        Args:
            newcomer_has: The number of connections that the new client's address already has.
            spared: An address with at most this many connections loses only idle ones.
        """
        for _ in range(min(LOOKED_AT_MAX, len(self.staying))):
            visitor = next(iter(self.staying))
            connection = visitor.connection
            if connection is not None and connection.is_idle:
                self._part_with(visitor)
                connection.drain()  # no request is pending, so this does not count as a refusal
                return True
            is_spared = 0 < self._staying_count(visitor.address) <= spared
            if not is_spared and (connection is None or connection.keeps_waiting):
                self._cut(visitor, code)
                return True
            self.staying.move_to_end(visitor)
            self._weigh(visitor.address)
        if self._staying_count(self._greediest) <= max(newcomer_has + 1, spared):
            return False
        self._cut(next(iter(self._staying_of[self._greediest])), code)
        return True

    def _staying_count(self, address: str) -> int:
        return len(self._staying_of.get(address, ()))

    def _weigh(self, address: str) -> None:
        if self._staying_count(address) > self._staying_count(self._greediest):
            self._greediest = address

    def _cut(self, visitor: AdmittedConnection, code: str) -> None:
        self._part_with(visitor)
        self._refused[code] += 1
        visitor.scope.cancel()

    def _part_with(self, visitor: AdmittedConnection) -> None:
        self.staying.pop(visitor, None)
        if (same := self._staying_of.get(visitor.address)) is not None:
            same.pop(visitor, None)
            if not same:
                del self._staying_of[visitor.address]


class _Descriptors:
    """The file descriptor budget that all public HTTP servers of the process share.

    When descriptors run short, a new connection to one server may evict a connection to another. A shortage is detected
    when a new connection gets a descriptor number near the limit. It is assumed to last for a while, because a low
    number may just have been freed.
    """

    def __init__(self) -> None:
        self.doors: list[Admission] = []
        self._room = 0
        self._scarce_until = -inf

    def allow(self, descriptor: int, kept: int, newcomer_has: int) -> bool:
        """Return whether a new connection may keep its descriptor. In a shortage, evict others to make room."""
        now = trio.current_time()
        is_high = not is_unreserved(descriptor + SPARE, kept)
        if not is_high and now >= self._scarce_until:
            return True
        if is_high:
            self._room = max(SPARE, sum(door.open for door in self.doors) - SPARE)
            self._scarce_until = now + SCARCE_S
        fullest_first = sorted(self.doors, key=lambda door: -len(door.staying))
        for _ in range(sum(len(door.staying) for door in self.doors) + 1 - self._room):
            if not any(door.make_room("limit.descriptors", newcomer_has) for door in fullest_first):
                break
        return is_unreserved(descriptor, kept)


_DESCRIPTORS: trio.lowlevel.RunVar[_Descriptors | None] = trio.lowlevel.RunVar("descriptors")
