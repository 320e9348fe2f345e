"""Combines the cluster state with the members' reports, for `status`, alerts and the list of volumes. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.raft.quorum import can_continue
from daemon.apps.volumes.mounts import running_users
from daemon.apps.volumes.stores.health import Health
from daemon.apps.volumes.warnings import absence, requires_replication
from daemon.cluster.core import NodeCore
from mesh.names import NodeId
from scheduler.planning.model import ClusterView
from scheduler.planning.placement import landscape_of
from scheduler.planning.standbys import failover_obstacle, placement_of
from scheduler.replication.model import hosts_of
from scheduler.replication.volume_model import NodeReport

Reports = Mapping[NodeId, NodeReport]


def healths_of(core: NodeCore, view: ClusterView, reports: Reports) -> dict[str, Health]:
    """Judge each app that has replicated volumes."""
    hosts, landscape = hosts_of(core.ledger.state), landscape_of(view)
    absences = {node: gone for node in hosts if (gone := absence(view, node))}
    return {
        app: Health(
            record,
            record.replication,
            hosts,
            reports,
            placement_of(view, record, landscape),
            absences,
            failover_obstacle(view, record),
            has_quorum=core.ledger.leader is not None,
            keeps_quorum=can_continue(core.ledger.configuration, hosts.keys() - absences.keys() - {record.node}),
            pair=core.ledger.pair,
            is_needed=bool(running_users(view, app)),
            is_required=requires_replication(view, record),
        )
        for app, record in sorted(view.volumes.items())
        if record.replication is not None
    }
