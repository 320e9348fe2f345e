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
    lines: int  # inbound and outbound bulk connections


def statistics_of(link: Link, now: float) -> PeerStatistics:
    lines = link.lines.open + link.lines_served
    return PeerStatistics(link.hello.node_id, link.dialled, now - link.opened_at, link.statistics(), lines)


@dataclass(frozen=True, slots=True)
class PeersStatistics:
    links: tuple[PeerStatistics, ...]
    strangers: BudgetStatistics
    strangers_refused: int  # connections with an unknown or missing certificate, or a wrong protocol
    dials: int
    dials_failed: int
    joins_admitted: int
    joins_refused: int
    notices_unsent: int
    carried: int  # links that this node is relaying now
    notices_dropped: int  # the unsent one-way messages that met a full queue
    calls_refused: int  # calls over their link's concurrency limit
    faults: tuple[tuple[str, int], ...]  # links and bulk connections closed for a protocol violation, by error code
