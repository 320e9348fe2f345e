"""Reports how far a part-time node's extra copies of files are behind, from this node's memory alone."""

from __future__ import annotations

from math import inf

from consensus.groups.state import GroupState
from daemon.base.clock import wall_ms
from daemon.cluster.core import NodeCore
from mesh.dataclass import dataclass
from mesh.names import NodeId
from storage.index.index_rules import PART


@dataclass(frozen=True, slots=True)
class FileLag:
    """The state of a part-time node's copies of files.

    Args:
        missing_chunks: 0 if it has every file, or the number that it last reported missing. None if it has never
            reported, or if files have changed since it had them all.
        is_full: Whether its disk had no room for the missing chunks.
        synced_ms: The wall time up to which it had every file; None if it never had.
    """

    missing_chunks: int | None
    is_full: bool
    synced_ms: int | None


def file_lag(core: NodeCore, node_id: NodeId) -> FileLag:
    """Compare a part-time node's last report with this node's object indexes. It works while that node sleeps."""
    report = core.ledger.state.layout.mirrored.get(node_id)
    if report is None:
        return FileLag(None, False, None)
    if report.missing or report.position < _position(core):
        return FileLag(report.missing or None, report.is_full, report.synced_ms or None)
    age_s = core.ledger.age()  # nothing has changed since, as far as this node has heard
    return FileLag(0, False, report.synced_ms if age_s == inf else max(report.synced_ms, wall_ms() - int(age_s * 1000)))


def _position(core: NodeCore) -> int:
    """Return this node's counterpart of `Mirrored.position`."""
    groups = [machine.part for machine in core.ledger.host.machines() if isinstance(machine, GroupState)]
    return sum(part.applied for part in (core.ledger.state.stored_parts[PART], *groups))
