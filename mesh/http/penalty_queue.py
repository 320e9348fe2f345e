"""A penalty queue for clients that were recently rejected, pipeline heavily, send tiny chunks or send nothing.

A normal request needs a few event-loop iterations. If two hundred attackers were served in each, it would take two
hundred times as long. Expensive clients therefore share one rate-limited queue, which leaves most of the time to the
others. No address is blocked, and a few successful requests lift the penalty, because an attacker may share an address
with a household or a large proxy.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from weakref import WeakValueDictionary

import trio

SLOT_S = 0.004

REFUSED_SLOTS = 2
"""Penalty-queue time slots charged for a rejected request. With the reconnect, it costs over a millisecond."""

COSTLY_SLOTS = 10
"""Penalty-queue time slots charged for a wasted body, which costs up to a megabyte of reads or an app connection."""

PAUSE_S = 0.002
PAUSE_EVERY_BYTES = 48 * 1024
"""A penalised client is paused between messages, and each time it has sent this many body bytes.

Reading a megabyte at once takes as long as three requests. Pausing on every read would hide a trickling sender, which
would have data ready after each pause and never count as slow.
"""

PENALTY_S = 10.0
ADDRESSES_MAX = 10_000

PENALTY_POINTS, PENALTY_POINTS_MAX = 4, 64
"""Successful requests needed to cancel one rejected request, and the cap on that total. A busy proxy recovers fast."""

PENALIZED_STATUSES = frozenset((400, 401, 403, 408, 411, 413, 414, 429, 431))
"""Statuses that penalise a client if the server itself sends them. Well-behaved clients rarely repeat them."""


@dataclass(slots=True)
class _Penalty:
    """The throttling of one client address: when it expires, and how many successful requests would end it."""

    until: float = 0.0
    points: int = 0


class PenaltyQueue:
    """A queue that rate-limits an HTTP server's misbehaving clients, such as those with recently rejected requests.

    A client address has one place in the queue, however many connections it has.
    """

    def __init__(self) -> None:
        self.penalties: dict[str, _Penalty] = {}
        """Penalties by client address, oldest first. Almost always empty, so callers test it as a cheap first check."""
        self._address_locks: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()  # one lock per waiting address
        self._lock = trio.Lock()
        self._next_at = -inf
        self._next_slots = 1  # time slots that the next waiter uses up
        self.waits = 0
        self.is_disabled = False
        """Whether throttling is disabled, because the server is shutting down."""

    def penalize(self, address: str, slots: int = REFUSED_SLOTS) -> None:
        """Throttle a client address for ten seconds, or until it makes enough successful requests. "" is ignored."""
        if address:
            self._next_slots = max(self._next_slots, slots)
            penalty = self.penalties.pop(address, None) or _Penalty()
            penalty.until = trio.current_time() + PENALTY_S
            penalty.points = min(penalty.points + PENALTY_POINTS, PENALTY_POINTS_MAX)
            self.penalties[address] = penalty
            if len(self.penalties) > ADDRESSES_MAX:
                del self.penalties[next(iter(self.penalties))]

    def credit(self, address: str) -> None:
        """Credit a throttled client address with a successful request. Enough of them end the throttling."""
        penalty = self.penalties.get(address)
        if penalty is not None:
            penalty.points -= 1
            if penalty.points <= 0:
                del self.penalties[address]

    def is_penalized(self, address: str) -> bool:
        """Return whether requests from this client address are currently throttled."""
        penalty = self.penalties.get(address)
        if penalty is None:
            return False
        if penalty.until > trio.current_time():
            return True
        del self.penalties[address]
        return False

    async def pause(self, address: str) -> bool:
        """Sleep briefly if the client address is throttled, and return whether it was."""
        if self.is_disabled or not self.is_penalized(address):
            return False
        await trio.sleep(PAUSE_S)
        return True

    async def throttle(self, address: str) -> float:
        """Wait until the rate limit lets this client proceed, or its throttling ends. Return the seconds waited."""
        began = trio.current_time()
        penalty = self.penalties.get(address)
        async with self._address_locks.setdefault(address, trio.Lock()):
            if penalty is None or self.is_penalized(address):
                async with self._lock:
                    if not self.is_disabled and (penalty is None or self.is_penalized(address)):
                        await trio.sleep_until(self._next_at)
                        self._next_at = trio.current_time() + self._next_slots * SLOT_S
                        self._next_slots = 1
                        self.waits += 1
        return trio.current_time() - began
