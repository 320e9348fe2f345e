"""Notices when a primary can no longer tell whether it was replaced, so that its node can stop it.

Such a primary gets no lease, so its answers wait. A node that is cut off, or whose disk is too full for the Raft log,
may not learn of a promotion for hours. Stopping the primary ends its sessions, and their clients can try another node.
"""

from __future__ import annotations

import trio

from daemon.postgres.context import PostgresContext
from daemon.postgres.lease_renewal import any_returns
from daemon.postgres.running_member import RunningMember
from scheduler.postgres.lease import can_be_replaced

CHECK_EVERY_S = 0.25
DOUBT_S, CONFIRM_S = 1.0, 1.5
"""The time without the leader before the primary asks, and the time for an answer. A promotion takes longer."""

ONE_REPLICA_FACTOR = 2.5
"""Lengthens both for a single replica, because the leader then waits longer, unless it is the main node of two."""

FULL_CONFIRM_S = 1.0


async def wait_for_isolation(context: PostgresContext, running: RunningMember) -> str:
    """Return the reason when this is a primary whose place neither the leader nor a replica confirms."""
    ledger = context.core.ledger
    while True:
        await trio.sleep(CHECK_EVERY_S)
        server = context.server
        if not (running.is_serving and server and can_be_replaced(server, ledger.configuration)):
            continue
        factor = context.patience * (1 if server.spare or ledger.pair else ONE_REPLICA_FACTOR)
        if ledger.is_full or running.probe.latest.has_failed:
            # A replica proves nothing here, because the leader replaces such a primary while both are connected.
            if not await any_returns(FULL_CONFIRM_S * context.patience, context.read_barrier):
                return f"this node's disk is too {'full' if ledger.is_full else 'slow'} to follow the cluster state"
        elif ledger.age() > DOUBT_S * factor and not await any_returns(
            CONFIRM_S * factor, context.read_barrier, running.barriers.wait
        ):
            return "this node reaches neither a quorum nor a replica"
