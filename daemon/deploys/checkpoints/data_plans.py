"""Decides which data of a checkpoint a restore brings back. It leaves whatever an app outside the group uses."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from consensus.ledger.features.volume_records import AppVolumes
from consensus.ledger.features.volume_retention import outlasts
from consensus.ledger.ledger_state import LedgerState
from daemon.apps.projects.checkpoints import Checkpoint, SavedBucket, SavedVolumes
from daemon.apps.projects.members import current_manifests
from daemon.apps.projects.ownership import outside_users, owned_data
from daemon.apps.volumes.mounts import borrowers_of
from daemon.apps.volumes.requests import plan_restore, record_of, snapshot_of
from daemon.apps.volumes.warnings import current_view, show_age
from daemon.base.clock import wall_ms, when
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.removed.records import keyed_buckets
from daemon.documents.projects import ProjectRollback
from daemon.files.s3 import USER_KEY
from daemon.files.s3.keys import KeyStore
from daemon.files.s3.management import DEFAULT_BUCKET, has_bucket
from mesh.errors import ConflictError, MissingError
from scheduler.manifest.manifest import Manifest
from scheduler.shared_databases import BUILT_IN, database_name, databases_in_use
from storage.objects.history import BucketHistory, BucketPosition

SNAPSHOTS_MEANWHILE, MEANWHILE_MS = 2, 3600 * 1000
"""Stopping an app and saving the present each take a snapshot before the restore begins."""


async def add_data(
    services: AppComponents,
    plan: ProjectRollback,
    target: Checkpoint,
    members: Mapping[str, Manifest],
    created: Mapping[str, Manifest],
) -> None:
    """Plan to restore a checkpoint's data, and warn about each part that keeps its present content.

    Args:
        created: The apps that do not exist, and that the restore brings back.
    """
    state, manifests = services.ledger.state, {**members, **created}
    for app, manifest in manifests.items():
        if manifest.engine and manifest.engine not in (*state.postgres.databases, *target.databases):
            plan["warnings"].append(f"the attached database of {app} is in no checkpoint, and keeps its present data")
        for folder in (each for each in manifest.folders if not each.read_only):
            plan["warnings"].append(f"{folder.source} is a shared folder of {app}, and keeps its present files")
    for app in sorted({*target.volumes, *(target.apps.keys() & state.volumes.apps.keys())}):
        has_left = app in state.apps and app not in members  # a deploy has taken it out of the project
        if not has_left:
            await services.volumes.wait_for_conversion(app)
            _add_volumes(services, plan, app, target, manifests)
    add_databases(state, plan, target, manifests, wall_ms())
    await _check_archive(services, plan, target)
    present = owned_data(state, members, members)
    for app in sorted({*target.tables, *present.tables}):
        await _add_tables(services, plan, app, target, manifests)
    for name in sorted({*target.buckets, *present.buckets}):
        await _add_bucket(services, plan, name, target, manifests)


def _gone(plan: ProjectRollback, why: str) -> MissingError:
    hint = "choose a later checkpoint with --to, or add --keep-data"
    return MissingError(f"cannot restore {plan['name']}", why=why, hint=hint, code="checkpoint.expired")


def _loss(subject: str, since_ms: int, now_ms: int) -> str:
    return f"everything written to {subject} since {when(since_ms)} ({show_age(now_ms - since_ms)} ago) is undone"


def _shared(subject: str, others: Collection[str]) -> str:
    return f"{subject} keeps its present data, because it is also used by {', '.join(others)}"


def add_databases(
    state: LedgerState, plan: ProjectRollback, target: Checkpoint, members: Mapping[str, Manifest], now_ms: int
) -> None:
    """Plan to restore the checkpoint's PostgreSQL databases."""
    used = {name for app in members for name in databases_in_use(state, app)} & state.postgres.databases.keys()
    for name in sorted(used | target.databases.keys()):
        subject, saved = f"the PostgreSQL database {name}", target.databases.get(name)
        exists = name in state.postgres.databases
        is_created = name in members and name not in state.apps and members[name].wants_postgres
        if not exists and saved is not None and saved.owner is not None:
            _check_can_own(state, plan, saved.owner)
            is_created = True
        if not exists and not is_created:
            plan["warnings"].append(f"{subject} has been dropped, and does not come back")
        elif exists and (others := outside_users(state, name, members)):
            plan["warnings"].append(_shared(subject, others))
        elif saved is None:
            plan["warnings"].append(f"the checkpoint lacks {subject}, which keeps its present data")
        elif not saved.dump and not saved.lsn:
            raise _gone(plan, f"the dump of {subject} is no longer stored")
        else:
            plan["databases"].append(name)
            if exists:
                plan["losses"].append(_loss(subject, target.moment_ms, now_ms))


def _check_can_own(state: LedgerState, plan: ProjectRollback, app: str) -> None:
    """Refuse a backup's database for an app that has none here, because a restore does not change its engine."""
    if app in state.apps:
        why = f"{app} has a PostgreSQL database in the backup, and none in this mesh"
        hint = f"run `freecloud db move {app} --to postgres` or remove the app first, or use `freecloud apps clone`"
        raise ConflictError(f"cannot restore {plan['name']}", why=why, hint=hint)


async def _check_archive(services: AppComponents, plan: ProjectRollback, target: Checkpoint) -> None:
    for name in (name for name in plan["databases"] if not target.databases[name].dump):
        from daemon.deploys.checkpoints.databases import check_position

        if await check_position(services, name, target.databases[name]) is None:
            raise _gone(plan, f"the archive of the PostgreSQL database {name} does not reach back to it")


