"""Describes nodes whose provider stops idle containers, for the API: sleep state, hours awake, and warnings."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from consensus.ledger.features.sleep import NEVER_SLEPT, Phase
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Assignment
from daemon.base.clock import wall_ms, when
from daemon.cluster.allowances import HOUR_MS, forecast_hours, shared_hours
from daemon.documents.nodes import NodeSleep
from daemon.edge.sleep.service import SleepService
from daemon.edge.untrusted.order_contents import permitted_replicas
from mesh.names import NodeId
from scheduler.manifest.manifest import AppKind
from scheduler.providers.catalog import PROVIDERS


def sleep_document(state: LedgerState, service: SleepService, node_id: NodeId) -> NodeSleep | None:
    """Describe a node's sleep, or return None if it does not sleep."""
    status, hosted = service.status(node_id), state.hosted.get(node_id)
    if status is None or hosted is None:
        return None
    provider = PROVIDERS.get(hosted.provider)
    record, now_ms = state.sleep.records.get(node_id, NEVER_SLEPT), wall_ms()
    is_recorded = record.index and record.phase.value == status
    kept_by: Literal["relay", "worker"] | None = "relay" if service.is_relaying(node_id) else None
    if status == "awake" and _workers(state, node_id):
        kept_by = "worker"
    return {
        "state": status,
        "since": when(record.since_ms) if is_recorded else None,
        "reason": record.reason if is_recorded and record.phase is not Phase.ASLEEP else "",
        "paused": service.is_paused(node_id),
        "kept_awake_by": kept_by,
        "awake_hours": round(record.awake_ms_in_month(now_ms) / HOUR_MS, 2),
        "shared_hours": round(shared_hours(state, hosted.provider, now_ms), 2),
        "free_hours": (provider.free_hours or None) if provider else None,
        "forecast_hours": forecast_hours(state, node_id, now_ms),
    }


def fell_asleep_unhealthy(state: LedgerState, assignment: Assignment) -> bool:
    record = state.sleep.records.get(assignment.node, NEVER_SLEPT)
    was_there = record.phase is Phase.ASLEEP and assignment.index < record.index
    return was_there and assignment.index not in record.last.healthy


def sleep_warnings(state: LedgerState, service: SleepService) -> Iterator[str]:
    """Yield a warning for each node that cannot sleep or did not wake."""
    nodes = sorted(state.sleep.nodes, key=lambda node_id: state.members[node_id].name)
    for node_id in nodes:
        name = state.members[node_id].name
        if service.status(node_id) == "failed":
            yield f"{name} did not wake; check its service at the provider, then run `freecloud nodes wake {name}`"
        elif service.status(node_id) == "awake" and (workers := _workers(state, node_id)):
            yield f"{name} stays awake and uses up free hours, because it runs the worker {workers[0]}"
        elif service.is_relaying(node_id):
            yield f"{name} stays awake and uses up free hours, because it relays a link; see `freecloud nodes links`"


def _workers(state: LedgerState, node_id: NodeId) -> list[str]:
    return [each.app for each, manifest in permitted_replicas(state, node_id) if manifest.kind is AppKind.WORKER]
