"""Routes that drain and remove a member, with the checks that a removal leaves a quorum and enough data copies."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from math import inf

import trio

from consensus.groups.hosted import WAKE_EVERY_S, HostedGroup
from consensus.groups.placement import desired_voters
from consensus.layout.table import COPIES
from consensus.ledger.ledger_entries import RemoveMember
from consensus.ledger.records import Member, MemberStatus
from consensus.ledger.voters import is_stopping
from daemon.api.body import json_of
from daemon.api.cluster import replacement
from daemon.api.cluster.link_views import keeps_quorum_without
from daemon.api.cluster.links import collect_links
from daemon.api.cluster.nodes import change_of
from daemon.api.cluster.roles import check_not_last
from daemon.api.operations import Call, Operation
from daemon.api.services import Services, node_hooks
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member, live_members, observed
from daemon.cluster.roles import tolerance_notice
from daemon.documents.nodes import NodeDraining, NodeLeaving, NodeRemoved
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.errors import DeadlineError, RefusedError, UnavailableError
from mesh.names import NodeId
from mesh.transports.address import is_url
from mesh.transports.kinds import Transport
from storage.replication.placement import WRITE_QUORUM, handoff_candidates_in
from storage.replication.write_quorum import ROOM_ADVICE

DRAIN = schema(("on",), on="boolean")
REMOVE = schema((), force="string")

Check = Callable[[Services, Member], Awaitable[Iterable[NodeId] | None]]
"""Raises RefusedError if a member must stay. It may return the nodes that must not be removed before it."""

LIVE_STATES = ("alive", "suspect")

GROUPS_S = 3.0
"""The timeout for an index group to answer, including an election. A silent group has no quorum to lose."""

POLL_S = 0.5
"""The interval between checks of what features have left on a draining node. Their moves may send no signal."""

AUDIT_S = 15.0
"""The timeout for a replica audit while a client waits for the response."""

AUDIT_PAUSE_FACTOR = 4
"""The pause between two audits, as a multiple of the last one's duration."""


async def drain_node(call: Call) -> NodeDraining:
    member = find_member(call.services, call.path("name"))
    wanted = await json_of(call, DRAIN)
    entry = change_of(member.node_id, draining=wanted["on"])
    warnings = []
    if wanted["on"]:
        for hooks in node_hooks(call.services):
            if hooks.prepare_drain is not None:
                warnings += await hooks.prepare_drain(call.services, member)
        warnings += await _drain_warnings(call.services, member)
    await call.services.ledger.propose(entry, deadline=change_deadline(call.services))
    return {"name": member.name, "draining": wanted["on"], "warnings": warnings}


async def preview_drain(call: Call) -> NodeDraining:
    member = find_member(call.services, call.path("name"))
    warnings = await _drain_warnings(call.services, member)
    return {"name": member.name, "draining": member.status is MemberStatus.DRAINING, "warnings": warnings}


async def _drain_warnings(services: Services, member: Member) -> list[str]:
    warnings = []
    for hooks in node_hooks(services):
        if hooks.drain_warnings is not None:
            warnings += await hooks.drain_warnings(services, member)
    return warnings


async def leaving_node(call: Call) -> Lines[NodeLeaving]:
    member = find_member(call.services, call.path("name"))

    async def produce(emit: Emit[NodeLeaving]) -> None:
        async def emit_with_notices(left: NodeLeaving) -> None:
            if left["empty"]:
                left["removal_notices"] = await _removal_notices(call.services, member)
            await emit(left)

        await _stream_progress(call.services, member, emit_with_notices)

    return Lines(produce)


async def _stream_progress(services: Services, member: Member, emit: Emit[NodeLeaving]) -> None:
    """Send what is left on a member whenever that changes, until nothing is left."""
    sent: NodeLeaving | None = None
    while sent is None or not sent["empty"]:
        seen = services.change_signal.count
        (left, must_poll), started_at = await _remaining_on(services, member), trio.current_time()
        is_draining = services.ledger.state.members.get(member.node_id, member).status is MemberStatus.DRAINING
        if left["empty"] and member.trusted and is_draining:
            checked = await services.replica_audit.check_removal(member.node_id)
            left["pieces"] = left["chunks"] = checked.left
            if checked.left and checked.full:
                left["warnings"].append(f"files cannot leave {member.name}: {_no_room_text(services, checked.full)}")
            left["empty"] = not left["chunks"]
        elif left["empty"] and is_draining:
            await services.replica_audit.audit()  # copies back the chunks that only this untrusted node has
        if left["chunks"]:
            await emit(sent := left)
            # Nothing signals that another node has room again.
            await trio.sleep(max(GROUPS_S, AUDIT_PAUSE_FACTOR * (trio.current_time() - started_at)))
        elif left != sent:
            await emit(sent := left)
        elif left["groups"]:
            for hosted in _groups_replacing(services, member):
                hosted.wake_up()  # an idle observer would learn of the change only seconds later
            with suppress(DeadlineError):
                await services.groups.wait_change(deadline_in(WAKE_EVERY_S))
        else:
            with trio.move_on_after(POLL_S if must_poll else inf):
                await services.change_signal.wait_after(seen)


