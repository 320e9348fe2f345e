"""The parts of `status` that say which nodes the mesh can lose, and how far part-time nodes are behind."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from math import inf

import trio

from consensus.ledger.records import Member
from consensus.raft.messages import Configuration
from consensus.raft.quorum import can_continue
from daemon.api.cluster.stop_check import check_stop
from daemon.api.services import Services
from daemon.base.clock import wall_ms
from daemon.base.tasks import failed_check
from daemon.cluster.member_status import live_members, observed
from daemon.cluster.own_record import INDEX_STEP
from daemon.cluster.roles import BATTERY, count_absences, suggestion
from daemon.cluster.stop_report import StopReport
from daemon.documents.status import PartTimeCopy, Status, Tolerance, VolumeLoss
from daemon.files.part_time import file_lag
from daemon.files.room import room_view
from mesh.names import NodeId
from mesh.transports.address import is_url

POSITION_S = 120.0
"""A connected node that has not pulled the log from this one for so long follows another node."""


def add_availability(services: Services, status: Status) -> None:
    members, live = services.ledger.state.active_members(), live_members(services)
    if services.ledger.leader is not None:
        status["tolerance"] = _tolerance(services, members, live, _can_stop(services, status))
    part_time = sorted((member for member in members.values() if member.is_part_time), key=lambda each: each.name)
    if part_time:
        status["part_time"] = [_copy(services, member, member.node_id in live) for member in part_time]
    if suggestions := [*_suggestions(services, members), *_volume_hints(services)]:
        status["suggestions"] = suggestions


def needed_nodes(
    groups: Sequence[Configuration], live: Collection[NodeId], relayed: Mapping[NodeId, Collection[NodeId]]
) -> set[NodeId]:
    """Return the nodes whose failure would end the work of a Raft group: its quorum, or its main node.

    Args:
        relayed: For each relay that no other can replace, the nodes that are reached only through it.
    """
    needed = set()
    for group in groups:
        if can_continue(group, [*live]):
            for node in {*group.all_voters(), *relayed}.intersection(live):
                if not can_continue(group, [*set(live).difference([node], relayed.get(node, ()))]):
                    needed.add(node)
    return needed


def _tolerance(services: Services, members: Mapping[NodeId, Member], live: set[NodeId], can_stop: bool) -> Tolerance:
    groups = [services.ledger.configuration, *(each.group.configuration for each in services.groups.hosted.values())]
    relayed: dict[NodeId, list[NodeId]] = {}
    if sum(any(map(is_url, members[node].addresses)) for node in live) < 2:  # another gateway would take over
        for node in services.peers.linked():
            if (via := services.peers.path_status(node).relay) is not None:
                relayed.setdefault(via, []).append(node)
    needed = needed_nodes(groups, live, relayed)
    spare = [len(live & group.voters) - (len(group.voters) // 2 + 1) for group in groups]
    if (postgres := services.postgres.health()) is not None:
        needed |= postgres.needed & live
        spare += [1] * bool(postgres.server.replicas)
    room = room_view(services)
    only_copies = room.only_copies & live
    if room.lacks_third_copies:
        always_on = {node for node, member in members.items() if member.is_always_on}
        if always_on - live:  # any of the others may have the one copy that is still reachable
            only_copies |= always_on & live
        spare.append(1)
    if only_copies:
        spare.append(0)
    losses, volumes_need = list[VolumeLoss](), set[NodeId]()
    if services.ledger.state.volumes.apps:
        from daemon.api.volumes.losses import volume_losses

        losses, volumes_need = volume_losses(services, live)
    if any(each.replication is not None for each in services.ledger.state.volumes.apps.values()):
        spare.append(1)
    dispensable = live - needed - only_copies - volumes_need
    tolerance: Tolerance = {
        "can_lose": sorted(members[node].name for node in dispensable if members[node].trusted),
        "can_stop": can_stop,
        "needs": sorted(members[node].name for node in needed),
        "failures": max(0, min(spare)),
        "files_need": sorted(members[node].name for node in only_copies),
    }
    if losses:
        tolerance["volumes"] = losses
    if volumes_need:
        tolerance["volumes_need"] = sorted(members[node].name for node in volumes_need)
    return tolerance


def _can_stop(services: Services, status: Status) -> bool:
    """Check from memory. A feature that fails adds a warning, and must not take `status` with it."""
    try:
        return check_stop(services, StopReport(services))["can_stop"]
    except Exception as error:
        status["warnings"].append(failed_check("this node for a stop", error))
        return False


def _copy(services: Services, member: Member, is_live: bool) -> PartTimeCopy:
    ledger, files = services.ledger, file_lag(services, member.node_id)
    if member.node_id == services.identity.node_id:
        is_connected = ledger.leader is not None
        away_s, entries = ledger.age(), 0 if is_connected else None
    else:
        is_connected = is_live
        away_s, entries = _away_s(services, member), _entries_behind(services, member, is_live)
    return {
        "name": member.name,
        "is_connected": is_connected,
        "behind_s": 0.0 if is_connected else None if away_s == inf else round(away_s, 1),
        "entries_behind": entries,
        "missing_chunks": files.missing_chunks,
        "stale_shards": services.shards.part_time_lag(member.node_id),
        "is_full": files.is_full,
    }


def _away_s(services: Services, member: Member) -> float:
    """Return the time since a node was last heard. After a restart, only the cluster state knows when it left."""
    heard_s, out = observed(services, member.node_id).heard_s, services.ledger.state.outs.get(member.node_id)
    out_s = None if out is None else max(0.0, (wall_ms() - out.since_ms) / 1000)
    return max((each for each in (heard_s, out_s) if each is not None), default=inf)


def _entries_behind(services: Services, member: Member, is_live: bool) -> int | None:
    """Count exactly if the node pulls the log from this one. Otherwise use the rounded index that it gossips."""
    applied, record = services.ledger.state.applied, observed(services, member.node_id).record
    gossiped = -1 if record is None else record.ledger_index
    index, asked_at = services.ledger.host.observer_positions.get(member.node_id, (-1, -inf))
    if index >= max(0, gossiped) and (not is_live or trio.current_time() - asked_at < POSITION_S):
        return max(0, applied - index)
    if record is None:
        return None
    return 0 if is_live and applied - gossiped < 2 * INDEX_STEP else max(0, applied - gossiped)


def _suggestions(services: Services, members: Mapping[NodeId, Member]) -> list[str]:
    def battery(node: NodeId) -> bool:
        record = observed(services, node).record
        return record is not None and BATTERY in record.conditions

    me, always_on = services.identity.node_id, sum(member.is_always_on for member in members.values())
    # A machine that is away itself sees the others go down.
    is_steady = me in members and members[me].is_always_on and not battery(me)
    found = []
    for node in services.ledger.quorum().voters:
        if node in members and members[node].is_always_on and observed(services, node).state != "down":
            absences = count_absences(services.gossip.history(node), wall_ms()) if is_steady and node != me else 0
            found.append(suggestion(members[node].name, battery=battery(node), absences=absences, always_on=always_on))
    return sorted(filter(None, found))


def _volume_hints(services: Services) -> list[str]:
    if not services.ledger.state.volumes.apps:
        return []
    from daemon.api.volumes.losses import replication_hints

    return replication_hints(services)
