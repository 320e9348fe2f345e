"""Limits on unauthenticated connections, which protect the mesh port from connection floods.

When all slots are taken, a new connection evicts the one least likely to be legitimate, so idle sockets cannot lock
members out (docs/design/mesh.md).
"""

from __future__ import annotations

import ipaddress
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable
from contextlib import suppress
from enum import IntEnum
from math import inf

import trio

from mesh.dataclass import dataclass
from mesh.errors import UsageError
from mesh.names import NodeId
from mesh.transports.address import parse_address

HANDSHAKE_S = 5.0
"""The time that an accepted connection has to authenticate. Nomad allows 5 s, NATS 2 s and PostgreSQL 60 s."""

FAILED_S, FAILED_MAX = 30.0, 4096
"""How long, and for how many source addresses, a failed handshake is remembered."""

LOOPBACK = frozenset(("127.0.0.1", "::1"))


class Reputation(IntEnum):
    """The reputation of a source address. Unauthenticated connections with a lower value are evicted first."""

    FAILED = 0
    UNKNOWN = 1
    MEMBER = 2


SLOTS_PER_SECOND = {Reputation.FAILED: 50, Reputation.UNKNOWN: 250}
"""The handshakes per second that all addresses of a reputation share. One may cost 1 ms of TLS; refusing is cheap."""


class Progress(IntEnum):
    """The stage that an unauthenticated connection has reached: no data yet, data received, or TLS established."""

    SILENT = 0
    DATA_RECEIVED = 1
    SECURED = 2


@dataclass(frozen=True, slots=True)
class HandshakeLimits:
    total_max: int = 64
    address_max: int = 8
    time_s: float = HANDSHAKE_S


@dataclass(frozen=True, slots=True)
class BudgetStatistics:
    now: int
    by_limit: tuple[tuple[str, int], ...]  # refused or evicted connections, by the limit's code

    @property
    def refused(self) -> int:
        return sum(count for _, count in self.by_limit)


class HandshakeSlot:
    """One of the limited slots for inbound connections that have not authenticated yet.

    The connection's handshake runs in `scope`, which a timeout or eviction cancels.
    """

    def __init__(self, source: str, deadline: float) -> None:
        self.source = source
        self.progress = Progress.SILENT
        self.scope = trio.CancelScope(deadline=deadline)


