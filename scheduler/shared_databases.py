"""The rules of `database: OTHER_APP`: the other app must own a database, and must outlive the apps that use it."""

from __future__ import annotations

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, ReleaseState
from mesh.errors import MissingError, RefusedError
from scheduler.manifest.manifest import DATABASE, Manifest, decode_manifest


def check_shared_database(state: LedgerState, manifest: Manifest) -> None:
    """Check that the app whose database this manifest names has one of its own.

    Raises:
        MissingError: That app does not exist, or has no database of its own.
    """
    name = manifest.database_app
    if name in ("", manifest.name):
        return
    what = f"{manifest.name} cannot use the database of {name}"
    owner = state.apps.get(name)
    if owner is None:
        hint = f"deploy {name} with `database: true` first, or check `database` in app.yaml"
        raise MissingError(what, why=f"app {name!r} not found", hint=hint)
    used = decode_manifest(state.releases[name, owner.current].manifest).database_app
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


def _uses(state: LedgerState, app: App, owner: str) -> bool:
    """Check the current release and, until that is stable, the one that still serves."""
    numbers = (app.current,) if app.state is ReleaseState.STABLE else (app.current, app.previous_stable)
    releases = (state.releases.get((app.name, number)) for number in numbers)
    return any(release and decode_manifest(release.manifest).database_app == owner for release in releases)
