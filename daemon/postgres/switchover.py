"""Moves the primary of the managed server to another node at a user's request, without losing a commit."""

from __future__ import annotations

from consensus.ledger.features.postgres_records import ChangeChain
from consensus.ledger.features.replica_sets import Member, Step
from daemon.postgres.context import STATUS_HINT
from daemon.postgres.leader import take_step
from daemon.postgres.node import PostgresNode
from daemon.postgres.progress import Say, Work, until_confirmed, wait_for
from mesh.errors import FailedError, RefusedError
from mesh.names import NodeId
from scheduler.postgres.health import Health
from scheduler.replication.model import Standing

WHAT = "cannot switch over"
REASON = "a user asked for a switchover"


async def prepare_switchover(node: PostgresNode, to: NodeId | None) -> Work:
    """Check that the standby, or the member on this node, can become the primary."""
    context = node.context
    await context.read_barrier()
    before = await node.watch.read()
    server, target = before.server, _choose(before, to)
    name = before.name(target)

    def until_replaced(health: Health) -> str:
        if health.server.is_held:
            return f"stopping the primary on {before.name(server.primary)}, and sending its WAL to {name}"
        if health.server.primary.id == server.primary.id:
            raise FailedError(WHAT, why=f"the primary goes on, because {health.server.reason}", hint=STATUS_HINT)
        return until_confirmed(health)

    async def work(say: Say) -> list[str]:
        if target == server.primary:
            return [f"the primary is already on {name}"]
        await take_step(context, ChangeChain(server.id, server.revision, Step.HAND_OVER, target, REASON))
        after = await wait_for(node, say, until_replaced)
        return [f"the primary is now on {after.name(after.server.primary)}"]

    return work


def _choose(health: Health, to: NodeId | None) -> Member:
    server = health.server
    target = next(iter(health.acknowledging), server.standby) if to is None else server.member_on(to)
    if target == server.primary:
        return server.primary
    if target is not None and health.pair is not None and target.node == health.pair.second:
        why = "in a mesh of two, the primary stays on the main node"
        hint = f"move both with `freecloud nodes main {health.name(target)}`"
        raise RefusedError(WHAT, why=why, hint=hint, code="postgres.no-standby")
    if target is None and to is not None and server.standby is not None:
        choices = " or ".join(map(health.name, server.chain[1:]))
        raise RefusedError(WHAT, why="that node has no copy", hint=f"choose {choices}", code="postgres.no-standby")
    if target is None or server.standby is None:
        why = "the server has no standby"
    elif not health.is_serving:
        why = health.trouble(server.primary)
    elif target == server.joiner:
        why = f"the copy to {health.name(target)} is not complete"
    elif not health.streams(target):
        why = health.trouble(target)
    elif not server.in_sync:
        why = "the primary has not confirmed its standby yet"
    elif health.hosts[target.node].standing is not Standing.STAYING:
        why = f"{health.name(target)} is {'part-time' if health.hosts[target.node].is_part_time else 'draining'}"
    elif health.report(target).is_disk_full:
        why = f"the disk of {health.name(target)} is full"
    else:
        return target
    raise RefusedError(WHAT, why=why, hint=STATUS_HINT, code="postgres.no-standby")