def _no_room_text(services: Services, full: Collection[NodeId]) -> str:
    names = ", ".join(sorted(services.ledger.state.members[node_id].name for node_id in full))
    return (
        f"there is no room for them on {names}; {ROOM_ADVICE}, "
        "or allow one copy with `freecloud storage min-copies BUCKET 1`"
    )


def _groups_replacing(services: Services, member: Member) -> Iterator[HostedGroup]:
    """Yield the index groups in which a member has yet to be replaced as a voter. It stays if no other can vote."""
    for slot, hosted in services.groups.hosted.items():
        if member.node_id in (voters := hosted.group.configuration.all_voters()):
            desired = desired_voters(slot, services.ledger.state, voters)
            if desired and member.node_id not in desired:
                yield hosted


def _replicas_on(services: Services, member: Member) -> int:
    """Count the replicas that are assigned to a member, or are still finishing their work there."""
    seen, assignments = observed(services, member.node_id), services.ledger.state.assignments.values()
    running = seen.record.replicas if seen.record is not None and seen.state == "alive" else ()
    return len(
        {each.replica_id for each in assignments if each.node == member.node_id} | {each.replica_id for each in running}
    )


async def _remaining_on(services: Services, member: Member) -> tuple[NodeLeaving, bool]:
    """Return what is left on a member, and whether a feature has any of it."""
    left: NodeLeaving = {
        "name": member.name,
        "replicas": 0,
        "partitions": 0,
        "groups": 0,
        "shards": 0,
        "volumes": 0,
        "postgres": None,
        "warnings": [],
        "pieces": 0,
        "chunks": 0,
        "empty": False,
    }
    of_features = False
    for hooks in node_hooks(services):
        if hooks.drain_progress is not None:
            of_features |= await hooks.drain_progress(services, member, left)
    left["replicas"] = _replicas_on(services, member)
    left["partitions"] = _partitions_on(services, member)
    left["groups"] = len(list(_groups_replacing(services, member)))
    left["empty"] = not (left["replicas"] or left["partitions"] or left["groups"] or of_features)
    return left, of_features


def _partitions_on(services: Services, member: Member) -> int:
    """Count the member's partitions that have too few holders without it."""
    state = services.ledger.state
    table = state.layout.table
    others = {other.node_id for other in handoff_candidates_in(state)} - {member.node_id}
    held = [] if table is None else [table.holders(at) for at in range(len(table.places))]
    # With fewer nodes than copies, the member stays a holder until its removal, and all others hold everything too.
    # The drain does not wait for a full node, unless the removal would need its copy.
    with_room = others - {node_id for node_id, capacity in state.layout.capacities.items() if not capacity.has_room}
    other_holders = [others.intersection(holders) for holders in held if member.node_id in holders]
    return sum(
        len(some) < max(min(WRITE_QUORUM, len(others)), min(COPIES, len(with_room | some))) for some in other_holders
    )


async def remove_node(call: Call) -> NodeRemoved:
    """Remove another member. Refuse if that leaves no live quorum or too few copies, unless `force` is its id."""
    services = call.services
    member = find_member(services, call.path("name"))
    if member.node_id == services.identity.node_id and len(services.ledger.state.active_members()) > 1:
        raise RefusedError(
            f"cannot remove {member.name} through its own API",
            why="a node cannot confirm its own removal",
            hint="keep it running so that it can hand over its data, and run the command on another node",
            code="member.self",
        )
    if any(other.is_part_time for other in services.ledger.state.active_members().values()):
        check_not_last(services, member)
    relies_on: frozenset[NodeId] = frozenset()
    if call.query("force") != member.node_id:
        checks = [*_feature_checks(services), _check_files]
        checks += [hooks.check_copies for hooks in node_hooks(services) if hooks.check_copies is not None]
        relies_on = await _pass_all(services, member, [_check_relay, check_quorum, *checks])
        relies_on |= await release_votes(services, member)
        await _pass_all(services, member, _feature_checks(services))  # again, because the checks may have taken long
    notices = await _removal_notices(services, member)
    await commit_removal(services, member, call.principal.name, relies_on)
    return {"name": member.name, "id": member.node_id, "notices": notices}


