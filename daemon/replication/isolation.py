"""Finds out whether a primary can still tell that it has not been replaced.

A node that is cut off, or whose disk is too full for the Raft log, may not learn of a promotion for hours.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from consensus.ledger.ledger import Ledger
from mesh.errors import FreecloudError

CHECK_EVERY_S = 0.25
DOUBT_S, CONFIRM_S = 1.0, 1.5
"""The time without the leader before the primary asks, and the time for an answer. A promotion takes longer."""

FULL_CONFIRM_S = 1.0

Check = Callable[[], Awaitable[None]]


async def why_isolated(
    ledger: Ledger, ask_quorum: Check, ask_replica: Check, *, patience: float, slack: float = 1.0, hangs: bool = False
) -> str:
    """Return the reason if neither the leader nor a replica confirms the primary's place, or else "".

    Args:
        ask_quorum: Reads the cluster state linearizably.
        ask_replica: Passes a barrier.
        patience: Multiplies the timeouts.
        slack: Lengthens them further for a node without contact, if the leader waits longer before a promotion.
        hangs: The primary's disk does not answer.
    """
    if ledger.is_full or hangs:
        # A replica proves nothing here, because the leader replaces such a primary while both are connected.
        if await any_returns(FULL_CONFIRM_S * patience, ask_quorum):
            return ""
        return f"this node's disk is too {'full' if ledger.is_full else 'slow'} to follow the cluster state"
    factor = patience * slack
    if ledger.age() <= DOUBT_S * factor or await any_returns(CONFIRM_S * factor, ask_quorum, ask_replica):
        return ""
    return "this node reaches neither a quorum nor a replica"


async def any_returns(seconds: float, *checks: Check) -> bool:
    """Run the checks at the same time, and return whether one of them has passed in time."""

    async def run(check: Check) -> None:
        with suppress(FreecloudError):  # a failed check counts like one that timed out
            await check()
            passed.set()
            nursery.cancel_scope.cancel()

    passed = trio.Event()
    with trio.move_on_after(seconds):
        async with trio.open_nursery() as nursery:
            for check in checks:
                nursery.start_soon(run, check)
    return passed.is_set()
