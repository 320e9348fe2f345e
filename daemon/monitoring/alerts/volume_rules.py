"""The alert rules for volumes. No I/O."""

from __future__ import annotations

from daemon.apps.volumes.warnings import NODE_DOWN, is_up, volume_warnings
from daemon.monitoring.alerts.findings import CRITICAL, WARNING, Finding, Observation
from scheduler.planning.model import ClusterView


def check_volumes(seen: Observation, view: ClusterView) -> None:
    for each in volume_warnings(view):
        seen.add(Finding(each.code, each.subject, CRITICAL if each.is_critical else WARNING, each.summary, each.hint))
    # A node that has just started must not resolve the alert only because it has not heard of the others yet.
    seen.unsure.update((NODE_DOWN, app) for app, record in view.volumes.items() if not is_up(view, record.node))
