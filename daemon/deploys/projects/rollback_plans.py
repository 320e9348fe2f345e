"""Checks the rollback of a project to a checkpoint, and describes what it would lose. Nothing changes."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.features.volume_retention import outlasts
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Release
from daemon.apps.projects.checkpoints import Checkpoint, SavedApp, choose
from daemon.apps.projects.databases import outside_users
from daemon.apps.projects.members import members_of
from daemon.apps.volumes.requests import plan_restore
from daemon.apps.volumes.warnings import current_view, show_age
from daemon.base.clock import wall_ms, when
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.checkpoints import read_checkpoints
from daemon.deploys.removal import describe_removal
from daemon.deploys.steps.images import check_rollback
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.views.rollbacks import kept_warnings, secret_warnings
from daemon.documents.projects import ProjectCheckpoint, ProjectRollback, RestoredVolumes, RolledBackService
from daemon.secrets.app_secrets import BY_USER
from mesh.errors import MissingError
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.manifest.settings import changes_between
from scheduler.planning.rollbacks import Restored, Return
from scheduler.shared_databases import database_name, databases_in_use

SNAPSHOTS_MEANWHILE, MEANWHILE_MS = 2, 3600 * 1000
"""Stopping an app and saving the present each take a snapshot before the restore begins."""


async def plan_rollback(
    services: AppComponents, project: str, number: int | None, *, keep_data: bool
) -> tuple[Checkpoint, ProjectRollback]:
    """Return a checkpoint and the plan to return to it. Refuse whatever one of its steps would refuse."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    state = services.ledger.state
    members, history = members_of(state, project), read_checkpoints(services, project)
    target = choose(project, history, number)
    plan: ProjectRollback = {
        "name": project,
        "checkpoint": _document(target),
        "checkpoints": [_document(each) for each in reversed(history)],
        "services": [],
        "volumes": [],
        "databases": [],
        "losses": [],
        "warnings": [],
    }
    if members.keys().isdisjoint(target.apps):
        raise MissingError(f"cannot roll back {project}", why=f"no app of checkpoint {target.number} is left")
    for app, manifest in members.items():
        if not keep_data and database_name(state, manifest) not in ("", *state.postgres.databases):
            plan["warnings"].append(f"the SQL database of {app} is in no volume, and keeps its present data")
        for folder in () if keep_data else (each for each in manifest.folders if not each.read_only):
            plan["warnings"].append(f"{folder.source} is a shared folder of {app}, and keeps its present files")
    gone = [app for app in target.apps if app not in members]
    plan["warnings"] += [_absence(state, app, members) for app in gone]
    for app, record in () if keep_data else sorted(services.ledger.state.volumes.apps.items()):
        has_left = app in state.apps and app not in members  # a deploy has taken it out of the project
        if (app in target.volumes or app in target.apps) and not has_left:
            _add_restore(services, plan, record, target)
    if not keep_data:
        add_databases(state, plan, target, members, wall_ms())
    for app in members:
        if app in target.apps:
            await _add_return(services, plan, app, target.apps[app])
        else:
            _add_removal(services, plan, app)
    return target, plan


def _absence(state: LedgerState, app: str, members: Mapping[str, Manifest]) -> str:
    if app in state.apps:
        return f"{app} no longer belongs to the project, and keeps its release and its data"
    is_installed = any(each.installation for each in members.values())
    cure = "run `freecloud catalog update`" if is_installed else "deploy its compose file"
    cure = "deploy its main app" if any(each.processes or each.main_app for each in members.values()) else cure
    return f"{app} has been removed; to get it back, {cure}"


def _document(checkpoint: Checkpoint) -> ProjectCheckpoint:
    return {"number": checkpoint.number, "created_at": when(checkpoint.created_ms), "before": checkpoint.before}


async def _add_return(services: AppComponents, plan: ProjectRollback, app: str, saved: SavedApp) -> None:
    state = services.ledger.state
    release, current = state.releases.get((app, saved.release)), state.apps[app].current
    if release is None or release.created_ms != saved.created_ms:
        what, why = f"cannot roll back {plan['name']}", f"release {saved.release} of {app} is no longer stored"
        raise MissingError(what, why=why, hint="choose a later checkpoint with --to")
    before = services.scheduler.manifest_of(app)
    planned = Return(release, before, [])
    if current != saved.release:
        planned = services.scheduler.check_rollback(app, saved.release, restored_data(state, plan, release))
        await check_rollback(services, release)
    if saved.variables is None:
        plan["warnings"].append(f"the variables of {app} were not saved, so it keeps the present ones")
    plan["warnings"] += [f"{app}: {text}" for text in kept_warnings(planned)]
    variables = {*(saved.variables or ()), *app_secrets_of(services).compose_values(app)}
    warnings = secret_warnings(services, planned, restored=variables)
    plan["warnings"] += [f"{app}: {text}" for text in warnings]
    plan["losses"] += _replaced_data(state, before, planned.manifest)
    changes = changes_between(before, replace(planned.manifest, replicas_set=False), None)
    plan["services"].append(
        {
            "app": app,
            "action": "keep" if current == saved.release else "roll-back",
            "release": current,
            "to": saved.release,
            "changes": [str(each) for each in changes],
        }
    )


