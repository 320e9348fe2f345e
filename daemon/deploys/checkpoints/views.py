"""Describes checkpoints for the API and for `status`."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.projects.checkpoints import WEEK_MS, Checkpoint, Reason, latest_of
from daemon.apps.projects.ownership import all_groups
from daemon.base.clock import wall_ms, when
from daemon.deploys.checkpoints.confirmations import unconfirmed_documents, unconfirmed_secrets
from daemon.deploys.checkpoints.history import read_checkpoints
from daemon.deploys.checkpoints.pending import pending_groups, read_pending
from daemon.deploys.components import AppComponents
from daemon.documents.checkpoints import AppHistory
from daemon.documents.projects import ProjectCheckpoint
from daemon.documents.removed_apps import RestorableApp

TITLES: Mapping[Reason, str] = {
    "deploy": "before a deploy",
    "rollback": "before a restore",
    "settings": "before a change of settings or secrets",
    "removal": "before the removal",
    "daily": "daily",
    "manual": "on request",
    "copy": "from a backup",
}


def checkpoint_document(state: LedgerState, checkpoint: Checkpoint) -> ProjectCheckpoint:
    data = [f"the volumes of {app}" for app, each in checkpoint.volumes.items() if each.snapshot or each.uploads]
    data += [f"the PostgreSQL database {name}" for name in checkpoint.databases]
    data += [f"the built-in database of {app}" for app in checkpoint.tables]
    data += [f"the bucket {name}" for name in checkpoint.buckets]
    return {
        "number": checkpoint.number,
        "created_at": when(checkpoint.moment_ms),
        "before": checkpoint.reason,
        "title": TITLES[checkpoint.reason],
        "releases": {app: each.release for app, each in checkpoint.apps.items()},
        "data": data,
        "gaps": [*checkpoint.gaps, *_expired_parts(state, checkpoint)],
    }


def _expired_parts(state: LedgerState, checkpoint: Checkpoint) -> list[str]:
    parts = []
    for app, saved in checkpoint.volumes.items():
        record = state.volumes.apps.get(saved.source or app)
        is_stored = record is not None and record.repository == saved.repository and record.snapshot(saved.snapshot)
        if saved.snapshot and not is_stored:
            parts.append(f"the snapshot of {app} is gone")
    is_old = wall_ms() - checkpoint.created_ms > WEEK_MS
    for name, database in checkpoint.databases.items():
        if not database.dump and (is_old or not database.lsn):
            parts.append(f"the PostgreSQL database {name} has expired")
    return parts


def history_document(services: AppComponents, group: str) -> AppHistory:
    state, history = services.ledger.state, read_checkpoints(services, group)
    return {
        "name": group,
        "apps": sorted(all_groups(state).get(group, ())),
        "checkpoints": [checkpoint_document(state, each) for each in reversed(history) if each.reason != "copy"],
        "default": latest_of(history) or None,
        "unconfirmed_secrets": unconfirmed_secrets(services, group),
        "unconfirmed": unconfirmed_documents(services, group),
    }


def restorable_documents(services: AppComponents) -> list[RestorableApp]:
    """List the removed groups that a restore can bring back."""
    state, documents = services.ledger.state, list[RestorableApp]()
    for group, history in sorted(services.checkpoints.all().items()):
        removals = {app: each for each in history if each.reason == "removal" and each.state for app in each.apps}
        if removed := {app: each for app, each in removals.items() if app not in state.apps}:
            last = max(removed.values(), key=lambda each: each.number)
            documents.append(
                {"name": group, "apps": sorted(removed), "checkpoint": last.number, "removed_at": when(last.created_ms)}
            )
    return documents


def checkpoint_warnings(services: AppComponents) -> list[str]:
    groups, warnings = all_groups(services.ledger.state), []
    for group, history in sorted(services.checkpoints.all().items()):
        last = next((each for each in reversed(history) if each.reason in ("daily", "manual")), None)
        if group in groups and last is not None and last.gaps:
            warnings.append(f"the last checkpoint of {group} is incomplete: {last.gaps[0]}")
    for group, error in sorted(services.checkpoints.damaged.items()):
        warnings.append(f"cannot read the checkpoints of {group}: {error.why or error.what}")
    for group in pending_groups(services):
        if (pending := read_pending(services, group)) is not None and (pending.error or pending.attempts):
            action = f"the {pending.request.noun} of {pending.request.original or group}"
            if pending.error:
                warnings.append(f"{action} failed, and left it stopped: {pending.error}; repeat the command")
            else:
                warnings.append(f"{action} was interrupted, and the mesh is finishing it")
    return warnings
