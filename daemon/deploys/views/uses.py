"""Describes which services an app uses, whether they can be reached, and which apps use it."""

from __future__ import annotations

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.domains.ownership import live_manifests
from daemon.apps.projects.members import all_projects
from daemon.deploys.components import AppComponents
from daemon.documents.apps import UsedService
from mesh.errors import FreecloudError
from scheduler.manifest.manifest import AppKind, Manifest, decode_manifest


def used_services(services: AppComponents, manifest: Manifest) -> list[UsedService]:
    """Describe each name in `uses`, as this node would connect to it now."""
    state = services.ledger.state
    found: list[UsedService] = []
    for host, name in manifest.network.uses:
        app = state.apps.get(name)
        port = None if app is None else port_of(decode_manifest(state.releases[name, app.current].manifest))
        problem = "does not exist" if app is None else _problem(services, name, port)
        found.append({"host": host, "app": name, "port": port, "problem": problem})
    return found


def uses_warnings(services: AppComponents, manifest: Manifest) -> list[str]:
    return [warning for _, warning in uses_problems(services, manifest)]


def uses_problems(services: AppComponents, manifest: Manifest) -> list[tuple[str, str]]:
    """Return each used app that refuses connections, with a warning.

    Services of the app's own compose project are left out. Each uses all the others, whether or not it ever connects,
    and one that has completed refuses connections for good.
    """
    project = manifest.container.project if manifest.container else ""
    problems = {used["app"]: used["problem"] for used in used_services(services, manifest) if used["problem"]}
    own = all_projects(services.ledger.state).get(project, {}) if project and problems else {}
    return [
        (app, f"it uses {app}, which {problem}, so those connections are refused")
        for app, problem in problems.items()
        if app not in own
    ]


def users_of(state: LedgerState, name: str) -> list[str]:
    """Return the apps whose running releases name this app in `uses`."""
    return sorted(
        app.name
        for app in state.apps.values()
        if any(used == name for manifest in live_manifests(state, app) for _, used in manifest.network.uses)
    )


def port_of(manifest: Manifest) -> int | None:
    return None if manifest.kind is AppKind.WORKER else manifest.network.port


def _problem(services: AppComponents, name: str, port: int | None) -> str:
    if port is None:
        return "is a worker and has no port"
    if services.ledger.state.runs.is_stopped(name):
        return "is stopped"
    try:
        services.connector.check(name, port)
    except FreecloudError:
        return "has no healthy replica"
    return ""
