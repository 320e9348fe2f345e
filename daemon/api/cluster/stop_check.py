"""`GET /v1/daemon/can-stop`: asks every feature whether this node can stop now, and checks the quorums itself."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress

import trio

from consensus.groups.placement import desired_voters
from consensus.groups.recovery import POSITIONS, GroupPositionsRequest
from consensus.ledger.main_node import Pair
from consensus.ledger.voters import is_eligible, voter_count
from consensus.raft.messages import Configuration
from consensus.raft.quorum import can_continue, is_quorum
from daemon.api.cluster.link_views import keeps_quorum_without
from daemon.api.cluster.links import collect_links
from daemon.api.operations import Call, Operation
from daemon.api.services import NodeHooks, Services, node_hooks
from daemon.base.clock import deadline_in
from daemon.cluster.stop_report import StopReport
from daemon.documents.system import StopCheck, StopKind
from mesh.errors import FreecloudError
from mesh.names import NodeId
from mesh.transports.address import is_url

ASK_S = 3.0
PROBES_S = 15.0
"""The timeout for all features to ask the other nodes. It is below that of the client."""

LAG_ENTRIES_MAX = 256
"""A follower outside the fastest quorum gets its entries in delayed batches, and so always lacks a few."""


async def get_stop_check(call: Call) -> StopCheck:
    """Ask the other nodes first, because gossip takes seconds to notice that one has stopped."""
    services = call.services
    report = StopReport(services)

    async def probe(ask: Callable[[Services, StopReport], Awaitable[None]]) -> None:
        try:
            await ask(services, report)
        except FreecloudError as error:
            report.wait("node", f"the check is incomplete: {error}")

    with trio.move_on_after(PROBES_S) as scope:
        async with trio.open_nursery() as nursery:
            for hooks in node_hooks(services):
                if hooks.probe_stop is not None and services.ledger.leader is not None:
                    nursery.start_soon(probe, hooks.probe_stop)
    if scope.cancelled_caught:
        report.wait("node", f"the check is incomplete: the other nodes did not answer within {PROBES_S:g} s")
    return check_stop(services, report)


def check_stop(services: Services, report: StopReport) -> StopCheck:
    """Complete a report from this node's memory."""
    for hooks in node_hooks(services):
        if hooks.check_stop is not None:
            hooks.check_stop(services, report)
    return report.document()


def _check_quorums(services: Services, report: StopReport) -> None:
    ledger, me = services.ledger, report.me
    members = ledger.state.active_members()
    if services.is_ending():
        report.wait("node", "this node is stopping already")
    if me not in members or ledger.missing_files():
        report.wait("node", "this node is fetching the cluster state")
        return
    if members[me].is_part_time and me not in ledger.configuration.all_voters():
        return
    if ledger.leader is None:
        if can_continue(ledger.configuration, [*report.present]):
            report.wait("quorum", "the voters have not elected a leader yet")
        else:
            report.needs("quorum", "the mesh has no quorum", set(ledger.configuration.all_voters()) - report.present)
        return
    if notice := services.registration_notice():
        report.wait("node", notice)
    if len(members) == 1:
        report.cost("quorum", "this is the only node, so nothing is served until it returns")
        return
    if (pair := ledger.pair) is not None:
        _check_pair(services, report, pair)
        return
    eligible = {node for node, member in members.items() if is_eligible(member)} & report.present
    is_growing = voter_count(len(eligible)) > len(ledger.configuration.voters)
    _check_group(report, "quorum", "the mesh", ledger.configuration, is_changing=is_growing)
    for slot, hosted in services.groups.hosted.items():
        configuration = hosted.group.configuration
        voters = set(configuration.all_voters())
        is_changing = bool((desired_voters(slot, ledger.state, voters) - voters) & report.present)
        if is_changing or configuration != ledger.configuration:
            _check_group(report, "files", "the index of the files", configuration, is_changing=is_changing)


def _check_pair(services: Services, report: StopReport, pair: Pair) -> None:
    """Check that the other node of two can continue alone. A main node that stops hands its role over first."""
    if report.me not in (pair.main, pair.second) or (pair.is_alone and report.me == pair.second):
        return
    other = pair.second if report.me == pair.main else pair.main
    groups = [
        services.ledger.configuration,
        *(hosted.group.configuration for hosted in services.groups.hosted.values()),
    ]
    if other not in report.present or not services.ledger.state.members[other].is_staying:
        report.needs("quorum", "without this node the mesh would take no writes", [other])
    elif any(each.is_joint or other not in each.voters for each in groups):
        report.wait("quorum", f"{report.names([other])} is catching up")
    else:
        report.cost("quorum", f"writes have one copy, on {report.names([other])}, until this node returns")


