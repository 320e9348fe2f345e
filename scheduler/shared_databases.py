"""Checks for apps that share another app's SQL database, through `database: OTHER_APP` in their manifest.

The other app must own a database, and must outlive the apps that use it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from consensus.ledger.records import App, ReleaseState
from mesh.errors import MissingError, RefusedError
from scheduler.manifest.manifest import DATABASE, DIRECT, ENGINE, POSTGRES, Manifest, decode_manifest

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

BUILT_IN = "freecloud"
"""The built-in engine's database, in which each app has a schema."""

NOT_DIRECT = "instance.not-direct"
MANAGED_NOT_DIRECT = "it is on the mesh's own PostgreSQL server, which only trusted nodes reach"


def check_direct(state: LedgerState, manifest: Manifest) -> None:
    """Raise RefusedError if a manifest asks for a server's own URL, and no admin has allowed that."""
    engine = manifest.engine
    if not manifest.is_direct or DIRECT + engine in state.secrets:
        return
    why, hint = "no admin has allowed that", f"run `freecloud db attach {engine} --allow-direct`, or remove `direct`"
    if engine in state.postgres.databases:
        why, hint = MANAGED_NOT_DIRECT, "remove `direct`, or name an attached database"
    raise RefusedError(f"{manifest.name} cannot use {engine} directly", why=why, hint=hint, code=NOT_DIRECT)


def check_shared_database(state: LedgerState, manifest: Manifest) -> None:
    """Check that the app whose database this manifest names has one of its own.

    Raises:
        MissingError: That app does not exist, or has no database of its own.
    """
    check_engine_owner(state, manifest.name, manifest.engine)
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
        hint = "for PostgreSQL, write `database: {engine: postgres}`" if name in (POSTGRES, "postgresql") else hint
        raise MissingError(what, why=f"app {name!r} not found", hint=hint)
    shared = decode_manifest(state.releases[name, owner.current].manifest)
    if shared.engine:
        hint = f"set `database: {{engine: {shared.engine}}}` and `shares_data_with: [{name}]` in app.yaml"
        raise MissingError(what, why=f"{name} uses the attached database {shared.engine}", hint=hint)
    used = shared.database_app
    if used not in ("", name):
        raise MissingError(what, why=f"{name} uses the database of {used}", hint=f"set `database: {used}` in app.yaml")
    if not used or DATABASE + name not in state.secrets:
        raise MissingError(what, why=f"{name} has no database", hint=f"deploy {name} with `database: true` first")


def check_removable(state: LedgerState, name: str, along_with: Collection[str] = ()) -> None:
    """Check that no other app uses this app's database role, which is disabled when the app is removed.

    Args:
        along_with: Apps that are removed first.

    Raises:
        RefusedError: Other apps use it; they are named.
    """
    others = (app for _, app in sorted(state.apps.items()) if app.name != name and app.name not in along_with)
    users = [app.name for app in others if _uses(state, app, name)]
    if users and name in state.apps:
        raise RefusedError(
            f"cannot remove app {name}",
            why=f"its database is used by {', '.join(users)}",
            hint=f"remove the apps that use it, or deploy them without `database: {name}`",
            code="app.database-shared",
        )


def check_engine_owner(state: LedgerState, app: str, engine: str) -> None:
    """Raise RefusedError if an app names another app's database on the managed server as its engine."""
    database = state.postgres.databases.get(engine)
    if database is not None and database.app not in ("", app):
        why, hint = f"it is the database of {database.app}", f"to share it, write `database: {database.app}`"
        raise RefusedError(f"{app} cannot use the engine {engine}", why=why, hint=hint, code="postgres.not-owner")


def check_binding(state: LedgerState, manifest: Manifest) -> None:
    """Raise MissingError if a release would get the built-in engine although it or its app has chosen PostgreSQL."""
    is_built_in = manifest.has_database and not (manifest.engine or manifest.wants_postgres)
    if is_built_in and manifest.name in state.postgres.unbound_apps:
        what, why = f"{manifest.name} cannot return to the built-in engine", "its PostgreSQL database was dropped"
        hint = "deploy it with `database: {engine: NAME}`, or remove the app first"
        raise MissingError(what, why=why, hint=hint)
    if manifest.wants_postgres and state.postgres.database_of(manifest.name) is None:
        what, hint = f"{manifest.name} cannot use PostgreSQL", "deploy the app again to get a new, empty one"
        raise MissingError(what, why="its database was dropped", hint=hint)


