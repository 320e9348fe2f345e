"""The alert rules for volumes. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from consensus.ledger.features.volume_records import AppVolumes, Reason
from daemon.apps.volumes.warnings import (
    DRAIN_STUCK,
    FULL,
    NO_STANDBY,
    NODE_DOWN,
    PROBLEM,
    STORE,
    WRITES_WAIT,
    VolumeWarning,
    is_up,
    volume_warnings,
)
from daemon.base.clock import when
from daemon.monitoring.alerts.findings import CRITICAL, PATIENT, SNAPSHOT_OVERDUE, WARNING, Finding, Observation
from scheduler.planning.model import ClusterView
from scheduler.volumes.steps import scheduled_specs, snapshot_interval_s, volumes_to_save

if TYPE_CHECKING:
    from daemon.apps.volumes.stores.health import Health

LATE_S_MAX = 3600.0
"""A snapshot is overdue when it is late by twice its interval, or by this much."""

FIRST_SNAPSHOT_PATIENCE = 30
"""The first snapshot copies everything, and the cluster state does not say when a volume was created."""


def check_volumes(seen: Observation, view: ClusterView) -> None:
    for each in volume_warnings(view):
        seen.add(_finding(each))
    for app, record in view.volumes.items():
        if not is_up(view, record.node):  # no alert resolves only because nothing is heard of the node
            seen.unsure.update((code, app) for code in (NODE_DOWN, PROBLEM, DRAIN_STUCK, SNAPSHOT_OVERDUE))
            seen.unsure.update((FULL, f"{app}/{volume.name}") for volume in record.volumes)
        elif overdue := _overdue_snapshot(view, record):
            seen.add(overdue)


def check_stores(seen: Observation, healths: Iterable[Health]) -> None:
    """Report the problems of replicated volumes. No alert resolves only because a member has stopped answering."""
    for health in healths:
        app = health.record.app
        for each in health.problems():
            seen.add(_finding(each))
        if not health.commits:
            seen.unsure.add((NO_STANDBY, app))
        if not health.answers(health.group.primary):
            seen.unsure.add((WRITES_WAIT, app))
        if not all(map(health.answers, health.group.members)):
            seen.unsure.add((STORE, app))


def _finding(warning: VolumeWarning) -> Finding:
    severity = CRITICAL if warning.is_critical else WARNING
    patience = PATIENT if warning.code == NO_STANDBY else 1  # a first copy takes time
    return Finding(warning.code, warning.subject, severity, warning.summary, warning.hint, patience)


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
