"""Checks the return of a group to a checkpoint, and describes what it would lose. Nothing changes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release
from daemon.apps.projects.checkpoints import Checkpoint, SavedApp, choose, default_of, latest_of
from daemon.apps.projects.members import current_manifests, members_of
from daemon.apps.projects.ownership import all_groups, group_name
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.data_plans import add_data
from daemon.deploys.checkpoints.history import read_checkpoints
from daemon.deploys.checkpoints.pending import RestoreRequest
from daemon.deploys.checkpoints.releases import Creation, find_release, plan_creation, plan_return_to
from daemon.deploys.checkpoints.states import AppState, GroupState, read_state
from daemon.deploys.checkpoints.views import checkpoint_document
from daemon.deploys.components import AppComponents
from daemon.deploys.removal import describe_removal
from daemon.deploys.steps.images import check_rollback
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.views.rollbacks import kept_warnings, secret_warnings
from daemon.documents.projects import ProjectRollback, RolledBackService
from daemon.secrets.app_secrets import BY_USER, FROM_COMPOSE, Variable
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import MissingError
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.manifest.settings import changes_between
from scheduler.planning.rollbacks import Restored, Return
from scheduler.shared_databases import BUILT_IN, database_name


@dataclass(frozen=True, slots=True)
class Plan:
    """The steps of a restore."""

    target: Checkpoint
    state: GroupState | None
    document: ProjectRollback
    returns: dict[str, Return] = field(default_factory=dict)  # the release of each app that returns or is created
    secrets: dict[str, Mapping[str, Variable]] = field(default_factory=dict, repr=False)  # all that each app gets
    shared_secrets: dict[str, str] = field(default_factory=dict, repr=False)  # those of the mesh that change
    domains: dict[str, list[str]] = field(default_factory=dict)  # to add again, by app

    @property
    def replaces_data(self) -> bool:
        document = self.document
        return bool(document["volumes"] or document["databases"] or document["tables"] or document["buckets"])


async def plan_restore(services: AppComponents, request: RestoreRequest) -> Plan:
    """Refuse whatever one of the steps would refuse."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    state, group = services.ledger.state, request.group
    if request.is_rollback:
        members_of(state, group)
    members, history = all_groups(state).get(group, {}), read_checkpoints(services, group)
    default = default_of(history) if request.is_rollback else latest_of(history)
    target = choose(group, history, default if request.to is None else request.to)
    if target.original:
        raise MissingError(f"checkpoint {target.number} of {group} not found")
    document: ProjectRollback = {
        "name": group,
        "checkpoint": checkpoint_document(state, target),
        "checkpoints": [checkpoint_document(state, each) for each in reversed(history) if each.reason != "copy"],
        "services": [],
        "volumes": [],
        "databases": [],
        "tables": [],
        "buckets": [],
        "secrets": [],
        "losses": [],
        "warnings": list(target.gaps) if target.backup else [],
    }
    plan = Plan(target, await read_state(services, group, target), document)
    saved = {} if plan.state is None else plan.state.apps
    absent = [app for app in saved if app in target.apps and app not in state.apps]
    if target.apps and not absent and members.keys().isdisjoint(target.apps):
        raise MissingError(f"cannot restore {group}", why=f"no app of checkpoint {target.number} is left")
    gone = [app for app in target.apps if app not in members and app not in absent]
    document["warnings"] += [_absence(state, app, members) for app in gone]
    if target.has_data and not request.keep_data:
        await add_data(services, document, target, members, {app: saved[app].manifest for app in absent})
    for app in sorted({*members, *absent}):
        if app in absent:
            await _add_creation(services, plan, request, app, history)
        elif app in target.apps:
            await _add_return(services, plan, request, app)
        elif group_name(members[app]) == group:  # a newer server stays with its data
            _add_removal(services, document, app)
    _add_shared_secrets(services, plan, request, members)
    return plan


def _absence(state: LedgerState, app: str, members: Mapping[str, Manifest]) -> str:
    if app in state.apps:
        return f"{app} no longer belongs to the project, and keeps its release and its data"
    is_installed = any(each.installation for each in members.values())
    cure = "run `freecloud catalog update`" if is_installed else "deploy its compose file"
    cure = "deploy its main app" if any(each.processes or each.main_app for each in members.values()) else cure
    return f"{app} has been removed; to get it back, {cure}"


