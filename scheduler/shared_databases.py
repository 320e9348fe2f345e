"""Checks for apps that share another app's SQL database, through `database: OTHER_APP` in their manifest.

The other app must own a database, and must outlive the apps that use it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from consensus.ledger.records import App, ReleaseState
from mesh.errors import MissingError, RefusedError
from scheduler.manifest.manifest import DATABASE, ENGINE, Manifest, decode_manifest

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState


def check_shared_database(state: LedgerState, manifest: Manifest) -> None:
    """Check that the app whose database this manifest names has one of its own.

    Raises:
        MissingError: That app does not exist, or has no database of its own.
    """
    if manifest.engine and ENGINE + manifest.engine not in state.secrets:  # a deploy creates it, a rollback does not
        what, hint = f"{manifest.name} cannot use the engine {manifest.engine}", "attach it, and deploy the app again"
        raise MissingError(what, why="it was detached", hint=hint)
    name = manifest.database_app
    if name in ("", manifest.name):
        return
    what = f"{manifest.name} cannot use the database of {name}"
    owner = state.apps.get(name)
    if owner is None:
        hint = f"deploy {name} with `database: true` first, or check `database` in app.yaml"
        raise MissingError(what, why=f"app {name!r} not found", hint=hint)
    shared = decode_manifest(state.releases[name, owner.current].manifest)
    if shared.engine:
        hint = f"set `database: {{engine: {shared.engine}}}` in app.yaml"
        raise MissingError(what, why=f"{name} uses the attached database {shared.engine}", hint=hint)
    used = shared.database_app
    if used not in ("", name):
        raise MissingError(what, why=f"{name} uses the database of {used}", hint=f"set `database: {used}` in app.yaml")
    if not used or DATABASE + name not in state.secrets:
        raise MissingError(what, why=f"{name} has no database", hint=f"deploy {name} with `database: true` first")


def check_removable(state: LedgerState, name: str) -> None:
    """Check that no other app uses this app's database role, which is disabled when the app is removed.

    Raises:
        RefusedError: Other apps use it; they are named.
    """
    users = [app.name for _, app in sorted(state.apps.items()) if app.name != name and _uses(state, app, name)]
    if users and name in state.apps:
        raise RefusedError(
            f"cannot remove app {name}",
            why=f"its database is used by {', '.join(users)}",
            hint=f"remove the apps that use it, or deploy them without `database: {name}`",
            code="app.database-shared",
        )


def engine_warnings(state: LedgerState, manifest: Manifest) -> list[str]:
    """Warn if deploying this manifest points an app at another database than its current release uses."""
    app = state.apps.get(manifest.name)
    if app is None or not manifest.database_app:
        return []
    current = decode_manifest(state.releases[app.name, app.current].manifest)
    if not current.database_app or current.engine == manifest.engine:
        return []
    old, new = (each.engine or "freecloud" for each in (current, manifest))
    return [f"{app.name} now uses the database {new}, but its data stays in {old}; see `freecloud db backup`"]


def apps_on_engine(state: LedgerState, engine: str) -> list[str]:
    """List the apps whose DATABASE_URL names this attached database."""
    apps = sorted(state.apps.items())
    return [name for name, app in apps if any(manifest.engine == engine for manifest in _in_use(state, app))]


def _uses(state: LedgerState, app: App, owner: str) -> bool:
    return any(manifest.database_app == owner for manifest in _in_use(state, app))


def _in_use(state: LedgerState, app: App) -> list[Manifest]:
    """List the current release and, until that is stable, the one that still serves."""
    numbers = (app.current,) if app.state is ReleaseState.STABLE else (app.current, app.previous_stable)
    releases = (state.releases.get((app.name, number)) for number in numbers)
    return [decode_manifest(release.manifest) for release in releases if release]