class UnauthenticatedBudget:
    """Allocates slots to unauthenticated connections. A connection that gets none is closed without a reply.

    A per-address limit keeps one client from taking every slot. Loopback is exempt, because all nodes on one machine
    share it, and a local attacker could do worse anyway.
    """

    def __init__(self, limits: HandshakeLimits) -> None:
        self.limits = limits
        self._slots: dict[HandshakeSlot, None] = {}  # the oldest first
        self._slots_per_source: Counter[str] = Counter()
        self._failed_until: OrderedDict[str, float] = OrderedDict()
        self._spent_until = dict.fromkeys(SLOTS_PER_SECOND, -inf)
        self._listens_at: dict[NodeId, tuple[str, ...]] = {}
        self._last_source: dict[NodeId, str] = {}
        self._member_sources: set[str] | None = None  # the cached union of the two above and loopback
        self._refused: Counter[str] = Counter()

    def expect(self, member: NodeId, addresses: Iterable[str]) -> None:
        """Record a member's TCP addresses, so that connections from those hosts get priority for handshake slots."""
        sources = []
        for address in addresses:
            with suppress(UsageError):  # the dialer reports an invalid address
                if (parsed := parse_address(address)).scheme == "tcp":
                    sources.append(source_of(parsed.host))
        self._listens_at[member] = tuple(sources)
        self._member_sources = None

    def keep_only(self, is_member: Callable[[NodeId], bool]) -> None:
        """Forget the addresses of removed members, so that their connections lose priority for handshake slots."""
        self._listens_at = {member: sources for member, sources in self._listens_at.items() if is_member(member)}
        self._last_source = {member: source for member, source in self._last_source.items() if is_member(member)}
        self._member_sources = None

    def acquire(self, address: str) -> HandshakeSlot | None:
        """Allocate a slot for a connection from an IP address or a relaying member's id. Return None to refuse it."""
        source, now = source_of(address), trio.current_time()
        # All nodes behind a relay may connect at once. Those beyond `address_max` are the first to be evicted.
        share = self.limits.total_max // 2 if source in self._listens_at else 0
        if self._slots_per_source[source] >= max(self.limits.address_max, share) and source not in LOOPBACK:
            self._refused["limit.handshakes-an-address"] += 1
            return None
        reputation = self._reputation(source, now)
        if not self._take_token(reputation, now):
            self._refused["limit.handshakes"] += 1
            return None
        if len(self._slots) >= self.limits.total_max:
            victim = min(self._slots, key=lambda slot: self._eviction_rank(slot, now))
            self._refused["limit.handshakes"] += 1
            if reputation is not Reputation.MEMBER and self._eviction_rank(victim, now)[0] is Reputation.MEMBER:
                return None
            self.release(victim)
            victim.scope.cancel()
        slot = HandshakeSlot(source, now + self.limits.time_s)
        self._slots[slot] = None
        self._slots_per_source[source] += 1
        return slot

    def authenticated(self, slot: HandshakeSlot, member: NodeId | None = None) -> None:
        """Free the slot of a connection that has authenticated, and clear any failure recorded for its address."""
        self._free(slot)
        self._failed_until.pop(slot.source, None)
        if member is not None and self._last_source.get(member) != slot.source:
            self._last_source[member] = slot.source
            self._member_sources = None

    def release(self, slot: HandshakeSlot) -> None:
        """Free an unauthenticated connection's slot, and penalize its address. A no-op after `authenticated`."""
        if not self._free(slot):
            return
        if slot.scope.cancelled_caught:
            self._refused["limit.handshake-time"] += 1
        self._failed_until[slot.source] = trio.current_time() + FAILED_S
        self._failed_until.move_to_end(slot.source)
        if len(self._failed_until) > FAILED_MAX:
            self._failed_until.popitem(last=False)

    def statistics(self) -> BudgetStatistics:
        return BudgetStatistics(len(self._slots), tuple(sorted(self._refused.items())))

    def _free(self, slot: HandshakeSlot) -> bool:
        if slot not in self._slots:
            return False
        del self._slots[slot]
        self._slots_per_source[slot.source] -= 1
        if not self._slots_per_source[slot.source]:
            del self._slots_per_source[slot.source]
        return True

    def _reputation(self, source: str, now: float) -> Reputation:
        if self._member_sources is None:
            self._member_sources = set(LOOPBACK).union(self._last_source.values(), *self._listens_at.values())
        if source in self._member_sources or source in self._listens_at:
            return Reputation.MEMBER
        return Reputation.FAILED if now < self._failed_until.get(source, -inf) else Reputation.UNKNOWN

    def _take_token(self, reputation: Reputation, now: float) -> bool:
        """Count a new inbound handshake against the rate limit, and return whether it is allowed.

        Unknown addresses share one limit, and addresses that recently failed to authenticate share another. Members'
        addresses are exempt. Each limit allows a burst as large as the maximum number of concurrent handshakes.
        """
        if reputation is Reputation.MEMBER:
            return True
        rate = SLOTS_PER_SECOND[reputation]
        spent_until = max(self._spent_until[reputation], now - self.limits.total_max / rate)
        if spent_until > now:
            return False
        self._spent_until[reputation] = spent_until + 1 / rate
        return True

    def _eviction_rank(self, slot: HandshakeSlot, now: float) -> tuple[Reputation, bool, int, Progress]:
        """Rank an unauthenticated connection by how likely it is to be legitimate, to choose which one to evict.

        The lowest rank is evicted first, and the oldest among equals. An address with more connections than the
        per-address limit (loopback may have that many) ranks like one that failed to authenticate.
        """
        count = self._slots_per_source[slot.source]
        reputation = Reputation.FAILED if count > self.limits.address_max else self._reputation(slot.source, now)
        return reputation, slot.progress > Progress.SILENT, -count, slot.progress


def source_of(address: str) -> str:
    """Return the key for per-address limits: an IPv4 address, or the /64 prefix of an IPv6 address.

    One host can use a whole /64 (RFC 4291 §2.5.4). Like one IPv4 address, the prefix may also serve a household.
    """
    if ":" not in address:
        return address
    try:
        parsed = ipaddress.IPv6Address(address)
    except ValueError:
        return address
    if parsed.ipv4_mapped is not None:
        return str(parsed.ipv4_mapped)
    if parsed.is_loopback or parsed.is_link_local:
        return address
    return str(ipaddress.IPv6Address(int(parsed) >> 64 << 64))
