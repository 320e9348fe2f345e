"""Whose turn it is, among those who were refused last, ask on and on without waiting, send crumbs, or never speak.

An honest request needs a few turns of the loop. If each of two hundred attackers is served between any two of these, it
takes two hundred times as long. So whoever cost others their time waits in one queue for all, which moves slowly enough
to leave them most of it. Nobody is shut out, and a few requests that are welcome lead out of it: behind an attacker's
address there may stand a household, or a proxy with half the world behind it.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from weakref import WeakValueDictionary

import trio

TURN_EVERY_S = 0.004

REFUSED_TURNS = 2
"""What a refusal counts for: with the connection that ends and the next one it takes more than a millisecond."""

COSTLY_TURNS = 10
"""What it counts for when a body was begun in vain: up to a megabyte was read, or an app was connected to."""

PAUSE_S = 0.002
PAUSE_EVERY_BYTES = 48 * 1024
"""Between the messages of one who is held, and within its bodies: a megabyte in one go takes as long as three requests.
Not for each read of a body, for a sender that drips would have something ready after every pause, and never lag."""

REMEMBERED_S = 10.0
ADDRESSES_MAX = 10_000

DEBT, DEBT_MAX = 4, 64
"""So many requests have to be welcome after one that was not. Among all that come through a proxy that is a moment."""

UNWELCOME = frozenset((400, 401, 403, 408, 411, 413, 414, 429, 431))
"""A server's own answers to what no client of good will asks again and again."""


@dataclass(slots=True)
class _Held:
    """An address that was sent here."""

    until: float = 0.0
    debt: int = 0


class SlowLane:
    """One server's queue; an address has one place in it, however many connections."""

    def __init__(self) -> None:
        self.held: dict[str, _Held] = {}
        """By address, the oldest first. It is nearly always empty, which is cheap to see."""
        self._places: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()  # of addresses that wait
        self._next = trio.Lock()
        self._next_at = -inf
        self._next_counts = 1  # for so many turns
        self.turns = 0
        self.is_open = False
        """Nobody waits any more: the server ends."""

    def send(self, address: str, turns: int = REFUSED_TURNS) -> None:
        """For ten seconds, or until it is out of debt, this address takes its turns here. "" is nobody's."""
        if address:
            self._next_counts = max(self._next_counts, turns)
            held = self.held.pop(address, None) or _Held()
            held.until = trio.current_time() + REMEMBERED_S
            held.debt = min(held.debt + DEBT, DEBT_MAX)
            self.held[address] = held
            if len(self.held) > ADDRESSES_MAX:
                del self.held[next(iter(self.held))]

    def redeem(self, address: str) -> None:
        """A request from there was welcome."""
        held = self.held.get(address)
        if held is not None:
            held.debt -= 1
            if held.debt <= 0:
                del self.held[address]

    def holds(self, address: str) -> bool:
        """Whether it was sent here, and its time is not over."""
        held = self.held.get(address)
        if held is None:
            return False
        if held.until > trio.current_time():
            return True
        del self.held[address]
        return False

    async def pause(self, address: str) -> bool:
        """Leave a moment to others, if this address is held; returns whether it is."""
        if self.is_open or not self.holds(address):
            return False
        await trio.sleep(PAUSE_S)
        return True

    async def take_turn(self, address: str) -> float:
        """Wait until it is this one's, or until the address is held no longer; returns how many seconds that took."""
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
