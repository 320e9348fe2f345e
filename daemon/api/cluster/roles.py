"""Routes that make a trusted node part-time or always-on, and report what still has to move."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

import trio

from consensus.groups.placement import desired_voters
from consensus.ledger.apply_members import last_always_on_refusal
from consensus.ledger.ledger_entries import ChangeMember, Refused
from consensus.ledger.main_node import uses_main_node
from consensus.ledger.records import Member, MemberStatus
from consensus.ledger.voters import is_eligible, voter_count
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services, node_hooks
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member, live_members
from daemon.cluster.roles import size_warning
from daemon.documents.nodes import NodeRole
from daemon.web.validation import schema
from mesh.errors import MissingError, RefusedError, UnavailableError
from scheduler.planning.cluster_view import look
from scheduler.planning.part_time import explain

ROLE = schema(("part_time",), part_time="boolean")

AUDIT_S = 15.0


async def set_role(call: Call) -> NodeRole:
    services, ledger = call.services, call.services.ledger
    part_time = (await json_of(call, ROLE))["part_time"]
    deadline = change_deadline(services)
    await ledger.read_barrier(deadline=deadline)
    member = _trusted_member(services, call.path("name"))
    if part_time != member.is_part_time:
        if part_time:
            check_not_last(services, member)
            _check_successors(services, member)
            for hooks in node_hooks(services):
                if hooks.check_part_time is not None:
                    await hooks.check_part_time(services, member)
        else:
            _check_running(services, member)
        entry = ChangeMember(member.node_id, None, None, None, None, not part_time, None, None, None)
        committed = await ledger.propose(entry, deadline=deadline)
        await ledger.wait_index(committed.index, deadline=deadline)
    return await _role_document(services, ledger.state.members[member.node_id])


async def get_role(call: Call) -> NodeRole:
    return await _role_document(call.services, _trusted_member(call.services, call.path("name")))


def _trusted_member(services: Services, name: str) -> Member:
    member = find_member(services, name)
    if member.status is MemberStatus.REMOVED:
        raise MissingError(f"{member.name} was removed from the mesh", hint="see `freecloud nodes list`")
    if not member.trusted:
        why = "only a trusted node is part-time or always-on; the mesh never waits for an untrusted one"
        raise RefusedError(f"{member.name} is not trusted", why=why, code="member.untrusted")
    return member


def check_not_last(services: Services, member: Member) -> None:
    """Raise RefusedError for the last always-on node. The cluster state checks this again when it applies a change."""
    state = services.ledger.state
    refusal = last_always_on_refusal(state.members.values(), state.mesh, member)
    if isinstance(refusal, Refused):
        raise RefusedError(refusal.what, hint=refusal.hint, code=refusal.code)


def _check_successors(services: Services, member: Member) -> None:
    """Raise RefusedError unless the other always-on nodes can form a quorum now."""
    others = [each for each in services.ledger.state.active_members().values() if each.is_always_on and each != member]
    eligible, live = [each for each in others if is_eligible(each)], live_members(services)
    if sum(each.node_id in live for each in eligible) <= voter_count(len(eligible)) // 2:
        names = ", ".join(sorted(each.name for each in others if each not in eligible or each.node_id not in live))
        raise RefusedError(
            f"making {member.name} part-time would leave the mesh without a quorum",
            why=f"these always-on nodes are down, draining or still joining: {names}",
            hint="return them to service, or remove those that will not return",
            code="member.quorum",
        )


def _check_running(services: Services, member: Member) -> None:
    """Refuse to rely on a node that is off, because uploads would start to wait for it."""
    if member.node_id not in live_members(services):
        raise RefusedError(
            f"cannot make {member.name} always-on while it is away", hint="start it first", code="member.away"
        )


async def _role_document(services: Services, member: Member) -> NodeRole:
    state = services.ledger.state
    pending = _moving_votes(services, member)
    size = size_warning(state.active_members().values(), has_main_node=uses_main_node(state))
    warnings = [size] if size else []
    if member.is_part_time:
        table = state.layout.table
        places = range(len(table.places)) if table is not None and member.node_id in table.nodes else ()
        if table is not None and (held := sum(member.node_id in table.holders(at) for at in places)):
            pending.append(f"{held} file partitions")
        for hooks in node_hooks(services):
            if hooks.part_time_progress is not None:
                more_pending, more_warnings = await hooks.part_time_progress(services, member)
                pending += more_pending
                warnings += more_warnings
        replicas = _replicas_on(services, member)
        if moving := sum(is_moving for is_moving, _ in replicas):
            pending.append(f"{moving} app replicas")
        warnings += [text for is_moving, text in replicas if not is_moving]
        if not pending:
            warnings += await _copy_back_chunks(services, member)
    return {"name": member.name, "part_time": member.is_part_time, "pending": pending, "warnings": warnings}


def _replicas_on(services: Services, member: Member) -> list[tuple[bool, str]]:
    """Return for each replica on a part-time member whether the leader will move it, and the explanation."""
    view = replace(look(trio.current_time(), services.ledger.state, services.views.view()), wall_ms=wall_ms())
    return [each for _, app in sorted(view.apps.items()) for each in explain(view, app, member.node_id)]


async def _copy_back_chunks(services: Services, member: Member) -> list[str]:
    """Copy the chunks that only this member has to always-on nodes before repair would; warn if some may remain."""
    later = f"keep {member.name} running, and run `freecloud storage check`"
    with trio.move_on_after(AUDIT_S), suppress(UnavailableError):
        left = (await services.replica_audit.check_removal(member.node_id)).left
        return [f"{member.name} may have the only copy of {left} chunks; {later}"] * bool(left)
    return [f"could not check in time that the always-on nodes have every file; {later}"]


def _moving_votes(services: Services, member: Member) -> list[str]:
    """List the votes that this node has yet to give up, or to gain if the mesh has room for another voter."""
    state, voters = services.ledger.state, services.ledger.configuration.all_voters()
    has_room = len(voters) < voter_count(sum(map(is_eligible, state.active_members().values())))
    is_moving = member.is_part_time if member.node_id in voters else is_eligible(member) and has_room
    groups = 0
    for slot, hosted in services.groups.hosted.items():
        current = hosted.group.configuration.all_voters()
        is_wanted = member.node_id in desired_voters(slot, state, current)
        if member.is_part_time if member.node_id in current else is_wanted:
            hosted.wake_up()  # an idle observer would not notice the change
            groups += 1
    return ["its vote"] * is_moving + [f"its votes in {groups} index groups"] * bool(groups)


OPERATIONS = (
    Operation("GET", "/v1/nodes/{name}/role", "read", "Show the progress of a change of role", get_role, NodeRole),
    Operation("POST", "/v1/nodes/{name}/role", "admin", "Make a node part-time or always-on", set_role, NodeRole, ROLE),
)
