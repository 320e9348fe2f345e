"""Runs a task once for each Raft term in which this node is the leader."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf

import trio

from consensus.ledger.ledger import Ledger


class Term:
    """One period of this node's leadership."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.number = ledger.term

    def is_current(self) -> bool:
        """Return whether this node still leads, and no other node can have led in between."""
        return self._ledger.is_leader and self._ledger.term == self.number


async def while_leading(
    ledger: Ledger, wait: Callable[[float], Awaitable[None]], lead: Callable[[Term], Awaitable[None]]
) -> None:
    """Call `lead` whenever this node is the leader, until cancelled.

    Args:
        wait: Returns when the leadership may have changed, or at the given time.
        lead: Creates its state, and works while its term is current. It is not cancelled when the term ends, so that
            it learns the outcome of a proposal in flight.
    """
    while True:
        if ledger.is_leader:
            await lead(Term(ledger))
            await trio.lowlevel.checkpoint()
        else:
            await wait(inf)
