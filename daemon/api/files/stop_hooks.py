"""Checks that files stay readable, and have their copies, if this node stops."""

from __future__ import annotations

from consensus.ledger.records import MemberStatus
from consensus.ledger.voters import is_stopping
from daemon.api.services import NodeHooks, Services
from daemon.cluster.stop_report import StopReport
from daemon.files.room import room_view
from mesh.names import NodeId
from storage.replication.placement import WRITE_QUORUM


def _has_files(services: Services) -> bool:
    indexes = services.files.indexes
    return bool(indexes.unavailable()) or any(each.objects or each.old_versions for each in indexes.available_buckets())


def _check_stop(services: Services, report: StopReport) -> None:
    """Require the other holders of this node's partitions, because a write may have reached only two of three."""
    state = services.ledger.state
    table, members = state.layout.table, state.active_members()
    if table is None or report.me not in table.nodes or len(members) == 1 or not _has_files(services):
        return
    expected = {
        node
        for node, member in members.items()
        if not member.is_part_time and (member.status is not MemberStatus.DRAINING or is_stopping(member))
    }
    own, absent = table.nodes.index(report.me), set[NodeId]()
    for holders, incoming in {(place.holders, place.incoming) for place in table.places}:
        others = expected.intersection(table.nodes[each] for each in holders if each != own)
        if incoming and own in holders + incoming:
            report.wait("files", "files are being moved between nodes")
        elif own in holders and len(holders) == 1:
            report.cost("files", "files are unavailable until this node returns, because it is their only holder")
        elif own in holders and len(others & report.present) < min(WRITE_QUORUM, len(others)):
            absent |= others - report.present
    room = room_view(services)
    if report.me in room.only_copies:
        report.cost("files", "some files are unavailable until this node returns, because it has their only copy")
    if room.lacks_third_copies:  # the two copies may be on any nodes
        absent |= {node for node in expected if members[node].is_always_on} - report.present
    if absent:
        report.needs("files", "without this node some files could be unreadable", absent)


async def _probe_stop(services: Services, report: StopReport) -> None:
    """Wait for the repair of the copies that running nodes have missed. A full disk would never take them."""
    state = services.ledger.state
    if state.layout.table is None or report.me not in state.layout.table.nodes:
        return
    holders = report.present.intersection(state.layout.table.nodes)
    takers = {node for node, offer in state.layout.capacities.items() if offer.has_room} & holders - {report.me}
    backlogs = await services.repair_backlog.of(holders)
    missing = [each for backlog in backlogs.values() for each in backlog.missing if each.node_id in takers]
    if lacking := {each.node_id for each in missing if each.copies}:
        report.wait("files", f"missing copies of files are being restored on {report.names(lacking)}")


NODE_HOOKS = NodeHooks(check_stop=_check_stop, probe_stop=_probe_stop)