def restored_data(state: LedgerState, document: ProjectRollback, manifest: Manifest) -> Restored:
    """Find out which of an earlier release's data the plan restores."""
    has_volumes = any(each["app"] == manifest.volume_app for each in document["volumes"])
    database = database_name(state, manifest)
    has_tables = database == BUILT_IN and manifest.database_app in document["tables"]
    return Restored(volumes=has_volumes, database=has_tables or database in document["databases"])


async def _add_creation(
    services: AppComponents, plan: Plan, request: RestoreRequest, app: str, history: list[Checkpoint]
) -> None:
    assert plan.state is not None
    document, saved = plan.document, plan.state.apps[app]
    restored = restored_data(services.ledger.state, document, saved.manifest)
    if request.is_rename:  # it takes the place of the original, with the same access and the same shared data
        created = Creation(Return(saved.release, saved.manifest, []), saved.secrets, [], [])
    else:
        shared = plan.state.shared_secrets
        created = await plan_creation(services, request.group, saved, plan.target, history, restored, shared)
    await _check_images(services, plan, created.planned.release)
    plan.returns[app], plan.secrets[app], plan.domains[app] = created.planned, created.secrets, created.domains
    document["warnings"] += [f"{app}: {text}" for text in created.warnings]
    number = created.planned.release.number
    document["services"].append({"app": app, "action": "create", "release": number, "to": number, "changes": []})


async def _check_images(services: AppComponents, plan: Plan, release: Release) -> None:
    if not plan.target.awaited:  # the images of a backup are uploaded after the preview
        await check_rollback(services, release)


async def _add_return(services: AppComponents, plan: Plan, request: RestoreRequest, app: str) -> None:
    state, document, entry = services.ledger.state, plan.document, plan.target.apps[app]
    saved = None if plan.state is None else plan.state.apps[app]
    if (release := find_release(state, app, entry, saved)) is None:
        what, why = f"cannot restore {request.group}", f"release {entry.release} of {app} is no longer stored"
        raise MissingError(what, why=why, hint="choose a later checkpoint with --to")
    before, current = services.scheduler.manifest_of(app), state.apps[app].current
    planned = Return(release, before, [])
    if current != release.number:
        planned = plan_return_to(services, release, restored_data(state, document, decode_manifest(release.manifest)))
        await _check_images(services, plan, release)
    plan.returns[app] = planned
    document["warnings"] += [f"{app}: {text}" for text in kept_warnings(planned)]
    _add_secrets(services, plan, request, planned, entry, saved)
    document["losses"] += _replaced_data(state, before, planned.manifest)
    changes = changes_between(before, replace(planned.manifest, replicas_set=False), None)
    document["services"].append(
        {
            "app": app,
            "action": "keep" if current == release.number else "roll-back",
            "release": current,
            "to": release.number,
            "changes": [str(each) for each in changes],
        }
    )


def _add_secrets(
    services: AppComponents,
    plan: Plan,
    request: RestoreRequest,
    planned: Return,
    entry: SavedApp,
    saved: AppState | None,
) -> None:
    """Decide an existing app's own secrets, and name those that differ from the checkpoint's."""
    app, document, store = planned.release.app, plan.document, app_secrets_of(services)
    present = store.active_variables(app)
    if saved is None:
        if entry.variables is None:
            document["warnings"].append(f"the variables of {app} were not saved, so it keeps the present ones")
        else:
            plan.secrets[app] = _with_compose(present, entry.variables)
        warnings = secret_warnings(services, planned, restored={*(entry.variables or ()), *store.compose_values(app)})
        document["warnings"] += [f"{app}: {text}" for text in warnings]
        return
    # A secret that was generated since may be the key to data that stays.
    generated = services.scheduler.manifest_of(app).generated_secrets
    earlier = {name: present[name] for name in generated if name in present} | dict(saved.secrets)
    compose = {name: each.value for name, each in earlier.items() if each.origin == FROM_COMPOSE}
    wanted = plan.secrets[app] = _with_compose(present, compose) if request.keep_secrets else earlier
    document["secrets"] += [f"{app}/{name}" for name in _differing(present, wanted)]
    if kept := _differing(wanted, earlier):
        text = f"these secrets differ from the checkpoint's, and keep their present values: {', '.join(kept)}"
        command = f"freecloud apps restore {request.group} --to {plan.target.number}"
        document["warnings"].append(
            f"{app}: {text}" if plan.target.backup else f"{app}: {text}; `{command}` restores them"
        )
    if pending := store.pending(app):
        document["losses"].append(f"{app} loses the pending values of {', '.join(pending)}")


