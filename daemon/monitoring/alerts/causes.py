"""Finds the node whose own report an alert repeats. Such an alert stays open while that node is silent. No I/O."""

from __future__ import annotations

from consensus.ledger.ledger_state import LedgerState

ABOUT_A_NODE = ("disk-full", "postgres-archive", "postgres-disk-full", "postgres-lag", "postgres-member")
ABOUT_VOLUMES = ("snapshot-overdue", "volume-full", "volume-problem", "volume-stuck")


def reporting_node(state: LedgerState, code: str, subject: str) -> str:
    """Return the name of the node without which the alert's own hint cannot be followed, or ""."""
    if code in ABOUT_A_NODE:
        return subject
    record = state.volumes.apps.get(subject.partition("/")[0]) if code in ABOUT_VOLUMES else None
    return "" if record is None else state.members[record.node].name
