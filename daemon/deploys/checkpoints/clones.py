"""Copies an app or a project with its data.

A clone is a restore: the new group gets a checkpoint that has the rewritten releases and points at the original's data.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import replace

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.projects.checkpoints import LEVEL, Checkpoint, SavedDatabase, choose
from daemon.apps.projects.cloning import Names, clone_names, clone_notes, cloned_releases
from daemon.apps.projects.ownership import all_groups, project_databases
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.system_objects import CONTENT_TYPE
from daemon.deploys.checkpoints.confirmations import digest_of, write_unconfirmed
from daemon.deploys.checkpoints.data_plans import bucket_users
from daemon.deploys.checkpoints.history import lock_of, objects_of, read_checkpoints, store_checkpoint
from daemon.deploys.checkpoints.pending import RestoreRequest, read_pending
from daemon.deploys.checkpoints.restores import Restore
from daemon.deploys.checkpoints.saving import describe_group, pinning, take_checkpoint
from daemon.deploys.checkpoints.states import (
    AppState,
    GroupState,
    present_state,
    read_state,
    shared_secrets_of,
    write_state,
)
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.projects.records import ProjectRecord
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.removed.inventory import take_inventory
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.servers import variables_for
from daemon.documents.checkpoints import ClonePlan
from daemon.documents.projects import ProjectLine
from daemon.files.s3.management import has_bucket
from daemon.secrets.app_secrets import Variable
from daemon.web.answers import Emit
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FailedError, MissingError
from mesh.levels import GATE
from scheduler.manifest.manifest import AppKind, Manifest
from scheduler.manifest.servers import SERVERS, further_variables
from storage.objects.incoming import Upload


@dataclass(frozen=True, slots=True)
class CloneRequest:
    group: str
    name: str  # of the clone
    to: int | None = None  # the checkpoint to copy; by default, a new one
    kept_secrets: Sequence[str] = ()  # those that the owner has confirmed
    from_backup: bool = False  # `to` is a copy from a backup, which waits under the clone's name
    is_rename: bool = False  # the copy replaces the original, which is stopped
    running: Sequence[str] = ()  # in a rename, the apps that it has stopped


@dataclass(frozen=True, slots=True)
class _Clone:
    names: Names
    state: GroupState
    unconfirmed: dict[str, dict[str, str]]
    document: ClonePlan


async def plan_clone(services: AppComponents, request: CloneRequest) -> ClonePlan:
    """Check a clone, and describe it. Nothing changes."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    GATE.require(LEVEL)
    if request.from_backup and _unfinished(services, request):  # its copy has the clone's names already
        return {"name": request.group, "apps": {}, "secrets": [], "notes": ["an earlier attempt would be finished"]}
    if request.to is None:
        source = await describe_group(services, request.group)
        state, members = services.ledger.state, all_groups(services.ledger.state).get(request.group, {})
        source = replace(source, databases=dict.fromkeys(project_databases(state, members), SavedDatabase("", {})))
        saved = present_state(services, request.group, source)
    else:
        source, saved = await _read_source(services, request, request.to)
    clone = _derive(services, request, source, saved)
    if _unfinished(services, request) is None:
        await _check_names_free(services, clone.names)
    return clone.document


async def accept_clone(services: AppComponents, request: CloneRequest) -> Work[ProjectLine]:
    await plan_clone(services, request)
    was_begun = _unfinished(services, request) is not None

    async def run(emit: Emit[ProjectLine]) -> None:
        report = ProjectReport(services, request.name, emit)

        async def clone() -> ProjectLine:
            await services.ledger.read_barrier(deadline=change_deadline(services))
            restore = _unfinished(services, request)
            if restore is None and was_begun:  # the leader has finished it meanwhile
                restore = RestoreRequest(request.name, 0, original=request.group)
            if restore is None:
                await plan_clone(services, request)  # another client may have taken a name
                restore = RestoreRequest(
                    request.name, await store_copy(services, request, report), original=request.group
                )
            return await Restore(services, restore, report, was_begun=was_begun).run()

        await emit(await lock_of(services, request.name).run(clone, report.on_wait))

    return Work("deploy.clone", f"the clone of {request.group}", run, can_cancel=False, failure_event="project.failed")


def _unfinished(services: AppComponents, request: CloneRequest) -> RestoreRequest | None:
    """Return the restore of an earlier attempt at the same clone."""
    pending = read_pending(services, request.name)
    if pending is None or (pending.request.original, pending.request.is_rename) != (request.group, request.is_rename):
        return None
    return pending.request