async def preview_removal(call: Call) -> NodeRemoved:
    member = find_member(call.services, call.path("name"))
    return {"name": member.name, "id": member.node_id, "notices": await _removal_notices(call.services, member)}


async def _removal_notices(services: Services, member: Member) -> list[str]:
    """Describe what ends with a member. Call this before the removal."""
    from daemon.files.share_links import may_have_links

    notices = []
    for hooks in node_hooks(services):
        if hooks.removal_notices is not None:
            notices += hooks.removal_notices(services, member)
    if member.trusted and await may_have_links(services.files, services.ledger.state):
        notices.append(f"all share links end, because {member.name} may have seen them; create new ones afterwards")
    if notice := tolerance_notice(services.ledger.state.active_members().values(), member):
        notices.append(notice)
    return notices


async def commit_removal(services: Services, member: Member, by: str, relies_on: Iterable[NodeId]) -> None:
    entry, deadline = RemoveMember(member.node_id, f"by {by}", tuple(sorted(relies_on))), change_deadline(services)
    await services.ledger.propose(entry, deadline=deadline)
    await services.groups.retire_keys_of_all(deadline=deadline_in(GROUPS_S))


def _feature_checks(services: Services) -> list[Check]:
    return [hooks.check_removal for hooks in node_hooks(services) if hooks.check_removal is not None]


async def _pass_all(services: Services, member: Member, checks: Iterable[Check]) -> frozenset[NodeId]:
    """Run every check, and return the nodes that they rely on.

    Raises:
        RefusedError: It names all obstacles, and has the code of the first.
    """
    relies_on: set[NodeId] = set()
    obstacles: list[RefusedError] = []
    for check in checks:
        try:
            relies_on.update(await check(services, member) or ())
        except RefusedError as error:
            obstacles.append(error)
    if obstacles:
        is_gone = member.node_id not in live_members(services) and member.node_id not in services.ledger.state.hosted
        raise joint_refusal(member, obstacles, is_gone=is_gone)
    return frozenset(relies_on)


def joint_refusal(member: Member, obstacles: Sequence[RefusedError], *, is_gone: bool) -> RefusedError:
    """Combine the refusals of a removal. A node that is gone can hand nothing over, so it gets other advice."""
    first = obstacles[0]
    hints = [part for each in obstacles for part in each.hint.split("; ") if part]
    if is_gone and first.stable_code != "member.quorum":
        flag = " --gone" * (member.is_part_time or is_stopping(member))
        replace = f"run `freecloud nodes replace {member.name}{flag}`, which shows what would be lost"
        hints = [f"start {member.name}, or if it will not return, {replace}", *filter(_is_override, hints)]
    overrides = [each for each in hints if _is_override(each)]
    hint = "; ".join([*dict.fromkeys(each for each in hints if each not in overrides), *overrides[-1:]])
    if len(obstacles) == 1:
        return RefusedError(first.what, why=first.why, hint=hint, code=first.stable_code)
    listed = (f"({n}) {each.what}" + f": {each.why}" * bool(each.why) for n, each in enumerate(obstacles, 1))
    what = f"cannot remove {member.name}, for {len(obstacles)} reasons"
    return RefusedError(what, why="; ".join(listed), hint=hint, code=first.stable_code)


def _is_override(hint: str) -> bool:
    return "--force" in hint


async def _check_files(services: Services, member: Member) -> frozenset[NodeId]:
    # An idle replica of an index group may have outdated voters, and know none of the files.
    silent_groups = await services.groups.read_barriers(deadline=deadline_in(GROUPS_S))
    relies_on = _check_partitions(services, member, is_index_current=not silent_groups)
    return relies_on | await _check_chunks(services, member)


