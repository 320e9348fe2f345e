"""Brings back the release of a checkpoint, also one that the mesh has dropped, or whose app was removed.

No restore widens access: an app keeps the access rules that it has, or those that it had when it was removed.
"""

from __future__ import annotations

import shlex
from collections.abc import Container, Mapping, Sequence
from dataclasses import replace

from consensus.ledger.features.domains import AddDomain
from consensus.ledger.features.ports import with_ports
from consensus.ledger.features.runs import RestoreRelease, for_runs
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, Release, ReleaseState
from daemon.apps.domains.claims import claim_domain, claim_domains
from daemon.apps.domains.ownership import domain_conflict, public_names
from daemon.apps.projects.checkpoints import Checkpoint, SavedApp
from daemon.apps.projects.processes import releases_of
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.states import AppState, read_state
from daemon.deploys.components import AppComponents
from daemon.deploys.removed.records import read_removed
from daemon.deploys.steps.releases import DEPLOY_ENTRY_TIMEOUT_S, FETCH_S
from daemon.deploys.steps.resources import open_resources
from daemon.deploys.views.rollbacks import kept_warnings
from daemon.documents.apps import DeployLine
from daemon.secrets.app_secrets import Variable
from daemon.web.answers import Emit
from mesh.dataclass import dataclass
from mesh.errors import MissingError
from scheduler.manifest import rollbacks
from scheduler.manifest.app_secrets import APP_SECRETS, with_app_secrets
from scheduler.manifest.manifest import Manifest, encode_manifest
from scheduler.manifest.published import published, without_ports
from scheduler.manifest.settings import settings_of
from scheduler.planning.rollbacks import Restored, Return, check_return, plan_return, with_data_of
from scheduler.service import PUSH_S
from scheduler.shared_data import check_shared_data


def find_release(state: LedgerState, app: str, entry: SavedApp, saved: AppState | None) -> Release | None:
    """Return a checkpoint's release of an existing app, under the number that it has or would get again."""
    stored = releases_of(state, app)
    if found := next((each for each in stored if each.created_ms == entry.created_ms), None):
        return found
    if saved is None:
        return None
    is_free = entry.release < stored[0].number and (app, entry.release) not in state.releases
    return replace(saved.release, number=entry.release if is_free else stored[0].number + 1)


def plan_return_to(services: AppComponents, release: Release, restored: Restored) -> Return:
    """Combine a release with the access rules and the data that its app has now."""
    state, key = services.ledger.state, (release.app, release.number)
    if key in state.releases:
        return services.scheduler.check_rollback(*key, restored)
    releases, volumes = {**state.releases, key: release}, state.volumes.apps.get(release.app)
    app, assignments = state.apps[release.app], state.assignments.values()
    planned = plan_return(app, release.number, releases, assignments, volumes, restored)
    check_return(state, planned)
    return planned


@dataclass(frozen=True, slots=True)
class Creation:
    """An app that does not exist, as it would come back."""

    planned: Return
    secrets: Mapping[str, Variable]
    domains: list[str]  # from `domains add`
    warnings: list[str]


async def plan_creation(
    services: AppComponents,
    group: str,
    saved: AppState,
    target: Checkpoint,
    history: Sequence[Checkpoint],
    restored: Restored,
    shared_secrets: Container[str],
) -> Creation:
    """Combine a saved app with the access rules that it had at its removal, and with the data that stayed.

    Args:
        shared_secrets: Those of the mesh that the checkpoint has.
    """
    state, name, earlier = services.ledger.state, saved.release.app, saved.manifest
    latest = next((each for each in reversed(history) if name in each.apps and each.reason != "copy"), None)
    removed = None
    if latest is not None and latest.reason in ("removal", "rollback"):  # after any other, its access may have changed
        removed = await read_state(services, group, latest)
    last = None if removed is None else removed.apps[name]
    manifest = rollbacks.with_access_of(earlier, _closed(earlier) if last is None else last.manifest)
    secrets, domains = dict(saved.secrets), [] if last is None else list(last.domains)
    if (record := read_removed(services, name)) is not None:
        manifest = with_data_of(manifest, record.manifest, restored)
        generated = {key: each for key, each in record.secrets.items() if key in record.manifest.generated_secrets}
        secrets = generated | secrets
    taken = [each for each in (*manifest.domains, *domains) if _is_taken(state, each, name)]
    manifest = replace(manifest, domains=tuple(each for each in manifest.domains if each not in taken))
    manifest = without_ports(manifest, [port for port in published(manifest) if state.ports.check_claim(name, [port])])
    planned = Return(saved.release, rollbacks.with_stored(earlier, manifest), rollbacks.kept_keys(earlier, manifest))
    check_shared_data(state, planned.manifest)
    password = manifest.guard.password
    if password and password not in state.secrets and not (target.backup and password in shared_secrets):
        why = f"the secret {password}, which is the password of its visitors, is not set"
        raise MissingError(f"cannot restore {name}", why=why, hint=f"run `freecloud secrets set {password}`")
    warnings = _closed_warnings(earlier, planned) if last is None and target.backup else kept_warnings(planned)
    warnings += [f"the domain {each} has another use now" for each in taken]
    if missing := [each for each in saved.domains if each not in domains and target.reason == "copy"]:
        warnings.append(f"it had the domains {', '.join(missing)}; `freecloud domains add` gives them back")
    return Creation(planned, secrets, [each for each in domains if each not in taken], warnings)