def _with_compose(present: Mapping[str, Variable], values: Mapping[str, str]) -> dict[str, Variable]:
    """Replace the variables from a compose file, and keep the other secrets."""
    kept = {name: each for name, each in present.items() if each.origin == BY_USER or each.value == values.get(name)}
    changed = {name: value for name, value in values.items() if name not in kept or kept[name].value != value}
    return kept | {name: Variable(value, wall_ms(), FROM_COMPOSE) for name, value in changed.items()}


def _differing(one: Mapping[str, Variable], other: Mapping[str, Variable]) -> list[str]:
    values = [{name: each.value for name, each in variables.items()} for variables in (one, other)]
    return sorted(name for name in {*one, *other} if values[0].get(name) != values[1].get(name))


def _add_shared_secrets(
    services: AppComponents, plan: Plan, request: RestoreRequest, members: Mapping[str, Manifest]
) -> None:
    """Restore the secrets of the mesh that only this group uses, and those that are missing."""
    state, document = services.ledger.state, plan.document
    sealed, manifests = SealedSecrets(services.ledger, services.keys), current_manifests(state)
    for name, value in ({} if plan.state is None else plan.state.shared_secrets).items():
        if name in state.secrets and sealed.plain(name).decode() == value:
            continue
        others = [app for app, each in manifests.items() if app not in members and name in each.secrets]
        is_password = name in {each.guard.password for each in manifests.values()}
        text = f"the mesh's secret {name} differs from the checkpoint's, and keeps its present value"
        if name in state.secrets and others:
            document["warnings"].append(f"{text}, because it is also used by {', '.join(others)}")
        elif is_password:
            document["warnings"].append(f"{text}, because it is the password of an app's visitors")
        elif (
            name in state.secrets and plan.target.backup and not any(name in each.secrets for each in members.values())
        ):
            document["warnings"].append(f"{text}, because no undo would bring that back")
        elif name in state.secrets and request.keep_secrets:
            document["warnings"].append(text)
        else:
            plan.shared_secrets[name] = value
            document["secrets"].append(name)


def _replaced_data(state: LedgerState, before: Manifest, after: Manifest) -> list[str]:
    """Name the newer volumes and the newer database whose places the restored ones take."""
    names = [f"the volume {before.volume_app}/{name}" for name in sorted(before.volume_names - after.volume_names)]
    if database_name(state, before) not in ("", database_name(state, after)):
        names.append(f"the database {database_name(state, before)}")
    return [f"{before.name} returns to its earlier data, and no longer uses {name}" for name in names]


def _add_removal(services: AppComponents, document: ProjectRollback, app: str) -> None:
    """Plan to remove an app that the checkpoint lacks, or only to stop it if a deploy could not bring it all back."""
    state = services.ledger.state
    effects = describe_removal(services, app, along_with=state.apps)["effects"]
    has_own_secrets = any(each.origin == BY_USER for each in app_secrets_of(services).read(app).values())
    is_precious = has_own_secrets or any(map(effects.get, ("domains", "database_role", "buckets", "tokens")))
    release = state.apps[app].current
    step: RolledBackService = {"app": app, "action": "remove", "release": release, "to": None, "changes": []}
    if is_precious:
        step["action"] = "stop"
    else:
        rest = "; its volumes stay" if effects["volumes"] else ""
        document["losses"].append(f"{app} is removed, because it is newer{rest}")
    document["services"].append(step)
