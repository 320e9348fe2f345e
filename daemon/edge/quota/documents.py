"""Describes a hosted node's traffic for the API."""

from __future__ import annotations

from consensus.ledger.features.traffic import NEVER_COUNTED
from consensus.ledger.ledger_state import LedgerState
from daemon.base.clock import wall_ms, when
from daemon.cluster import allowances
from daemon.cluster.allowances import shortages
from daemon.documents.nodes import NodeTraffic
from mesh.names import NodeId


def traffic_document(state: LedgerState, node_id: NodeId) -> NodeTraffic | None:
    """Describe a node's traffic in this month, or return None if it is not hosted."""
    if node_id not in state.hosted:
        return None
    record, now_ms = state.traffic.records.get(node_id, NEVER_COUNTED), wall_ms()
    return {
        "sent_bytes": record.sent_in_month(now_ms),
        "shared_bytes": allowances.used_bytes(state, node_id, now_ms),
        "forecast_bytes": allowances.forecast_bytes(state, node_id, now_ms),
        "allowance_bytes": allowances.allowance_bytes(state, node_id) or None,
        "allowance_from": "provider" if record.allowance_bytes is None else "user",
        "counted_at": when(record.counted_ms) if record.counted_ms else None,
        "partial": not record.is_whole,
        "repair_paused": allowances.is_repair_paused(state, node_id, now_ms),
    }


def quota_warnings(state: LedgerState) -> list[str]:
    """Return a warning for each allowance of hours or traffic that runs low."""
    if not state.hosted:
        return []
    return [f"{each.summary}; {each.hint}" for each in shortages(state, wall_ms())]
