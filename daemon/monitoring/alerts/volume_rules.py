"""The alert rules for volumes. No I/O."""

from __future__ import annotations

from daemon.apps.volumes.warnings import DRAIN_STUCK, FULL, NODE_DOWN, PROBLEM, is_up, volume_warnings
from daemon.monitoring.alerts.findings import CRITICAL, WARNING, Finding, Observation
from scheduler.planning.model import ClusterView


def check_volumes(seen: Observation, view: ClusterView) -> None:
    for each in volume_warnings(view):
        seen.add(Finding(each.code, each.subject, CRITICAL if each.is_critical else WARNING, each.summary, each.hint))
    for app, record in view.volumes.items():
        if not is_up(view, record.node):  # no alert resolves only because nothing is heard of the node
            seen.unsure.update((code, app) for code in (NODE_DOWN, PROBLEM, DRAIN_STUCK))
            seen.unsure.update((FULL, f"{app}/{volume.name}") for volume in record.volumes)
