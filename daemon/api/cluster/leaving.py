"""Routes that drain and remove a member, with the checks that a removal leaves a quorum and enough data copies."""

from __future__ import annotations

from collections.abc import Iterator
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
from daemon.api.cluster.link_views import keeps_quorum_without
from daemon.api.cluster.links import collect_links
from daemon.api.cluster.nodes import change_of
from daemon.api.cluster.roles import check_not_last
from daemon.api.feature import node_hooks
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member, live_members, observed
from daemon.documents.nodes import NodeDraining, NodeLeaving, NodeRemoved
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.errors import DeadlineError, RefusedError, UnavailableError
from mesh.names import NodeId
from mesh.transports.address import is_url
from mesh.transports.kinds import Transport
from storage.replication.placement import ENOUGH, others_in

DRAIN = schema(("on",), on="boolean")
REMOVE = schema((), force="string")

HERE = ("alive", "suspect")

GROUPS_S = 3.0
"""For a group to answer, an election included; one that does not has no quorum to lose."""

POLL_S = 0.5
"""The interval between checks of what features have left on a draining node. Their moves may send no signal."""

COUNT_S = 15.0
"""For the copies of all files to be counted while somebody waits for one answer."""

COUNT_REST = 4
"""So many times as long as a count took pass before the next one."""


async def drain_node(call: Call) -> NodeDraining:
    member = find_member(call.services, call.path("name"))
    wanted = await json_of(call, DRAIN)
    entry = change_of(member.node_id, draining=wanted["on"])
    warnings = []
    for hooks in node_hooks(call.services) if wanted["on"] else ():
        if hooks.drain_warnings is not None:
            warnings += await hooks.drain_warnings(call.services, member)
    await call.services.ledger.propose(entry, deadline=change_deadline(call.services))
    return {"name": member.name, "draining": wanted["on"], "warnings": warnings}


async def leaving_node(call: Call) -> Lines[NodeLeaving]:
    member = find_member(call.services, call.path("name"))
    return Lines(lambda emit: _follow(call.services, member, emit))


async def _follow(services: Services, member: Member, emit: Emit[NodeLeaving]) -> None:
    """Tell what is left on a member, each time that it is another number, until nothing is."""
    told: NodeLeaving | None = None
    while told is None or not told["empty"]:
        seen = services.change_signal.count
        (left, must_poll), began = await _left_on(services, member), trio.current_time()
        is_draining = services.ledger.state.members.get(member.node_id, member).status is MemberStatus.DRAINING
        if left["empty"] and member.trusted and is_draining:
            left["pieces"] = left["chunks"] = (await services.census.spare(member.node_id)).left
            left["empty"] = not left["pieces"]
        elif left["empty"] and is_draining:
            await services.census.take()  # what a guest alone has is brought back
        if left["pieces"]:
            await emit(told := left)
            # Nothing signals that another node has room again.
            await trio.sleep(max(GROUPS_S, COUNT_REST * (trio.current_time() - began)))
        elif left != told:
            await emit(told := left)
        elif left["groups"]:
            for hosted in _moving_from(services, member):
                hosted.wake_up()  # an observer would hear of it seconds later
            with suppress(DeadlineError):
                await services.groups.wait_change(deadline_in(WAKE_EVERY_S))
        else:
            with trio.move_on_after(POLL_S if must_poll else inf):
                await services.change_signal.wait_after(seen)


def _moving_from(services: Services, member: Member) -> Iterator[HostedGroup]:
    """The groups in which it votes, and is not to. Where nobody else could, it stays."""
    for slot, hosted in services.groups.hosted.items():
        if member.node_id in (voters := hosted.group.configuration.all_voters()):
            wish = desired_voters(slot, services.ledger.state, voters)
            if wish and member.node_id not in wish:
                yield hosted


def _replicas_on(services: Services, member: Member) -> int:
    """Count the replicas that are assigned to a member, or are still finishing their work there."""
    seen, assignments = observed(services, member.node_id), services.ledger.state.assignments.values()
    running = seen.record.replicas if seen.record is not None and seen.state == "alive" else ()
    return len(
        {each.replica_id for each in assignments if each.node == member.node_id} | {each.replica_id for each in running}
    )


async def _left_on(services: Services, member: Member) -> tuple[NodeLeaving, bool]:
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
    left["groups"] = len(list(_moving_from(services, member)))
    left["empty"] = not (left["replicas"] or left["partitions"] or left["groups"] or of_features)
    return left, of_features


def _partitions_on(services: Services, member: Member) -> int:
    """Count the member's partitions that have too few holders without it."""
    state = services.ledger.state
    table = state.layout.table
    others = {other.node_id for other in others_in(state)} - {member.node_id}
    held = [] if table is None else [table.holders(at) for at in range(len(table.places))]
    # Where there are fewer nodes than copies it stays a holder to the end, and all others have everything as well.
    # A node that is full is not waited for, as long as a removal would do without it.
    takers = others - {node_id for node_id, offer in state.layout.capacities.items() if not offer.has_room}
    beside = [others.intersection(holders) for holders in held if member.node_id in holders]
    return sum(len(some) < max(min(ENOUGH, len(others)), min(COPIES, len(takers | some))) for some in beside)


