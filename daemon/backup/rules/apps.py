"""Saves apps with their releases. `daemon.backup.releases` restores them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Release
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Record, Stage, Step, as_text, required
from daemon.backup.releases import restore_release
from scheduler.manifest.manifest import decode_manifest


def _read(context: BackupContext) -> list[Record]:
    state = context.core.ledger.state
    return [("app", _app(state, app)) for _, app in sorted(state.apps.items())]


def _app(state: LedgerState, app: App) -> dict[str, Any]:
    """Describe an app with its releases. The command stores each release as an entry of its own, with its source."""
    releases = [release for (name, _), release in sorted(state.releases.items()) if name == app.name]
    has_command = decode_manifest(state.releases[app.name, app.current].manifest).release_command
    return {
        "name": app.name,
        "is_held": bool(has_command) and app.current not in state.runs.of(app.name).released,
        "current": app.current,
        "previous_stable": app.previous_stable,
        "replicas": app.replicas,
        "is_stopped": state.moves.is_stopped_by_user(app.name),
        "state": app.state.value,
        "reason": app.reason,
        "cron_slots": [{"job": job, "used_ms": used} for job, used in state.runs.of(app.name).slots],
        "releases": [_release(state, release) for release in releases],
    }


def _release(state: LedgerState, release: Release) -> dict[str, Any]:
    runs = state.runs.of(release.app)
    run, is_released = runs.release_run(release.number), release.number in runs.released
    completed = runs.count_completed(release.number)
    return {
        "number": release.number,
        "bundle": release.bundle,
        "bundle_bytes": release.bundle_bytes,
        "manifest": as_text(release.manifest),  # versioned; the text alone lacks the secrets that a deploy adds
        "manifest_text": release.manifest_text,
        "created_ms": release.created_ms,
        "is_released": is_released,
        "released_ms": run.ended_ms if run and is_released else 0,
        **({"completed": completed} if completed else {}),
    }


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    return {"apps": context.core.ledger.state.apps}


RULES = BackupRules(
    read={Stage.APPS: _read},
    steps={"release": Step(restore_release, required(app="object", release="object"))},
    contents=_contents,
)