def _closed(manifest: Manifest) -> Manifest:
    """Return the access rules for an app whose last ones are unknown: no domain, gateway or published port."""
    return without_ports(replace(manifest, public=False, domains=()), published(manifest))


def _closed_warnings(earlier: Manifest, planned: Return) -> list[str]:
    """Say how to open an app that is new to this mesh as it was in its backup."""
    values = settings_of(earlier)
    closed = [key for key in planned.kept if key in ("public", "domains", "publish") and key in values]
    warnings = kept_warnings(replace(planned, kept=[key for key in planned.kept if key not in closed]))
    if closed:
        command = shlex.join(["freecloud", "apps", "set", earlier.name, *(f"{key}={values[key]}" for key in closed)])
        warnings.append(f"it is new to this mesh, and so comes back private; `{command}` opens it as it was")
    return warnings


def _is_taken(state: LedgerState, domain: str, app: str) -> bool:
    return domain_conflict(state, public_names(state), AddDomain(domain, app, by_command=False)) is not None


async def create_app(
    services: AppComponents, planned: Return, entry: SavedApp, saved: AppState, emit: Emit[DeployLine]
) -> None:
    """Create a stopped app with its database role, its bucket and its domains. Its secrets are stored already."""
    manifest = _with_present_secrets(services, planned.manifest)
    if manifest.uses_postgres:
        from daemon.deploys.steps.postgres import open_postgres

        await open_postgres(services, manifest, emit)
    text = rollbacks.combined_text(manifest, planned.release.manifest_text)
    await open_resources(services, manifest, text, deadline=change_deadline(services, DEPLOY_ENTRY_TIMEOUT_S))
    services.scheduler.check(manifest)
    free = [name for name in manifest.domains if not _is_taken(services.ledger.state, name, manifest.name)]
    await claim_domains(services.ledger, manifest.name, free)  # a rename hands over the others later
    await add_release(services, planned, entry, saved)


async def add_domains(services: AppComponents, app: str, names: Sequence[str]) -> None:
    for name in names:
        await claim_domain(services.ledger, AddDomain(name, app, by_command=True))


async def add_release(services: AppComponents, planned: Return, entry: SavedApp, saved: AppState) -> None:
    """Store a saved release again, without running its release command. A new app is created stopped."""
    release, manifest = planned.release, _with_present_secrets(services, planned.manifest)
    with services.bundles.holding(release.bundle):
        await services.scheduler.fetch_source(release.bundle, deadline=deadline_in(FETCH_S))
        holders = await services.scheduler.copy_source(release.bundle, deadline=deadline_in(PUSH_S))
        release = replace(release, manifest=encode_manifest(manifest), holders=holders)
        app = App(release.app, release.number, 0, entry.replicas, ReleaseState.STABLE, "", 0, 1)
        if manifest.release_command and not saved.is_released:
            app = replace(app, state=ReleaseState.FAILED, reason="its release command had not succeeded")
        change = RestoreRelease(app, release, saved.is_released, is_stopped=True, completed=saved.completed)
        deadline = change_deadline(services)
        proposal = with_ports(for_runs(change), published(manifest).items())
        committed = await services.ledger.propose(proposal, deadline=deadline)
        await services.ledger.wait_index(committed.index, deadline=deadline)


def _with_present_secrets(services: AppComponents, manifest: Manifest) -> Manifest:
    """List the records that hold the app's own secrets now, in place of those from the time of the release."""
    others = tuple(name for name in manifest.secrets if not name.startswith(APP_SECRETS))
    return with_app_secrets(replace(manifest, secrets=others), services.ledger.state.secrets)
