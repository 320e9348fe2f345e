"""The leader's watch over database moves, which starts the apps of a move again if its node has failed."""

from __future__ import annotations

from math import inf

import trio

from consensus.ledger.features.moves import FailMove, MoveChange, for_moves
from consensus.ledger.leadership import Term, while_leading
from daemon.base.clock import deadline_in
from daemon.cluster.core import NodeCore
from daemon.postgres.context import LEDGER_S, PostgresContext
from mesh.errors import FreecloudError

RENEW_EVERY_S, LEASE_S = 2.0, 12.0


async def propose(core: NodeCore, change: MoveChange) -> None:
    deadline = deadline_in(LEDGER_S)
    committed = await core.ledger.propose(for_moves(change), deadline=deadline)
    await core.ledger.wait_index(committed.index, deadline=deadline)


async def fail_orphans(context: PostgresContext) -> None:
    """While this node leads, fail each move that its node has not renewed for `LEASE_S`. Runs until cancelled."""
    core = context.core
    wait, lease_s = core.change_signal.reader(), LEASE_S * context.patience

    async def lead(term: Term) -> None:
        seen: dict[int, float] = {}  # when this node first saw each renewal
        while term.is_current():
            moves, now = core.ledger.state.moves.active(), trio.current_time()
            seen = {move.renewed: seen.get(move.renewed, now) for move in moves}
            for move in (move for move in moves if now - seen[move.renewed] >= lease_s):
                reason = f"{context.name_of(move.node)} stopped working on it"
                try:
                    await propose(core, FailMove(move.id, move.app, reason))
                except FreecloudError as error:
                    core.events.add("postgres.failed", f"cannot end the move of {move.app}: {error}")
                    seen[move.renewed] = now
            await wait(min(seen.values(), default=inf) + lease_s)

    await while_leading(core.ledger, wait, lead)
