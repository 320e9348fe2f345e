"""Proposes SQL entries to the cluster's Raft log."""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import ForPart
from consensus.proposals.outcomes import Committed, committed
from consensus.proposals.proposer import Outcome
from mesh.errors import FreecloudError
from query.store.entries import PART


def propose_soon(
    ledger: Ledger, entry: bytes, *, deadline: float, tell: Callable[[Committed | FreecloudError], None]
) -> None:
    """Propose a SQL entry without waiting. `tell` receives the result or error, possibly before this returns."""

    def give(outcome: Outcome) -> None:
        told: Committed | FreecloudError
        try:
            told = committed(outcome, lambda: ledger.quorum().text(ledger.state.members))
        except FreecloudError as error:
            told = error
        tell(told)

    try:
        ledger.proposals.propose_soon(ForPart(PART, entry), deadline=deadline, on_done=give)
    except FreecloudError as error:
        tell(error)


async def propose(ledger: Ledger, entry: bytes, *, deadline: float) -> Committed:
    """Commit a SQL entry through Raft, exactly once. The result's `detail` is the output of applying it.

    Raises:
        FreecloudError: As `Ledger.propose`. Sessions convert a refusal with `query.store.refusals.sql_error`.
    """
    return await ledger.propose(ForPart(PART, entry), deadline=deadline)