def restored_data(state: LedgerState, plan: ProjectRollback, release: Release) -> Restored:
    """Find out which of an earlier release's data the plan restores."""
    manifest = decode_manifest(release.manifest)
    has_volumes = any(each["app"] == manifest.volume_app for each in plan["volumes"])
    return Restored(volumes=has_volumes, database=database_name(state, manifest) in plan["databases"])


def _replaced_data(state: LedgerState, before: Manifest, after: Manifest) -> list[str]:
    """Name the newer volumes and the newer database whose places the restored ones take."""
    names = [f"the volume {before.volume_app}/{name}" for name in sorted(before.volume_names - after.volume_names)]
    if database_name(state, before) not in ("", database_name(state, after)):
        names.append(f"the database {database_name(state, before)}")
    return [f"{before.name} returns to its earlier data, and no longer uses {name}" for name in names]


def _add_removal(services: AppComponents, plan: ProjectRollback, app: str) -> None:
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
        plan["losses"].append(
            f"{app} is removed, because it is newer" + "; its volumes stay" * bool(effects["volumes"])
        )
    plan["services"].append(step)


def add_databases(
    state: LedgerState, plan: ProjectRollback, target: Checkpoint, members: Collection[str], now_ms: int
) -> None:
    """Plan to restore the checkpoint's PostgreSQL databases, and warn about each one that keeps its present data."""
    used = {name for app in members for name in databases_in_use(state, app)} & state.postgres.databases.keys()
    for name in sorted(used | target.databases.keys()):
        subject = f"the PostgreSQL database {name}"
        if name not in state.postgres.databases:
            plan["warnings"].append(f"{subject} has been dropped, and does not come back")
        elif others := outside_users(state, name, members):
            plan["warnings"].append(f"{subject} keeps its present data, because it is also used by {', '.join(others)}")
        elif (saved := target.databases.get(name)) is None:
            plan["warnings"].append(f"the checkpoint has no dump of {subject}, which keeps its present data")
        elif not saved.dump:
            what, why = f"cannot roll back {plan['name']}", f"the dump of {subject} is no longer stored"
            raise MissingError(what, why=why, hint="choose a later checkpoint with --to, or add --keep-data")
        else:
            plan["databases"].append(name)
            moment = f"{when(target.created_ms)} ({show_age(now_ms - target.created_ms)} ago)"
            plan["losses"].append(f"everything written to {subject} since {moment} is undone")


def _add_restore(services: AppComponents, plan: ProjectRollback, record: AppVolumes, target: Checkpoint) -> None:
    app, saved, names = record.app, target.volumes.get(record.app), list[str]()
    if saved is not None and saved.snapshot:
        if saved.repository != record.repository or (snapshot := record.snapshot(saved.snapshot)) is None:
            what, why = f"cannot roll back {plan['name']}", f"snapshot {saved.snapshot} of {app} is no longer stored"
            raise MissingError(what, why=why, hint="choose a later checkpoint with --to, or add --keep-data")
        if not outlasts(record, snapshot.number, SNAPSHOTS_MEANWHILE, wall_ms() + MEANWHILE_MS):
            why = f"snapshot {snapshot.number} of {app} would expire while the present state is saved"
            hint = f"restore it first with `freecloud volumes restore {app} {snapshot.number}`, and add --keep-data"
            raise MissingError(f"cannot roll back {plan['name']}", why=why, hint=hint)
        names = list(plan_restore(current_view(services), app, None, snapshot.number).operation.names)
        restored: RestoredVolumes = {"app": app, "volumes": names, "snapshot": snapshot.number}
        plan["volumes"].append(restored)
        listed, age = ", ".join(f"{app}/{name}" for name in names), show_age(wall_ms() - snapshot.created_ms)
        plan["losses"].append(f"everything written to {listed} since {when(snapshot.created_ms)} ({age} ago) is undone")
    left = (f"{app}/{each.name}" for each in record.volumes if each.name not in names)
    plan["warnings"] += [f"the checkpoint has no snapshot of {name}, which keeps its present data" for name in left]
