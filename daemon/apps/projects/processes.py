"""Finds the processes of an app. Each is an app of its own, whose manifest names its main app. No I/O."""

from __future__ import annotations

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release, ReleaseState
from daemon.apps.projects import UNFINISHED_PREFIX
from scheduler.manifest.manifest import Manifest, decode_manifest, process_app


def current_release(state: LedgerState, app: str) -> Release:
    return state.releases[app, state.apps[app].current]


def releases_of(state: LedgerState, app: str) -> list[Release]:
    """List an app's stored releases, newest first."""
    return [state.releases[key] for key in sorted((key for key in state.releases if key[0] == app), reverse=True)]


def main_app_of(state: LedgerState, app: str) -> str:
    """Return the app of which this one is a process, or ""."""
    return decode_manifest(current_release(state, app).manifest).main_app if app in state.apps else ""


def process_apps(state: LedgerState, main: str) -> list[str]:
    """List the apps of an app's processes, including those that were stopped because it no longer lists them."""
    return sorted(app for app in state.apps if main_app_of(state, app) == main)


def listed_apps(manifest: Manifest) -> dict[str, str]:
    """Map the app of each process that a manifest lists to the name of that process."""
    return {process_app(manifest.name, name): name for name, _ in manifest.processes}


def running_processes(state: LedgerState, manifest: Manifest) -> dict[str, str]:
    """Return those of `listed_apps` that exist as processes of this app."""
    return {app: name for app, name in listed_apps(manifest).items() if main_app_of(state, app) == manifest.name}


def drift_warnings(state: LedgerState, manifest: Manifest) -> list[str]:
    """Warn of a process that has other code or other files than its main app, unless a release is under way."""
    app, main = manifest.name, state.apps.get(manifest.main_app)
    if main is None:
        return [f"its main app {manifest.main_app} does not exist, so it lacks that app's secrets"]
    if main.state is not ReleaseState.STABLE or UNFINISHED_PREFIX + main.name in state.secrets:
        return []
    release = current_release(state, main.name)
    if current_release(state, app).bundle != release.bundle:
        return [f"it runs other code than {main.name}; deploy {main.name} again"]
    return _volume_warnings(state, manifest, decode_manifest(release.manifest))


def _volume_warnings(state: LedgerState, process: Manifest, main: Manifest) -> list[str]:
    if not main.volumes or process.volume_app == main.name or process.discards_files:
        return []
    from scheduler.main_volumes import sharing_obstacle

    app, what = process.name, f"it does not see the volumes of {main.name}"
    if "volumes" in dict(process.stored):
        return []
    if process.volumes:
        cure = f"export its volumes, run `freecloud apps remove {app}` and `freecloud apps purge {app}`, and deploy"
        return [f"{what}, because it has data of its own; to change that, {cure}"]
    if why := sharing_obstacle(state, process, main):
        return [f"{what}, because {why}; if it does not need them, run `freecloud apps set {app} 'volumes={{}}'`"]
    return [f"{what}; deploy {main.name} again once all nodes are upgraded"]
