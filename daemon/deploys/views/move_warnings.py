"""The warnings about an app's database move, for `status` and `apps show`."""

from __future__ import annotations

from consensus.ledger.features.moves import Phase
from consensus.ledger.ledger_state import LedgerState
from daemon.base.clock import wall_ms

FAILURE_SHOWN_MS = 24 * 3600 * 1000


def move_warnings(state: LedgerState, app: str) -> list[str]:
    if (move := state.moves.holding(app)) is not None:
        node = state.members[move.node].name
        if move.phase is Phase.PREPARING:
            return [f"{node} is preparing to move its database to PostgreSQL"]
        return [f"stopped while {node} copies its database to PostgreSQL"]
    move = state.moves.by_app.get(app)
    if move is None or state.postgres.database_of(app) or wall_ms() - move.changed_ms > FAILURE_SHOWN_MS:
        return []
    return [
        f"the move to PostgreSQL failed ({move.reason}), so it keeps its old data; run "
        f"`freecloud db move {app} --to postgres` again, or dismiss this with --cancel instead of --to"
    ]
