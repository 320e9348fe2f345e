"""Replaces a stopped group's data with that of a checkpoint. Every step can be repeated."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import aclosing
from dataclasses import replace
from typing import Literal

import trio

from consensus.ledger.features.volume_records import BeginOperation, for_volumes
from daemon.apps.projects.checkpoints import Checkpoint, SavedBucket, SavedTables, SavedVolumes
from daemon.apps.volumes.requests import plan_import, plan_restore, record_of, snapshot_of
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.system_objects import SystemObjects
from daemon.deploys.checkpoints.data_plans import position_of
from daemon.deploys.checkpoints.history import objects_of
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.steps.volume_progress import Progress
from daemon.documents.projects import ProjectRollback, RestoredVolumes
from daemon.documents.volumes import VolumeProgress
from daemon.files.s3.management import ensure_bucket
from mesh.errors import MissingError
from storage.objects.history import BucketHistory

OPERATION_S = 6 * 3600.0
"""The longest wait for an operation on the volumes that an interrupted attempt has begun."""


async def restore_data(
    services: AppComponents, target: Checkpoint, plan: ProjectRollback, report: ProjectReport
) -> None:
    group = plan["name"]
    for name in plan["databases"]:
        from daemon.deploys.checkpoints.databases import restore_database

        warnings = await restore_database(services, group, name, target.databases[name], report.say)
        report.warn(group, *(f"the database {name}: {text}" for text in warnings))
    for app in plan["tables"]:
        await _restore_tables(services, group, app, target.tables[app], report)
    for volumes in plan["volumes"]:
        await _restore_volumes(services, volumes, target.volumes[volumes["app"]], report)
    for name in plan["buckets"]:
        await report.say(f"restoring the files of the bucket {name}")
        await _restore_bucket(services, group, name, target.buckets[name], report)


async def _restore_tables(
    services: AppComponents, group: str, app: str, saved: SavedTables, report: ProjectReport
) -> None:
    service = report.service_of(app)

    async def relay(text: str) -> None:
        if text.startswith("warning: "):
            report.warn(service, text.removeprefix("warning: "))
        else:
            await report.say(text, service)

    await relay("restoring the tables in the built-in engine")
    if not saved.records:
        await services.sql_history.restore_app(saved.point, saved.source or app, into=app, report=relay)
        return
    from daemon.postgres.archive_store import unpacked

    objects, subject = objects_of(services, group), f"the tables of {app}"
    size_bytes = await _size_of(objects, saved.records, subject)
    async with aclosing(unpacked(objects, saved.records, size_bytes, subject)) as pieces:
        await services.sql_history.operations.load_app(pieces, saved.source or app, app, relay)


async def _size_of(objects: SystemObjects, object_id: str, subject: str) -> int:
    if (size_bytes := await objects.size(object_id)) is None:
        raise MissingError(f"cannot restore {subject}", why="the upload from the backup is no longer stored")
    return size_bytes


async def wait_for_volumes(services: AppComponents, apps: Collection[str]) -> None:
    """Wait until the mesh has finished the operations on these apps' volumes."""
    wait, deadline = services.change_signal.reader(), deadline_in(OPERATION_S)
    records = services.ledger.state.volumes.apps
    while trio.current_time() < deadline and any(app in records and records[app].operation for app in apps):
        await wait(deadline)


async def _restore_volumes(
    services: AppComponents, volumes: RestoredVolumes, saved: SavedVolumes, report: ProjectReport
) -> None:
    app = volumes["app"]
    if not saved.source and not saved.uploads:
        await services.volumes.wait_for_conversion(app)
        await report.say(f"restoring snapshot {saved.snapshot}", report.service_of(app))
        await _follow(services, plan_restore(current_view(services), app, None, saved.snapshot), report)
        return
    for name in volumes["volumes"]:
        await report.say(f"copying the volume {name}", report.service_of(app))
        await _import(services, app, name, saved, report)


async def _import(services: AppComponents, app: str, name: str, saved: SavedVolumes, report: ProjectReport) -> None:
    """Fill a volume from an uploaded archive, or from the snapshot of another app."""
    size_bytes, node = 0, None
    if saved.uploads:
        upload, outcomes = saved.uploads[name], services.ledger.state.volumes.outcomes
        if any(each.operation.upload == upload and not each.error for each in outcomes):
            return
    else:
        record = record_of(current_view(services), saved.source)
        part = snapshot_of(record, saved.snapshot).part(name)
        assert part is not None, "the plan has listed it"
        size_bytes, node = part.size_bytes, record.node
        async with services.volumes.export(record, part) as archive:
            upload = await services.volumes.put_upload(archive)
    await wait_for_volumes(services, [app])
    has_owners = app in services.ledger.state.apps and services.scheduler.manifest_of(app).container is not None
    view = current_view(services)
    begin = plan_import(view, app, name, create=True, prefer=node, size_bytes=size_bytes, has_owners=has_owners)
    await _follow(services, replace(begin, operation=replace(begin.operation, upload=upload)), report)


async def _follow(services: AppComponents, begin: BeginOperation, report: ProjectReport) -> None:
    service, operation = report.service_of(begin.app), begin.operation
    await services.ledger.propose(for_volumes(begin), deadline=change_deadline(services))

    async def relay(line: VolumeProgress) -> None:
        await report.say(line["text"], service)
        report.warn(service, *line["warnings"])

    action: Literal["import", "restore"] = "import" if operation.upload else "restore"
    await Progress(services, begin.app, action, operation.names, operation.target).follow(begin).produce(relay)


async def _restore_bucket(
    services: AppComponents, group: str, name: str, saved: SavedBucket, report: ProjectReport
) -> None:
    history = BucketHistory(services.files)
    if saved.files:
        from daemon.deploys.checkpoints.imported_files import replace_files

        objects = objects_of(services, group)
        size_bytes = await _size_of(objects, saved.files, f"the bucket {name}")
        await ensure_bucket(services.files, name, change_deadline(services))
        async with aclosing(objects.chunks(saved.files, size_bytes)) as pieces:
            await replace_files(services.files, name, pieces, report.say)
    elif saved.source:
        await ensure_bucket(services.files, name, change_deadline(services))
        await history.copy(saved.source, position_of(saved), name, report.say)
    else:
        await history.rewind(name, position_of(saved), report.say)
