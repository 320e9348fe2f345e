"""Finds the nodes that have no room for copies of files, and those that have the only copies, from their gossip."""

from __future__ import annotations

from collections.abc import Iterable

from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from mesh.dataclass import dataclass
from mesh.names import NodeId
from storage.maintenance.shortfall import ONE_COPY, TWO_COPIES, refused_in
from storage.objects.service import Files
from storage.replication.placement import WRITE_QUORUM
from storage.replication.room import CopyKind


@dataclass(frozen=True, slots=True)
class RoomView:
    """The last reports of the always-on nodes, including those that are down now."""

    refused: dict[NodeId, CopyKind]  # the most important kind of copy that a node has no room for
    only_copies: set[NodeId]
    lacks_third_copies: bool


def room_view(core: NodeCore) -> RoomView:
    conditions: dict[NodeId, tuple[str, ...]] = {}
    for node_id, member in core.ledger.state.active_members().items():
        if member.is_always_on and (record := observed(core, node_id).record) is not None:
            conditions[node_id] = record.conditions
    if len(conditions) < 2:
        return RoomView({}, set(), False)  # a single node is not expected to make copies
    return RoomView(
        {node_id: kind for node_id, each in conditions.items() if (kind := refused_in(each)) is not None},
        {node_id for node_id, each in conditions.items() if ONE_COPY in each},
        any(TWO_COPIES in each for each in conditions.values()),
    )


def one_copy_buckets(files: Files) -> list[str]:
    """List the buckets that allow one copy, including system buckets."""
    return [bucket.name for bucket in files.indexes.available_buckets() if bucket.min_copies < WRITE_QUORUM]


def room_warnings(core: NodeCore) -> list[str]:
    """Return the warnings for `status` about copies that are missing for lack of room."""

    def names(nodes: Iterable[NodeId]) -> str:
        return ", ".join(sorted(core.ledger.state.members[node_id].name for node_id in nodes))

    view, warnings = room_view(core), []
    advice = "add a node or disk space, or see `freecloud storage status`"
    cause = f", because there is no room for more on {names(view.refused)}" if view.refused else ""
    if view.only_copies:
        warnings.append(f"some files have only one copy, on {names(view.only_copies)}{cause}; {advice}")
    if view.lacks_third_copies:
        warnings.append(f"some files have only two copies{cause}; {advice}")
    return warnings
