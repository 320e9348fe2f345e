"""The managed PostgreSQL server's part in `down`, `recover` and changes of a node. It is loaded only with a server."""

from __future__ import annotations

from collections.abc import Collection

from consensus.ledger.postgres_records import Keep
from consensus.ledger.records import Member
from daemon.api.services import Services
from daemon.postgres.progress import Say, wait_for
from mesh.errors import DeadlineError, FreecloudError, RefusedError
from mesh.names import NodeId
from scheduler.postgres import departures
from scheduler.postgres.health import RECOVER, SEE_STATUS

HAND_OVER_S = 90.0


async def hand_over(services: Services, say: Say) -> None:
    """Wait until the leader has moved the primary or the standby off this node, if it can."""
    me = services.identity.node_id
    try:
        await wait_for(services.postgres.node, say, lambda health: departures.stop_pending(health, me), HAND_OVER_S)
    except DeadlineError as error:
        await say(f"stopped {error.why} after {HAND_OVER_S:g} s")


def stop_warnings(services: Services) -> list[str]:
    health = services.postgres.health()
    warning = "" if health is None else departures.stop_warning(health, services.identity.node_id)
    return [warning] if warning else []


async def drain_progress(services: Services, member: Member) -> tuple[str, list[str]]:
    """Return what the server still has to do before it can do without a member, and warnings."""
    health, retired = await services.postgres.node.watch.read(), services.ledger.state.postgres.retired
    node = member.node_id
    return departures.drain_pending(health, node, retired), departures.drain_warnings(health, node, retired)


async def check_node_removal(services: Services, member: Member) -> None:
    """Raise RefusedError if the server needs a member."""
    health = await services.postgres.node.watch.read()
    if obstacle := departures.removal_obstacle(health, member.node_id, services.ledger.state.postgres.retired):
        hint = f"{obstacle[1]}; to remove it anyway, add --force {member.node_id}"
        raise RefusedError(f"PostgreSQL needs {member.name}", why=obstacle[0], hint=hint, code="member.postgres")


def needs_archive(services: Services, survivors: Collection[NodeId]) -> bool:
    """Check whether a recovery by these nodes leaves only the archive: all are part-time, and none has a copy."""
    state = services.ledger.state
    if (server := state.postgres.server) is None:
        return False
    copies = {each.node for each in server.chain}
    copies |= {each.node for each in state.postgres.retired if each.keep is Keep.UNTIL_IN_SYNC}
    are_part_time = all(node in state.members and state.members[node].is_part_time for node in survivors)
    return are_part_time and copies.isdisjoint(survivors)


def recovery_preview(services: Services, survivors: Collection[NodeId]) -> str:
    """Return the sentence about the server in the preview of a recovery, or "" if no copy in use is missing."""
    server = services.ledger.state.postgres.server
    if needs_archive(services, survivors):
        return (
            "PostgreSQL would continue from the part of its archive that has reached this node, without later commits; "
            "its present copies would be kept, but take no more writes once their nodes are back in contact"
        )
    if server is None or all(each.node in survivors for each in server.chain[:2]):
        return ""
    return f"PostgreSQL has a member on a missing node, and may then need {RECOVER}; {SEE_STATUS}"


async def continue_after_recovery(services: Services, target: NodeId) -> str:
    """Rebuild the server from its archive on the node that the mesh was recovered from. Return a sentence about it."""
    from daemon.postgres.archive_rescue import continue_from_archive

    context = services.postgres.node.context
    try:
        until = await continue_from_archive(context, target)
    except FreecloudError as error:  # the mesh has been recovered all the same
        cause = error.what + f": {error.why}" * bool(error.why)
        return f"PostgreSQL is still unavailable ({cause}); when that is solved, run {RECOVER}"
    return (
        f"PostgreSQL is being rebuilt on {context.name_of(target)} from its archive, with the commits up to about "
        f"{until}; {SEE_STATUS}"
    )
