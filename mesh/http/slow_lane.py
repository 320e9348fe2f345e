"""Whose turn it is, among those who were refused last, or ask on and on without waiting for answers.

An honest request needs a few turns of the loop. If each of two hundred attackers is served between any two of these, it
takes two hundred times as long. So whoever cost others their time waits in one queue for all, which moves slowly enough
to leave them most of it. Nobody is shut out, and a few requests that are welcome lead out of it: behind an attacker's
address there may stand a household, or a proxy with half the world behind it.
"""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import dataclass, field
from math import inf

import trio

TURN_EVERY_S = 0.004
"""Refusing a request takes the API up to a millisecond, the rest of its body included."""

TURN_BYTES, TURNS_OWED_MAX = 256 * 1024, 4
"""To read so much of a body that is refused in the end takes as long as to refuse a request."""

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
    turn: trio.Lock = field(default_factory=trio.Lock)  # one of its connections waits among the others


class SlowLane:
    """One server's queue; an address that is held has one place in it, however many connections."""

    def __init__(self) -> None:
        self.held: dict[str, _Held] = {}
        """By address, the oldest first. It is nearly always empty, which is cheap to see."""
        self._next = trio.Lock()
        self._next_at = -inf
        self._turns_owed = 0
        self.turns = 0
        self.is_open = False
        """Nobody waits any more: the server ends."""

    def send(self, address: str, wasted_bytes: int = 0) -> None:
        """For ten seconds, or until it is out of debt, this address takes its turns here. "" is nobody's."""
        if address:
            self._turns_owed = min(self._turns_owed + wasted_bytes // TURN_BYTES, TURNS_OWED_MAX)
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

    async def take_turn(self, address: str) -> float:
        """Wait until it is this one's, or until the address is held no longer; returns how many seconds that took."""
        began = trio.current_time()
        held = self.held.get(address)
        async with nullcontext() if held is None else held.turn:
            if held is None or self.holds(address):
                async with self._next:
                    if not self.is_open and (held is None or self.holds(address)):
                        await trio.sleep_until(self._next_at)
                        self._next_at = trio.current_time() + (1 + self._turns_owed) * TURN_EVERY_S
                        self._turns_owed = 0
                        self.turns += 1
        return trio.current_time() - began
