"""The alert rules for volumes. No I/O."""

from __future__ import annotations

from consensus.ledger.features.volume_records import AppVolumes, Reason
from daemon.apps.volumes.warnings import DRAIN_STUCK, FULL, NODE_DOWN, PROBLEM, is_up, volume_warnings
from daemon.base.clock import when
from daemon.monitoring.alerts.findings import CRITICAL, PATIENT, SNAPSHOT_OVERDUE, WARNING, Finding, Observation
from scheduler.planning.model import ClusterView
from scheduler.volumes.steps import scheduled_specs, snapshot_interval_s, volumes_to_save

LATE_S_MAX = 3600.0
"""A snapshot is overdue when it is late by twice its interval, or by this much."""

FIRST_SNAPSHOT_PATIENCE = 30
"""The first snapshot copies everything, and the cluster state does not say when a volume was created."""


def check_volumes(seen: Observation, view: ClusterView) -> None:
    for each in volume_warnings(view):
        seen.add(Finding(each.code, each.subject, CRITICAL if each.is_critical else WARNING, each.summary, each.hint))
    for app, record in view.volumes.items():
        if not is_up(view, record.node):  # no alert resolves only because nothing is heard of the node
            seen.unsure.update((code, app) for code in (NODE_DOWN, PROBLEM, DRAIN_STUCK, SNAPSHOT_OVERDUE))
            seen.unsure.update((FULL, f"{app}/{volume.name}") for volume in record.volumes)
        elif overdue := _overdue_snapshot(view, record):
            seen.add(overdue)


def _overdue_snapshot(view: ClusterView, record: AppVolumes) -> Finding | None:
    app, current = record.app, (view.manifest_of(name, each.current) for name, each in view.apps.items())
    specs = scheduled_specs([each for each in current if each is not None and each.volume_app == app])
    if not (volumes := volumes_to_save(record, specs, Reason.SCHEDULE)):
        return None
    interval_s, oldest = snapshot_interval_s(volumes, specs), min(volumes, key=record.saved_ms)
    if not (saved_ms := record.saved_ms(oldest)):
        last, patience = "has none yet", FIRST_SNAPSHOT_PATIENCE
    elif (view.wall_ms - saved_ms) / 1000 > interval_s + min(2 * interval_s, LATE_S_MAX):
        last, patience = f"was last saved at {when(saved_ms)}", PATIENT
    else:
        return None
    summary = f"the snapshot of the volumes of {app} is overdue on {view.name_of(record.node)}: {oldest.name} {last}"
    hint = f"run `freecloud volumes snapshot {app}`, and see `freecloud volumes list {app}`"
    return Finding(SNAPSHOT_OVERDUE, app, WARNING, summary, hint, patience)
