"""The managed PostgreSQL server's part in `down`, `recover` and changes of a node. It is loaded only with a server."""

from __future__ import annotations

from collections.abc import Collection

from consensus.ledger.features.moves import Phase
from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.records import Member
from daemon.api.services import NodeHooks, Progress, Recovery, Services
from daemon.cluster.stop_report import StopReport
from daemon.documents.nodes import NodeLeaving
from daemon.postgres.archive_rescue import continue_from_archive
from daemon.postgres.progress import wait_for
from mesh.errors import DeadlineError, FreecloudError, RefusedError
from mesh.names import NodeId
from scheduler.postgres import departures
from scheduler.postgres.health import RECOVER, SEE_STATUS

HAND_OVER_S = 90.0


async def hand_over(services: Services, progress: Progress) -> None:
    """Wait until the leader has moved the primary off this node and has a replica elsewhere, if it can."""
    me = services.identity.node_id
    try:
        await wait_for(
            services.postgres.node, progress, lambda health: departures.stop_pending(health, me), HAND_OVER_S
        )
    except DeadlineError as error:
        await progress(f"stopped {error.why} after {HAND_OVER_S:g} s")


def stop_warnings(services: Services) -> list[str]:
    health = services.postgres.health()
    warning = "" if health is None else departures.stop_warning(health, services.identity.node_id)
    return [warning] if warning else []


async def probe_stop(services: Services, report: StopReport) -> None:
    await services.postgres.node.watch.read()


def check_stop(services: Services, report: StopReport) -> None:
    state, me = services.ledger.state, report.me
    holds_copy = state.postgres.server is not None and state.postgres.server.member_on(me) is not None
    for move in state.moves.by_app.values():
        if move.phase is not Phase.FAILED and (holds_copy or move.node == me):
            report.wait("job", f"the database of {move.app} is moving to PostgreSQL")
    if not holds_copy:
        return
    if (health := services.postgres.health()) is None:
        report.wait("postgres", "the state of PostgreSQL is not known yet")
    elif (obstacle := departures.stop_obstacle(health, me)) is None:
        if cost := departures.stop_cost(health, me):
            report.cost("postgres", cost)
    elif obstacle.absent:
        report.needs("postgres", "without this node PostgreSQL would take no writes", obstacle.absent)
    elif obstacle.is_lasting:
        report.danger("postgres", f"{obstacle.why}; {SEE_STATUS}")
    else:
        report.wait("postgres", obstacle.why)


async def _pending_step(services: Services, member: Member) -> tuple[str, list[str]]:
    """Return what the server still has to do before it can do without a member, and warnings."""
    if not member.trusted:
        return "", []
    health, retired = await services.postgres.node.watch.read(), services.ledger.state.postgres.retired
    node = member.node_id
    return departures.drain_pending(health, node, retired), departures.drain_warnings(health, node, retired)


async def drain_warnings(services: Services, member: Member) -> list[str]:
    _, warnings = await _pending_step(services, member)
    return warnings


async def drain_progress(services: Services, member: Member, left: NodeLeaving) -> bool:
    step, warnings = await _pending_step(services, member)
    left["postgres"] = step or None
    left["warnings"] += warnings
    return bool(step)


async def part_time_progress(services: Services, member: Member) -> tuple[list[str], list[str]]:
    step, warnings = await _pending_step(services, member)
    return [f"PostgreSQL ({step})"] if step else [], warnings


async def check_removal(services: Services, member: Member) -> None:
    """Raise RefusedError if the server needs a member."""
    if not member.trusted:
        return
    health = await services.postgres.node.watch.read()
    if obstacle := departures.removal_obstacle(health, member.node_id, services.ledger.state.postgres.retired):
        hint = f"{obstacle[1]}; to remove it anyway, add --force {member.node_id}"
        raise RefusedError(f"PostgreSQL needs {member.name}", why=obstacle[0], hint=hint, code="member.postgres")


def _has_no_copy(services: Services, survivors: Collection[NodeId]) -> bool:
    state = services.ledger.state.postgres
    copies = {each.node for each in state.server.copies} if state.server else set()
    copies |= {each.node for each in state.retired if each.keep is Keep.UNTIL_IN_SYNC}
    return copies.isdisjoint(survivors)


def _missing_member(services: Services, survivors: Collection[NodeId]) -> str:
    server = services.ledger.state.postgres.server
    if server is None or all(each.node in survivors for each in (server.primary, *server.synchronous)):
        return ""
    return f"PostgreSQL has its primary or a replica on a missing node, and may need {RECOVER}; {SEE_STATUS}"


def recovery_preview(services: Services, survivors: Collection[NodeId]) -> str:
    """Return the sentence about the server in the preview of a recovery, or "" if it needs no missing node."""
    members = services.ledger.state.members
    if all(node in members and members[node].is_part_time for node in survivors) and _has_no_copy(services, survivors):
        return (
            "PostgreSQL would continue from the part of its archive that has been copied here, without later commits; "
            "its present copies would be kept, and stop once their nodes are back in contact"
        )
    return _missing_member(services, survivors)


async def after_recovery(services: Services, recovery: Recovery) -> str:
    """Rebuild the server on the leader if only part-time nodes without a copy survived. Return a sentence, or ""."""
    survivors, target = recovery.survivors, recovery.leader
    if not recovery.were_part_time or not _has_no_copy(services, survivors):
        return _missing_member(services, survivors)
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


NODE_HOOKS = NodeHooks(
    check_stop=check_stop,
    probe_stop=probe_stop,
    stop_warnings=stop_warnings,
    hand_over=hand_over,
    drain_warnings=drain_warnings,
    drain_progress=drain_progress,
    part_time_progress=part_time_progress,
    check_removal=check_removal,
    recovery_preview=recovery_preview,
    after_recovery=after_recovery,
)