async def release_votes(services: Services, member: Member) -> frozenset[NodeId]:
    """Hand over the member's votes where a quorum needs them, and return the voters that the removal relies on."""
    alive, voters = await check_quorum(services, member), services.ledger.quorum().voters
    if alive and (len(voters) == 1 or len(alive) < len(voters) // 2 + 1):
        await services.voter_handover.demote(member, deadline=change_deadline(services))
    await services.groups.read_barriers(deadline=deadline_in(GROUPS_S))
    return await _ensure_group_quorums(services, member) | set(alive)


async def _check_relay(services: Services, member: Member) -> None:
    """Raise RefusedError if the other voters reach each other only through this member."""
    peers, members = services.peers, services.ledger.state.active_members()
    voters = [
        members[each].name for each in services.ledger.quorum().voters if each in members and each != member.node_id
    ]
    transports = {peers.transport_of(each) for each in peers.linked()}
    if len(voters) < 2 or member.node_id not in live_members(services):
        return
    if transports <= {Transport.TCP} and not any(map(is_url, member.addresses)):
        return
    if not keeps_quorum_without(member.name, voters, (await collect_links(services))["links"]):
        raise RefusedError(
            f"removing {member.name} would leave the mesh without a quorum",
            why="the voters reach each other only through it",
            hint=f"first add another gateway, at another URL; to remove it anyway, add --force {member.node_id}",
            code="member.quorum",
        )


async def check_quorum(services: Services, member: Member) -> tuple[NodeId, ...]:
    """Check that the other voters form a quorum without this member, and return those that it relies on."""
    deadline = change_deadline(services)
    await services.ledger.read_barrier(deadline=deadline)  # a node that has just started may have outdated voters
    with trio.move_on_after(GROUPS_S):  # a member that was just removed is still a voter, and would count as dead
        while not services.ledger.state.active_members().keys() >= set(services.ledger.quorum().voters):
            await services.change_signal.wait_after(services.change_signal.count)
    voters = services.ledger.quorum().voters
    if member.node_id not in voters:
        return ()
    others = [voter for voter in voters if voter != member.node_id] or _voter_candidates(services, member)
    if not others:
        return ()  # the ledger refuses to lose its last trusted member
    alive = [voter for voter in others if observed(services, voter).state in ("alive", "suspect")]
    if len(alive) < len(others) // 2 + 1:
        members = services.ledger.state.members
        stopped = sorted(members[voter].name for voter in others if voter not in alive and is_stopping(members[voter]))
        first = (
            f"first start {stopped[0]}, or release its vote with `freecloud nodes drain {stopped[0]}`; "
            if stopped
            else ""
        )
        raise RefusedError(
            f"removing {member.name} would leave the mesh without a quorum",
            why=f"{len(alive)} of the other {len(others)} voters are alive",
            hint=f"{first}to remove it anyway, add --force {member.node_id}",
            code="member.quorum",
        )
    return tuple(alive)


async def _ensure_group_quorums(services: Services, member: Member) -> frozenset[NodeId]:
    """Ensure that each index group has a quorum without this member, and return the voters that it relies on.

    Raises:
        UnavailableError: A group still needs the member, which keeps draining.
    """
    deadline, groups = change_deadline(services), services.groups
    if not _voter_candidates(services, member):
        return frozenset()  # the ledger refuses to lose its last trusted member
    if groups.groups_needing(member.node_id, live_members(services)):
        await services.ledger.propose(change_of(member.node_id, draining=True), deadline=deadline)
    if slots := await groups.wait_until_not_needed(member.node_id, lambda: live_members(services), deadline=deadline):
        raise UnavailableError(
            f"cannot remove {member.name} yet: index group {slots[0]} needs it for a quorum",
            why="timed out changing the group's voters",
            hint=f"the node is draining; try again, or cancel with `freecloud nodes drain {member.name} --off`",
        )
    voters = {voter for hosted in groups.hosted.values() for voter in hosted.quorum().voters}
    return frozenset(voters & live_members(services) - {member.node_id}) if member.node_id in voters else frozenset()


def _voter_candidates(services: Services, excluded: Member) -> list[NodeId]:
    """List the nodes that could replace the only voter."""
    others = services.ledger.state.active_members().values()
    return [other.node_id for other in others if other.is_always_on and other.node_id != excluded.node_id]


def _check_partitions(services: Services, member: Member, *, is_index_current: bool = True) -> frozenset[NodeId]:
    """Return the other holders of this member's partitions. None of them may be removed before it.

    A user can remove nodes one after another faster than repair makes new copies.

    Args:
        is_index_current: Every index group has answered, so if this node finds no files, there are none.

    Raises:
        RefusedError: Some files would have too few copies.
    """
    table = services.ledger.state.layout.table
    is_empty = is_index_current and not any(bucket.kept_count for bucket in services.files.buckets(or_removed=True))
    if table is None or is_empty:
        return frozenset()
    state = services.ledger.state
    others = [other for other in state.active_members().values() if other.is_always_on]
    live = {other.node_id for other in others if observed(services, other.node_id).state in LIVE_STATES}
    is_live = observed(services, member.node_id).state in LIVE_STATES
    if not is_live and not state.layout.mirrored.keys().isdisjoint(live):
        return frozenset()  # a former part-time node has copies that the table does not show; the audit counts them
    # Removing a node that is down loses no readable copy, but another holder must be alive.
    enough = min(WRITE_QUORUM if is_live else 1, len(live - {member.node_id}))
    relies_on: set[NodeId] = set()
    endangered = 0
    for partition in range(len(table.places)):
        holders = table.holders(partition)
        if member.node_id in holders:
            left = live.intersection(holders) - {member.node_id}
            endangered += len(left) < enough
            relies_on |= left
    if endangered:
        raise _still_needed(member, "has", f"{endangered} of {len(table.places)} partitions are affected")
    return frozenset(relies_on)


async def _check_chunks(services: Services, member: Member) -> frozenset[NodeId]:
    """Check the chunks that nodes actually store, and copy those that a holder missed while it was down.

    Raises:
        RefusedError: Some chunks still have too few other copies, or the audit timed out.
    """
    if member.is_part_time:
        return await _check_extra_copies(services, member)
    if not member.trusted:  # copy back the chunks that only it has, but never let it block its removal
        with trio.move_on_after(AUDIT_S), suppress(UnavailableError):
            await services.replica_audit.audit()
        return frozenset()
    why = f"checking and copying them took longer than {AUDIT_S:g} s"
    with trio.move_on_after(AUDIT_S):
        try:
            checked = await services.replica_audit.check_removal(member.node_id)
        except UnavailableError as error:
            raise _still_needed(member, "may have", str(error)) from error
        if checked.needs_drain:
            why = "other nodes are short of room or a bucket allows one copy, so files rely on it until it is drained"
            raise _still_needed(member, "may have", why)
        if not checked.left:
            return frozenset(checked.relies_on)
        why = f"chunks affected: {checked.left}; "
        why += _no_room_text(services, checked.full) if checked.full else "see `freecloud storage check`"
    raise _still_needed(member, "may have", why)


async def _check_extra_copies(services: Services, member: Member) -> frozenset[NodeId]:
    """Copy back what only a part-time node has. It needs no drain, so an audit that cannot finish does not refuse.

    Raises:
        RefusedError: No always-on node has some chunks that it has, or may have because it is asleep.
    """
    with trio.move_on_after(AUDIT_S), suppress(UnavailableError):
        if left := (await services.replica_audit.check_removal(member.node_id)).left:
            raise _still_needed(member, "may have", f"chunks affected: {left}; see `freecloud storage check`")
    return frozenset()


def _still_needed(member: Member, has: str, why: str) -> RefusedError:
    return RefusedError(
        f"{member.name} {has} chunks with too few copies on other nodes",
        why=why,
        hint=(
            f"move them first with `freecloud nodes drain {member.name} --wait`; to remove it anyway, add "
            f"--force {member.node_id}"
        ),
        code="member.files",
    )


OPERATIONS = (
    Operation(
        "POST", "/v1/nodes/{name}/drain", "admin", "Drain a node, or stop draining it", drain_node, NodeDraining, DRAIN
    ),
    Operation("GET", "/v1/nodes/{name}/drain", "read", "Preview the drain of a node", preview_drain, NodeDraining),
    Operation("GET", "/v1/nodes/{name}/removal", "read", "Preview the removal of a node", preview_removal, NodeRemoved),
    Operation(
        "GET",
        "/v1/nodes/{name}/leaving",
        "read",
        "Stream the progress of a drain",
        leaving_node,
        NodeLeaving,
        media_type=LINES,
    ),
    Operation(
        "DELETE", "/v1/nodes/{name}", "admin", "Remove a node permanently", remove_node, NodeRemoved, query=REMOVE
    ),
    *replacement.OPERATIONS,
)