def bound_database(state: LedgerState, secrets: Sequence[str]) -> str:
    """Return the managed database that a release with these secrets gets through a binding; "" if it gets none."""
    if any(name.startswith(ENGINE) for name in secrets):
        return ""
    owner = next((name.removeprefix(DATABASE) for name in secrets if name.startswith(DATABASE)), "")
    database = state.postgres.database_of(owner)
    return "" if database is None else database.name


def database_name(state: LedgerState, manifest: Manifest) -> str:
    """Return the database in a release's DATABASE_URL; "" if it has none."""
    if not manifest.database_app:
        return ""
    return manifest.engine or bound_database(state, manifest.secrets) or BUILT_IN


def engine_warnings(state: LedgerState, manifest: Manifest) -> list[str]:
    """Warn if deploying this manifest points an app at another database than its current release uses."""
    app, new, warnings = state.apps.get(manifest.name), database_name(state, manifest), []
    if manifest.has_database and not manifest.wants_postgres and bound_database(state, manifest.secrets):
        warnings.append(
            f"{manifest.name} keeps its PostgreSQL database; write `database: {{engine: postgres}}` to say so"
        )
    if app is None or not new:
        return warnings
    current = decode_manifest(state.releases[app.name, app.current].manifest)
    if (old := database_name(state, current)) not in ("", new):
        warnings.append(
            f"{app.name} now uses the database {new}, but its data stays in {old}; see `freecloud db backup`"
        )
        for other in sorted(state.apps.keys() - {app.name}):
            if manifest.engine and _uses(state, state.apps[other], app.name):
                cure = f"deploy it with `database: {{engine: {new}}}` too"
                warnings.append(f"{other} shared the database of {app.name}, and stays on {old}; {cure}")
    return warnings


def databases_in_use(state: LedgerState, app: str) -> set[str]:
    """Return the databases that an app's replicas may have in DATABASE_URL."""
    running = {(app, each.release) for each in state.assignments.values() if each.app == app} & state.releases.keys()
    manifests = [decode_manifest(state.releases[key].manifest) for key in running]
    manifests += manifests_in_use(state, state.apps[app]) if app in state.apps else []
    return {database_name(state, manifest) for manifest in manifests} - {""}


def apps_on_database(state: LedgerState, name: str) -> list[str]:
    """List the apps whose DATABASE_URL names this database, as their engine or through a binding."""
    return [app for app in sorted(state.apps) if name in databases_in_use(state, app)]


def scratch_limits(state: LedgerState) -> dict[str, int]:
    """Return the number of scratch databases that each managed database may have, unless it is 0."""
    limits: dict[str, int] = {}
    for manifest in (manifest for app in state.apps.values() for manifest in manifests_in_use(state, app)):
        if manifest.scratch_databases and (name := database_name(state, manifest)) in state.postgres.databases:
            limits[name] = max(manifest.scratch_databases, limits.get(name, 0))
    return limits


def apps_on_engine(state: LedgerState, engine: str) -> list[str]:
    """List the apps whose DATABASE_URL names this attached database."""
    apps = sorted(state.apps.items())
    return [name for name, app in apps if any(manifest.engine == engine for manifest in manifests_in_use(state, app))]


def _uses(state: LedgerState, app: App, owner: str) -> bool:
    return any(manifest.database_app == owner for manifest in manifests_in_use(state, app))


def manifests_in_use(state: LedgerState, app: App) -> list[Manifest]:
    """List the current release and, until that is stable, the one that still serves."""
    numbers = (app.current,) if app.state is ReleaseState.STABLE else (app.current, app.previous_stable)
    releases = (state.releases.get((app.name, number)) for number in numbers)
    return [decode_manifest(release.manifest) for release in releases if release]