async def remove_node(call: Call) -> NodeRemoved:
    """Remove another member; refused if that leaves no live quorum or too few copies, unless its id is typed."""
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
        await _leave_a_relay(services, member)
        await _check_features(services, member)  # before the next step, which may take the member's vote
        relies_on = frozenset(await _leave_a_quorum(services, member))
        # A copy that sleeps may know the voters of before, and none of the files.
        unknown = await services.groups.read_barriers(deadline=deadline_in(GROUPS_S))
        relies_on |= _leave_the_files(services, member, knows_all=not unknown)
        relies_on |= await _leave_the_pieces(services, member)
        for hooks in node_hooks(services):
            if hooks.check_copies is not None:
                relies_on |= await hooks.check_copies(services, member)
        relies_on |= await _leave_the_groups(services, member)
        await _check_features(services, member)  # again, because the state is now known to be current
    entry = RemoveMember(member.node_id, f"by {call.principal.name}", tuple(sorted(relies_on)))
    notices = []
    for hooks in node_hooks(services):
        if hooks.removal_notices is not None:
            notices += hooks.removal_notices(services, member)
    await services.ledger.propose(entry, deadline=change_deadline(services))
    await services.groups.retire_keys_of_all(deadline=deadline_in(GROUPS_S))
    return {"name": member.name, "id": member.node_id, "notices": notices}


async def _check_features(services: Services, member: Member) -> None:
    for hooks in node_hooks(services):
        if hooks.check_removal is not None:
            await hooks.check_removal(services, member)


async def _leave_a_relay(services: Services, member: Member) -> None:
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


async def _leave_a_quorum(services: Services, member: Member) -> tuple[NodeId, ...]:
    """Return when the others can decide without this member: the voters on whom that rests."""
    deadline = change_deadline(services)
    await services.ledger.read_barrier(deadline=deadline)  # who started a moment ago knows the voters of before
    with trio.move_on_after(GROUPS_S):  # who was removed a moment ago still votes, and would count as dead
        while not services.ledger.state.active_members().keys() >= set(services.ledger.quorum().voters):
            await services.change_signal.wait_after(services.change_signal.count)
    voters = services.ledger.quorum().voters
    if member.node_id not in voters:
        return ()
    others = [voter for voter in voters if voter != member.node_id] or _could_vote(services, member)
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
    if len(voters) == 1 or len(alive) < len(voters) // 2 + 1:
        await services.succession.demote(member, deadline=deadline)
    return tuple(alive)


async def _leave_the_groups(services: Services, member: Member) -> frozenset[NodeId]:
    """The same for the groups beside the ledger, which have voters of their own.

    Raises:
        UnavailableError: Some still need it; it goes on draining.
    """
    deadline, groups = change_deadline(services), services.groups
    if not _could_vote(services, member):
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


def _could_vote(services: Services, but: Member) -> list[NodeId]:
    """Who would take the place of the only voter."""
    others = services.ledger.state.active_members().values()
    return [other.node_id for other in others if other.is_always_on and other.node_id != but.node_id]


def _leave_the_files(services: Services, member: Member, *, knows_all: bool = True) -> frozenset[NodeId]:
    """Return who has copies of all pieces of files that this member has; none of them may be removed before it.

    Who removes one node after the other is quicker than the copies that are made anew each time.

    Args:
        knows_all: Every group has answered: if this node finds no files, there are none.

    Raises:
        RefusedError: Files would be left in too few places.
    """
    table = services.ledger.state.layout.table
    is_empty = knows_all and not any(bucket.objects or bucket.old_versions for bucket in services.files.buckets())
    if table is None or is_empty:
        return frozenset()
    state = services.ledger.state
    others = [other for other in state.active_members().values() if other.is_always_on]
    here = {other.node_id for other in others if observed(services, other.node_id).state in HERE}
    is_here = observed(services, member.node_id).state in HERE
    if not is_here and not state.layout.mirrored.keys().isdisjoint(here):
        return frozenset()  # a former part-time node has copies that the table does not show; the audit counts them
    # Who is gone takes no copy with it that anybody could still read; it must not have had the last one, though.
    enough = min(ENOUGH if is_here else 1, len(here - {member.node_id}))
    relies_on: set[NodeId] = set()
    endangered = 0
    for partition in range(len(table.places)):
        holders = table.holders(partition)
        if member.node_id in holders:
            left = here.intersection(holders) - {member.node_id}
            endangered += len(left) < enough
            relies_on |= left
    if endangered:
        raise _still_needed(member, "has", f"{endangered} of {len(table.places)} partitions are affected")
    return frozenset(relies_on)


async def _leave_the_pieces(services: Services, member: Member) -> frozenset[NodeId]:
    """The same by what nodes really have: a holder that was away lacks what came meanwhile, and is given it now.

    Raises:
        RefusedError: Some have too few other copies still, or there are too many to see to them at once.
    """
    if member.is_part_time:
        return await _leave_extra_copies(services, member)
    if not member.trusted:  # what it alone has is brought back, but it has no way to make itself needed
        with trio.move_on_after(COUNT_S), suppress(UnavailableError):
            await services.census.take()
        return frozenset()
    why = f"checking and copying them took longer than {COUNT_S:g} s"
    with trio.move_on_after(COUNT_S):
        try:
            spared = await services.census.spare(member.node_id)
        except UnavailableError as error:
            raise _still_needed(member, "may have", str(error)) from error
        if not spared.left:
            return frozenset(spared.relies_on)
        why = f"chunks affected: {spared.left}; see `freecloud storage check`"
    raise _still_needed(member, "may have", why)


async def _leave_extra_copies(services: Services, member: Member) -> frozenset[NodeId]:
    """Copy back what only a part-time node has. It needs no drain, so an audit that cannot finish does not refuse.

    Raises:
        RefusedError: No always-on node has some chunks that it has, or may have because it is asleep.
    """
    with trio.move_on_after(COUNT_S), suppress(UnavailableError):
        if left := (await services.census.spare(member.node_id)).left:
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
)