def _check_group(
    report: StopReport, kind: StopKind, subject: str, configuration: Configuration, *, is_changing: bool
) -> None:
    """Check that a Raft group keeps its quorum.

    Args:
        is_changing: A running node is about to become a voter.
    """
    voters = set(configuration.all_voters())
    if report.me not in voters or is_quorum(configuration, [*report.present - {report.me}]):
        return
    if is_changing or configuration.is_joint:
        report.wait(kind, f"the voters of {subject} are changing")
    elif is_quorum(configuration, [*voters - {report.me}]):
        report.needs(kind, f"without this node {subject} would have no quorum", voters - report.present)
    else:
        why = "is its only voter" if len(voters) == 1 else f"is one of its {len(voters)} voters"
        report.cost(kind, f"{subject} takes no writes until this node returns, because it {why}")


async def _probe_quorums(services: Services, report: StopReport) -> None:
    """Check that the voters that would remain answer, and have caught up since their own restart."""
    ledger = services.ledger
    index = await ledger.read_barrier(deadline=deadline_in(ASK_S))
    positions = {each.node_id: each for each in await ledger.survivors(deadline=deadline_in(ASK_S))}
    report.present -= {node for node, member in ledger.state.members.items() if member.trusted} - positions.keys()
    current = {
        node
        for node, each in positions.items()
        if each.leader is not None and each.is_complete and each.index >= index - LAG_ENTRIES_MAX
    }
    _check_lag(report, "quorum", "the cluster state", ledger.configuration, current)
    await _probe_index_groups(services, report)
    await _probe_relay(services, report)


async def _probe_index_groups(services: Services, report: StopReport) -> None:
    await services.groups.read_barriers(deadline=deadline_in(ASK_S))  # an idle group may have outdated voters
    groups = {slot: hosted.group.status() for slot, hosted in services.groups.hosted.items()}
    current: dict[int, set[NodeId]] = {slot: set() for slot in groups}

    async def ask(node: NodeId) -> None:
        with suppress(FreecloudError):  # the node then counts as behind
            answer = await services.peers.call(node, POSITIONS, GroupPositionsRequest(), deadline=deadline_in(ASK_S))
            for each in answer.groups:
                is_whole = each.group in groups and each.is_complete and each.is_intact
                if is_whole and each.index >= groups[each.group].commit - LAG_ENTRIES_MAX:
                    current[each.group].add(node)

    voters = {voter for status in groups.values() for voter in status.configuration.all_voters()}
    async with trio.open_nursery() as nursery:
        for node in voters & report.present - {report.me}:
            nursery.start_soon(ask, node)
    for slot, status in groups.items():
        _check_lag(report, "files", "the index of the files", status.configuration, current[slot])


def _check_lag(
    report: StopReport, kind: StopKind, subject: str, configuration: Configuration, current: Collection[NodeId]
) -> None:
    voters = set(configuration.all_voters())
    others = voters & report.present - {report.me}
    behind = others.difference(current)
    if report.me in voters and behind and not is_quorum(configuration, [*others - behind]):
        report.wait(kind, f"{report.names(behind)} is catching up with {subject}")


async def _probe_relay(services: Services, report: StopReport) -> None:
    members = services.ledger.state.active_members()
    voters = [members[node].name for node in services.ledger.quorum().voters if node in members and node != report.me]
    if len(voters) < 2 or report.me not in members or not any(map(is_url, members[report.me].addresses)):
        return
    if not keeps_quorum_without(members[report.me].name, voters, (await collect_links(services))["links"]):
        why = "the other voters reach each other only through it"
        report.cost("quorum", f"the mesh takes no writes until this node returns, because {why}")


NODE_HOOKS = NodeHooks(check_stop=_check_quorums, probe_stop=_probe_quorums)

OPERATIONS = (
    Operation("GET", "/v1/daemon/can-stop", "read", "Check whether this node can stop now", get_stop_check, StopCheck),
)
