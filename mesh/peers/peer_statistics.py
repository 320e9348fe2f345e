"""Link statistics for `freecloud status` and the metrics."""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.link.link import Link
from mesh.link.mux_events import MuxStatistics
from mesh.names import NodeId
from mesh.security.handshake_limits import BudgetStatistics


@dataclass(frozen=True, slots=True)
class PeerStatistics:
    node_id: NodeId
    dialled: bool
    age_s: float
    link: MuxStatistics
    bulk_connections: int  # inbound and outbound bulk connections


def statistics_of(link: Link, now: float) -> PeerStatistics:
    bulk_connections = link.bulk_pool.open_count + link.bulk_connections_served
    return PeerStatistics(link.hello.node_id, link.dialled, now - link.opened_at, link.statistics(), bulk_connections)


@dataclass(frozen=True, slots=True)
class PeersStatistics:
    links: tuple[PeerStatistics, ...]
    unauthenticated: BudgetStatistics
    unknown_peers_refused: int  # connections with an unknown or missing certificate, or a wrong protocol
    dials: int
    dials_failed: int
    joins_admitted: int
    joins_refused: int
    oneways_unsent: int
    relayed: int  # links that this node is relaying now
    oneways_dropped: int  # the unsent one-way messages that met a full queue
    calls_refused: int  # calls over their link's concurrency limit
    faults: tuple[tuple[str, int], ...]  # links and bulk connections closed for a protocol violation, by error code