async def _read_source(services: AppComponents, request: CloneRequest, number: int) -> tuple[Checkpoint, GroupState]:
    group, original = (request.name, request.group) if request.from_backup else (request.group, "")
    history = [each for each in read_checkpoints(services, group) if each.original == original]
    source = choose(group, history, number)
    saved = await read_state(services, group, source)
    if saved is None or not source.has_data:
        why = "it holds no data" if saved else "it lacks the releases and secrets"
        raise MissingError(f"cannot clone checkpoint {number} of {group}", why=why, hint="choose another one with --to")
    return source, replace(saved, apps={app: each for app, each in saved.apps.items() if app in source.apps})


async def store_copy(services: AppComponents, request: CloneRequest, report: ProjectReport) -> int:
    """Store the checkpoint from which a restore creates the copy, and return its number."""
    group, number = request.group, request.to
    if number is None:
        taken = await take_checkpoint(services, group, "manual", report.say, only_whole=True)
        if taken.checkpoint is None:
            raise FailedError(f"cannot clone {group}", why="; ".join(taken.warnings.values()) or "it has never run")
        number = taken.checkpoint.number
    source, saved = await _read_source(services, request, number)
    if source.awaited:
        raise FailedError(f"cannot clone {group}", why="the upload of its backup has not ended")
    clone = _derive(services, request, source, saved)
    report.notes += clone.document["notes"]
    if not source.backup:  # the restore names the gaps of a backup
        report.warn(request.name, *(f"checkpoint {number} of {group} is incomplete: {gap}" for gap in source.gaps))
    copy = await _copy_of(services, request, source, clone)
    await write_unconfirmed(services, request.name, clone.unconfirmed)
    stored = await store_checkpoint(services, request.name, copy)
    return stored.number


def _derive(services: AppComponents, request: CloneRequest, source: Checkpoint, saved: GroupState) -> _Clone:
    manifests = {app: each.manifest for app, each in saved.apps.items()}
    if not manifests:
        raise MissingError(f"cannot clone {request.group}", why="it has no app that has ever run", hint="add --to")
    owners = _database_owners(services.ledger.state, source, manifests)
    names = clone_names(request.group, request.name, manifests, owners)
    if request.is_rename:  # only the data that is named after an app is copied
        bound = {name: app for name, app in owners.items() if not manifests[app].engine}
        names = replace(names, buckets={}, databases=bound, is_rename=True)
    releases = cloned_releases({app: each.release for app, each in saved.apps.items()}, names, wall_ms())
    apps, unconfirmed, notes = {}, {}, list[str]()
    for app, each in saved.apps.items():
        manifest, name = manifests[app], names.apps[app]
        addresses = _server_addresses(saved, manifest, names)
        variables = {**each.secrets, **addresses}
        apps[name] = AppState(releases[app], variables, (), each.is_released, each.completed)
        if request.is_rename:
            continue
        typed = variables.keys() - {*manifest.generated_secrets, *addresses}
        digests = {key: digest_of(variables[key].value) for key in typed} | dict.fromkeys(
            shared_secrets_of(manifest), ""
        )
        unconfirmed[name] = {key: digest for key, digest in digests.items() if key not in request.kept_secrets}
        notes += clone_notes(manifest, names)
        if _is_worker(manifest):
            notes.append(f"the worker {name} stays stopped; `freecloud apps start {name}` starts it")
    for bucket, new in names.buckets.items():
        if not source.backup and (users := bucket_users(services, bucket, manifests)):
            notes.append(f"the bucket {new} starts empty, because {bucket} is also used by {', '.join(users)}")
    after = {
        names.apps[app]: _renamed(before, names) for app, before in saved.project.after.items() if app in manifests
    }
    document: ClonePlan = {
        "name": request.group,
        "apps": dict(names.apps),
        "secrets": sorted({key for keys in unconfirmed.values() for key in keys}),
        "notes": notes,
    }
    shared = {key: value for key, value in saved.shared_secrets.items() if key not in services.ledger.state.secrets}
    state = GroupState(apps, shared if source.backup else {}, ProjectRecord(after, saved.project.without))
    return _Clone(names, state, unconfirmed, document)


def _renamed(apps: Sequence[str], names: Names) -> list[str]:
    return [names.apps[app] for app in apps if app in names.apps]


def _is_worker(manifest: Manifest) -> bool:
    """Check whether an app works by itself. One whose kind is found at its start may be a database."""
    return manifest.kind is AppKind.WORKER and not manifest.listening.is_kind_auto


def _database_owners(state: LedgerState, source: Checkpoint, manifests: Mapping[str, Manifest]) -> dict[str, str]:
    """Map each saved PostgreSQL database to the app that uses it as its own."""
    owners = {}
    for name, saved in source.databases.items():
        known = state.postgres.databases.get(name)
        users = sorted((bool(each.main_app), app) for app, each in manifests.items() if each.engine == name)
        owner = known.app if known is not None and known.app else name
        owner = saved.owner or owner
        if users:
            owners[name] = users[0][1]
        elif owner in manifests and manifests[owner].has_database and not manifests[owner].engine:
            owners[name] = owner
    return owners


