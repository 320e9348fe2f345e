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

TURN_EVERY_S = 0.004

REFUSED_TURNS = 2
"""Penalty-queue time slots charged for a rejected request. With the reconnect, it costs over a millisecond."""

COSTLY_TURNS = 10
"""Penalty-queue time slots charged for a wasted body, which costs up to a megabyte of reads or an app connection."""

PAUSE_S = 0.002
PAUSE_EVERY_BYTES = 48 * 1024
"""A penalised client is paused between messages, and each time it has sent this many body bytes.

Reading a megabyte at once takes as long as three requests. Pausing on every read would hide a trickling sender, which
would have data ready after each pause and never count as slow.
"""

REMEMBERED_S = 10.0
ADDRESSES_MAX = 10_000

DEBT, DEBT_MAX = 4, 64
"""Successful requests needed to cancel one rejected request, and the cap on that total. A busy proxy recovers fast."""

UNWELCOME = frozenset((400, 401, 403, 408, 411, 413, 414, 429, 431))
"""Statuses that penalise a client if the server itself sends them. Well-behaved clients rarely repeat them."""


@dataclass(slots=True)
class _Penalty:
    """The throttling of one client address: when it expires, and how many successful requests would end it."""

    until: float = 0.0
    debt: int = 0


class PenaltyQueue:
    """A queue that rate-limits an HTTP server's misbehaving clients, such as those with recently rejected requests.

    A client address has one place in the queue, however many connections it has.
    """

    def __init__(self) -> None:
        self.held: dict[str, _Penalty] = {}
        """Penalties by client address, oldest first. Almost always empty, so callers test it as a cheap first check."""
        self._places: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()  # one lock per waiting address
        self._next = trio.Lock()
        self._next_at = -inf
        self._next_counts = 1  # time slots that the next waiter uses up
        self.turns = 0
        self.is_open = False
        """Whether throttling is disabled, because the server is shutting down."""

    def send(self, address: str, turns: int = REFUSED_TURNS) -> None:
        """Throttle a client address for ten seconds, or until it makes enough successful requests. "" is ignored."""
        if address:
            self._next_counts = max(self._next_counts, turns)
            held = self.held.pop(address, None) or _Penalty()
            held.until = trio.current_time() + REMEMBERED_S
            held.debt = min(held.debt + DEBT, DEBT_MAX)
            self.held[address] = held
            if len(self.held) > ADDRESSES_MAX:
                del self.held[next(iter(self.held))]

    def redeem(self, address: str) -> None:
        """Credit a throttled client address with a successful request. Enough of them end the throttling."""
        held = self.held.get(address)
        if held is not None:
            held.debt -= 1
            if held.debt <= 0:
                del self.held[address]

    def holds(self, address: str) -> bool:
        """Return whether requests from this client address are currently throttled."""
        held = self.held.get(address)
        if held is None:
            return False
        if held.until > trio.current_time():
            return True
        del self.held[address]
        return False

    async def pause(self, address: str) -> bool:
        """Sleep briefly if the client address is throttled, and return whether it was."""
        if self.is_open or not self.holds(address):
            return False
        await trio.sleep(PAUSE_S)
        return True

    async def take_turn(self, address: str) -> float:
        """Wait until the rate limit lets this client proceed, or its throttling ends. Return the seconds waited."""
        began = trio.current_time()
        held = self.held.get(address)
        async with self._places.setdefault(address, trio.Lock()):
            if held is None or self.holds(address):
                async with self._next:
                    if not self.is_open and (held is None or self.holds(address)):
                        await trio.sleep_until(self._next_at)
                        self._next_at = trio.current_time() + self._next_counts * TURN_EVERY_S
                        self._next_counts = 1
                        self.turns += 1
        return trio.current_time() - began