def _add_volumes(
    services: AppComponents, plan: ProjectRollback, app: str, target: Checkpoint, members: Collection[str]
) -> None:
    view, saved = current_view(services), target.volumes.get(app, SavedVolumes("", 0))
    record, names, since_ms = view.volumes.get(app), list[str](), target.moment_ms
    if others := sorted(borrowers_of(view, app).keys() - members):
        plan["warnings"].append(_shared(f"the volume of {app}", others))
        return
    if saved.uploads:
        names = sorted(saved.uploads)
    elif saved.source and saved.snapshot:
        names = [part.name for part in snapshot_of(record_of(view, saved.source), saved.snapshot).parts]
    elif record is None and saved.snapshot:
        plan["warnings"].append(f"the volumes of {app} have been deleted with their snapshots, and do not come back")
    elif record is not None and saved.snapshot:
        since_ms = _check_snapshot(plan, record, saved)
        names = list(plan_restore(view, app, None, saved.snapshot).operation.names)
    if names:
        plan["volumes"].append({"app": app, "volumes": names, "snapshot": saved.snapshot})
    present = [] if record is None else [each.name for each in record.volumes]
    if replaced := [f"{app}/{name}" for name in present if name in names]:
        plan["losses"].append(_loss(", ".join(replaced), since_ms, wall_ms()))
    left = (f"{app}/{name}" for name in present if name not in names)
    plan["warnings"] += [f"the checkpoint has no snapshot of {name}, which keeps its present data" for name in left]


def _check_snapshot(plan: ProjectRollback, record: AppVolumes, saved: SavedVolumes) -> int:
    """Return the time of a snapshot that will still exist when the restore needs it."""
    app = record.app
    if saved.repository != record.repository or (snapshot := record.snapshot(saved.snapshot)) is None:
        raise _gone(plan, f"snapshot {saved.snapshot} of {app} is no longer stored")
    if not outlasts(record, snapshot.number, SNAPSHOTS_MEANWHILE, wall_ms() + MEANWHILE_MS):
        why = f"snapshot {snapshot.number} of {app} would expire while the present state is saved"
        hint = f"restore it first with `freecloud volumes restore {app} {snapshot.number}`, and add --keep-data"
        raise MissingError(f"cannot restore {plan['name']}", why=why, hint=hint)
    return snapshot.created_ms


async def _add_tables(
    services: AppComponents, plan: ProjectRollback, app: str, target: Checkpoint, members: Mapping[str, Manifest]
) -> None:
    state, subject = services.ledger.state, f"the built-in database of {app}"
    manifests = current_manifests(state)
    others = [name for name, each in manifests.items() if each.database_app == app and name not in members]
    if state.postgres.database_of(app) is not None:
        plan["warnings"].append(f"{app} has moved to PostgreSQL since, and its earlier tables do not come back")
    elif others := [name for name in others if database_name(state, manifests[name]) == BUILT_IN]:
        plan["warnings"].append(_shared(subject, others))
    elif (saved := target.tables.get(app)) is None:
        plan["warnings"].append(f"the checkpoint lacks {subject}, which keeps its present data")
    elif not saved.records and not await services.sql_history.has_point(saved.point):
        raise _gone(plan, f"the history of {subject} does not reach back to it")
    elif app in members:
        plan["tables"].append(app)
        is_new = app not in state.apps and not await _count_tables(services, app)
        if saved.source in ("", app) and not is_new:
            plan["losses"].append(_loss(subject, target.moment_ms, wall_ms()))


async def _count_tables(services: AppComponents, app: str) -> int:
    return await services.app_databases.count_tables(app, deadline=change_deadline(services))


async def _add_bucket(
    services: AppComponents, plan: ProjectRollback, name: str, target: Checkpoint, members: Collection[str]
) -> None:
    subject, exists = f"the bucket {name}", await has_bucket(services.files, name)
    if others := bucket_users(services, name, members):
        plan["warnings"].append(_shared(subject, others))
        return
    if (saved := target.buckets.get(name)) is None:
        plan["warnings"].append(f"the checkpoint lacks {subject}, which keeps its present files")
        return
    if saved.files:
        plan["buckets"].append(name)
        if exists:
            plan["losses"].append(_loss(subject, target.moment_ms, wall_ms()))
        return
    source = saved.source or name
    if not await has_bucket(services.files, source):
        plan["warnings"].append(f"the bucket {source} has been removed, and its files do not come back")
        return
    rewind = await BucketHistory(services.files).plan(source, position_of(saved))
    if not rewind.is_complete:
        text = f"some of the files that the bucket {source} had then may be permanently deleted"
        plan["warnings"].append(f"{text}; see `freecloud storage buckets` for the limit on its old copies")
    plan["buckets"].append(name)
    if exists and (saved.source or rewind.replaced or rewind.removed):
        plan["losses"].append(_loss(subject, target.moment_ms, wall_ms()))


def position_of(saved: SavedBucket) -> BucketPosition:
    return BucketPosition(**saved.position)


def bucket_users(services: AppComponents, name: str, members: Collection[str]) -> list[str]:
    """Name the apps outside a group and the access keys that use a bucket, so that it is not the group's own."""
    state, store = services.ledger.state, KeyStore(services.ledger, services.keys)
    users = [app for app in sorted(state.apps) if app not in members and name in keyed_buckets(state, app)]
    keys = [store.read(record) for record in store.records() if record.name.startswith(USER_KEY)]
    users += [f"the access key {key.access_key_id}" for key in keys if name in (key.buckets or ())]
    if name == DEFAULT_BUCKET:
        users.append("`freecloud storage`, as its default bucket")
    return users
