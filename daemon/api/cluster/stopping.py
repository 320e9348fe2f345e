"""Waits for other nodes to take over this node's Raft votes in `freecloud down`, and warns if a quorum is lost."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import trio

from consensus.groups.hosted import WAKE_EVERY_S, HostedGroup
from consensus.groups.placement import desired_voters
from consensus.ledger.records import MemberStatus
from consensus.ledger.voters import VOTERS_KEPT, is_eligible, is_stopping, may_keep_vote
from consensus.raft.quorum import is_quorum
from daemon.api.services import Services, node_hooks
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import live_members
from mesh.errors import DeadlineError
from mesh.names import NodeId


async def wait_for_voter_handover(services: Services, deadline: float) -> None:
    """Wait until the other nodes lead, and hold those of this node's votes that they can take over."""
    ledger, groups = services.ledger, services.groups
    member = ledger.state.members.get(services.identity.node_id)
    if member is None or member.status is not MemberStatus.DRAINING:
        return
    with trio.move_on_at(deadline):
        while ledger.leader is not None and _gives_up_vote(services):
            await services.change_signal.wait_after(services.change_signal.count)
    if ledger.leader is None or live_members(services) <= {member.node_id}:
        return
    await groups.wait_for_handovers(deadline=deadline)
    while trio.current_time() < deadline and (moving := _moving_groups(services)):
        for hosted in moving:
            hosted.wake_up()
        with suppress(DeadlineError):
            await groups.wait_change(min(deadline, deadline_in(WAKE_EVERY_S)))


def _gives_up_vote(services: Services) -> bool:
    """Check whether the leader is about to remove this node from the voters of the cluster state."""
    me, members = services.identity.node_id, services.ledger.state.active_members()
    voters, live = services.ledger.quorum().voters, live_members(services)
    if me not in voters or me not in members:
        return False
    eligible = [node for node, member in members.items() if is_eligible(member) and (node in voters or node in live)]
    if may_keep_vote(members[me]):
        return len(eligible) >= VOTERS_KEPT
    return _ends_quorum(services) and not live.isdisjoint(eligible)


def _moving_groups(services: Services) -> list[HostedGroup]:
    """List the index groups that still need this node for a quorum, but are about to go on without it."""
    me, state = services.identity.node_id, services.ledger.state
    dependent = [services.groups.hosted[slot] for slot in services.groups.groups_needing(me, live_members(services))]
    desired_sets = [desired_voters(hosted.slot, state, hosted.group.configuration.all_voters()) for hosted in dependent]
    return [hosted for hosted, desired in zip(dependent, desired_sets, strict=True) if desired and me not in desired]


def _ends_quorum(services: Services) -> bool:
    configuration, live = services.ledger.configuration, live_members(services)
    me = services.identity.node_id
    return is_quorum(configuration, live | {me}) and not is_quorum(configuration, live - {me})


def stop_warnings(services: Services) -> list[str]:
    """Describe what the nodes that keep running lose when this one stops."""
    warnings = _quorum_warnings(services)
    if live_members(services) - {services.identity.node_id}:
        for hooks in node_hooks(services):
            if hooks.stop_warnings is not None:
                warnings += hooks.stop_warnings(services)
    return warnings


def _quorum_warnings(services: Services) -> list[str]:
    me, members = services.identity.node_id, services.ledger.state.active_members()
    live, quorum = live_members(services), services.ledger.quorum()
    running = [node for node in live - {me} if members[node].trusted]
    if not running or me not in members:
        return []

    def names(nodes: Iterable[NodeId]) -> str:
        return ", ".join(sorted(members[node].name for node in nodes if node in members))

    pair = services.ledger.pair
    if pair is not None and not pair.is_alone and {pair.main, pair.second} - {me} <= live:
        others = {pair.main, pair.second} - {me}
        return [f"writes have one copy, on {names(others)}, until this node returns"] if len(others) == 1 else []
    if _ends_quorum(services):
        stopped = [node for node in quorum.voters if node in members and is_stopping(members[node])]
        advice = ""
        if all(members[node].is_part_time for node in running):
            advice = f". {names(running)} cannot take over, as part-time nodes do not vote"
        elif me in stopped and pair is None:
            advice = (
                f". To keep {names(running)} writable instead, start this node, run `freecloud nodes drain NAME` for "
                f"{names(stopped)}, and stop it again"
            )
        voters = names(quorum.voters)
        needed = f"{voters} is" if len(quorum.voters) == 1 else f"{quorum.needed} of the voters {voters} are"
        return [
            f"the mesh has no quorum without this node: running apps keep serving, but writes fail until "
            f"{needed} running{advice}"
        ]
    if slots := services.groups.groups_needing(me, live):
        return [f"the buckets in index group {', '.join(map(str, slots))} have no quorum until this node returns"]
    return []
