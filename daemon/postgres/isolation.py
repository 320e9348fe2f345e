"""Notices when a primary can no longer tell whether it was replaced, so that its node can stop it.

Such a primary gets no lease, so its answers wait. Stopping it ends its sessions, and their clients can try another
node.
"""

from __future__ import annotations

import trio

from daemon.postgres.context import PostgresContext
from daemon.postgres.running_member import RunningMember
from daemon.replication.isolation import CHECK_EVERY_S, why_isolated
from scheduler.replication.model import can_be_replaced

ONE_REPLICA_FACTOR = 2.5
"""Lengthens the timeouts for a single replica, because the leader then waits longer, except in a mesh of two."""


async def wait_for_isolation(context: PostgresContext, running: RunningMember) -> str:
    """Return the reason when this is a primary whose place neither the leader nor a replica confirms."""
    ledger = context.core.ledger
    while True:
        await trio.sleep(CHECK_EVERY_S)
        server = context.server
        if not (running.is_serving and server and can_be_replaced(server, ledger.configuration)):
            continue
        slack = 1 if server.spare or ledger.pair else ONE_REPLICA_FACTOR
        checks, hangs = (context.read_barrier, running.barriers.wait), running.probe.latest.has_failed
        if why := await why_isolated(ledger, *checks, patience=context.patience, slack=slack, hangs=hangs):
            return why