def _server_addresses(saved: GroupState, manifest: Manifest, names: Names) -> dict[str, Variable]:
    """Return the secrets with the addresses of an app's servers, for the copies of those servers."""
    own, addresses = saved.apps[manifest.name].secrets, dict[str, Variable]()
    present = dict(manifest.env) | {name: each.value for name, each in own.items()}
    for key, app in manifest.servers:
        server = saved.apps.get(app)
        if server is None or (installed := server.manifest.installation) is None:
            continue
        if (password := server.secrets.get(installed.password_variable)) is None:
            continue
        port, further = server.manifest.network.port, further_variables(manifest, key)
        values = variables_for(SERVERS[key], names.apps[app], port, password.value, further, present)
        addresses |= {name: Variable(value, wall_ms()) for name, value in values.items() if name in own}
    return addresses


async def _check_names_free(services: AppComponents, names: Names) -> None:
    state, inventory = services.ledger.state, await take_inventory(services)
    with_secrets, groups = app_secrets_of(services).apps(), all_groups(state)
    for name in dict.fromkeys((names.group, *names.apps.values())):
        if name in state.apps or name in groups:
            raise ConflictError(
                f"cannot use the name {name}", why="another app or project has it", hint="choose another name"
            )
        has_history = any(each.reason != "copy" for each in read_checkpoints(services, name))
        if inventory.holdings(name) or name in (*inventory.records, *with_secrets) or has_history:
            hint = f"choose another name, or run `freecloud apps purge {name}`"
            raise ConflictError(
                f"cannot use the name {name}", why="a removed app of that name has left data", hint=hint
            )
        if name in state.postgres.databases:
            raise ConflictError(f"cannot use the name {name}", why="a PostgreSQL database has that name")
    for bucket in names.buckets.values():
        if await has_bucket(services.files, bucket):
            why, hint = f"the bucket {bucket} exists", f"choose another name, or run `freecloud storage rb {bucket}`"
            raise ConflictError(f"cannot use the name {names.group}", why=why, hint=hint)


async def _copy_of(services: AppComponents, request: CloneRequest, source: Checkpoint, clone: _Clone) -> Checkpoint:
    """Return the clone's checkpoint, whose parts name those of the original."""
    group, names, apps, databases = request.group, clone.names, {}, {}
    for app, name in names.apps.items():
        entry, copy = source.apps[app], clone.state.apps[name]
        is_running = app in request.running if request.is_rename else not _is_worker(copy.manifest)
        after = _renamed(entry.after, names)
        if source.backup and source.gaps:  # it must not start on empty data
            is_running = False
        entry = replace(entry, release=1, created_ms=copy.release.created_ms, is_running=is_running, after=after)
        apps[name] = pinning(entry, copy.release)
    for name, owner in names.databases.items():
        saved = source.databases[name]
        if source.backup:
            saved = replace(saved, owner=names.apps[owner])
        elif saved.dump:
            saved = replace(saved, dump=await _copy_object(services, group, saved.dump, names.group))
        databases[names.apps[owner]] = replace(saved, source=saved.source or name)
    volumes = {app: each for app, each in source.volumes.items() if app in names.apps}
    tables = {app: each for app, each in source.tables.items() if app in names.apps}
    buckets = {name: each for name, each in source.buckets.items() if name in names.buckets}
    buckets = {
        name: each for name, each in buckets.items() if each.files or not bucket_users(services, name, names.apps)
    }
    return Checkpoint(
        "copy",
        wall_ms(),
        was_healthy=True,
        apps=apps,
        volumes={names.apps[app]: replace(each, source=app) for app, each in volumes.items()},
        databases=databases,
        tables={names.apps[app]: replace(each, source=each.source or app) for app, each in tables.items()},
        buckets={names.buckets[name]: replace(each, source=each.source or name) for name, each in buckets.items()},
        state=await write_state(services, names.group, clone.state),
        gaps=source.gaps if source.backup else [],
        backup=source.backup,
        backup_ms=source.backup_ms,
    )


async def _copy_object(services: AppComponents, group: str, object_id: str, new_group: str) -> str:
    objects, new_id = objects_of(services, group), secrets.token_hex(8)
    if (size_bytes := await objects.size(object_id)) is None:
        raise MissingError(f"cannot clone {group}", why="the dump of its database is no longer stored")
    await objects_of(services, new_group).put(new_id, objects.chunks(object_id, size_bytes), Upload(CONTENT_TYPE))
    return new_id
