"""The handlers of the routes in `daemon.api.volumes.routes`."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import replace
from functools import partial

import trio

from consensus.ledger.features.volume_records import (
    NAME,
    AbortOperation,
    BeginOperation,
    DiscardLeftovers,
    DiscardStores,
    KeepPort,
    Leftover,
    Reason,
    RequestMove,
    RetiredStore,
    VolumeChange,
    for_volumes,
)
from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.api.volumes.routes import MOVE, RECOVER, RESTORE, ROOM, SNAPSHOT
from daemon.api.volumes.views import (
    kept_store_document,
    operation_document,
    operation_of,
    set_aside_document,
    snapshot_document,
    volume_documents,
    volumes_document,
)
from daemon.apps.projects.processes import process_apps
from daemon.apps.volumes import requests
from daemon.apps.volumes.repositories import BUCKET
from daemon.apps.volumes.warnings import current_view, is_up, loss_of
from daemon.cluster.leader_wait import CHANGE_S, change_deadline
from daemon.cluster.member_status import find_member
from daemon.cluster.remote_errors import by_name
from daemon.deploys.steps.volume_progress import Progress
from daemon.deploys.steps.written_data import keep_written_data
from daemon.documents.volumes import (
    ImportRoom,
    VolumeOperation,
    VolumeProgress,
    Volumes,
    VolumeSnapshots,
    VolumesRemoved,
)
from daemon.files.capacity import check_room
from daemon.web.answers import Content, Give, Lines
from daemon.web.validation import ITEMS_MAX
from mesh.errors import FreecloudError, MissingError, OutcomeUnknown, UnavailableError, UsageError
from mesh.names import NodeId
from mesh.rpc.failures import sole_error
from scheduler.planning.model import ClusterView
from scheduler.ports import PORT_FIRST, PORT_LAST
from scheduler.volumes.tools.worker import marks

TAR = "application/x-tar"

CHECK_EVERY_BYTES = 8 << 20


async def list_volumes(call: Call) -> Volumes:
    app = _given(call, "app")
    reports = await call.services.volumes.replication_reports()
    listed = volumes_document(call.services, app, reports)
    if app is not None and app not in call.services.ledger.state.apps and not any(listed.values()):
        raise MissingError(f"no volumes of an app {app!r} found", hint="see `freecloud volumes list`")
    return listed


async def list_snapshots(call: Call) -> VolumeSnapshots:
    app, state = call.path("app"), call.services.ledger.state
    if app in state.apps and app not in state.volumes.apps:
        return {"app": app, "snapshots": []}
    record = requests.record_of(current_view(call.services), app)
    return {"app": app, "snapshots": [snapshot_document(each) for each in reversed(record.snapshots)]}


async def take_snapshot(call: Call) -> Lines[VolumeProgress]:
    reason = (await json_of(call, SNAPSHOT)).get("reason") or Reason.MANUAL.value
    if reason not in (Reason.MANUAL.value, Reason.BACKUP.value):
        raise UsageError("field 'reason' must be manual or backup")
    view = await latest_view(call.services)
    record = requests.record_of(view, call.path("app"))
    requests.require_node(view, record, "take a snapshot of")
    progress = Progress(call.services, record.app, "snapshot", (each.name for each in record.volumes), record.node)
    return progress.stream(partial(progress.snapshot, Reason(reason)))


async def restore_volumes(call: Call) -> Lines[VolumeProgress]:
    wanted, view = await json_of(call, RESTORE), await _view_for_change(call)
    begin = requests.plan_restore(view, call.path("app"), wanted.get("volume"), wanted["snapshot"])
    unused = requests.check_restore_seen(view, begin)
    await _propose(call.services, begin)
    progress = _progress(call.services, begin)
    progress.line["warnings"] += [f"{begin.app} does not use the volume {name}" for name in unused]
    return progress.follow(begin)


async def move_volumes(call: Call) -> Lines[VolumeProgress]:
    wanted, services, app = await json_of(call, MOVE), call.services, call.path("app")
    await services.ledger.read_barrier(deadline=change_deadline(services))
    node = _node(services, wanted.get("node"))
    notices = await keep_written_data(services, app)  # it may add volumes, which must move too
    for process in process_apps(services.ledger.state, app):
        if services.scheduler.manifest_of(process).uses_main_volumes:
            notices += await keep_written_data(services, process)
    begin = requests.plan_move(await _view_for_change(call), app, node, plain=bool(wanted.get("plain")))
    await _propose(services, begin)
    progress = _progress(services, begin)
    progress.line["warnings"] += [each.removeprefix("warning: ") for each in notices]
    return progress.follow(begin)


async def recover_volumes(call: Call) -> Lines[VolumeProgress]:
    wanted, services, app = await json_of(call, RECOVER), call.services, call.path("app")
    view = await latest_view(services)
    node, force, notes = _node(services, wanted.get("node")), bool(wanted.get("force")), list[str]()
    if requests.record_of(view, app).replication is not None:
        from daemon.api.volumes import stores

        if not wanted.get("from_snapshot"):
            health, choice = await stores.plan_recovery(services, app, node, force=force)
            if choice.member is not None:
                return await stores.recover(services, health, choice, is_dry_run=bool(wanted.get("dry_run")))
            notes.append(f"{app} cannot continue from a store, because {choice.text}")
        notes.append(f"the stores of {app} are kept, and its volumes continue from their snapshots")
    begin = requests.plan_recovery(view, app, node, force=force)
    progress, record = _progress(services, begin), view.volumes[app]
    progress.line["warnings"] += notes
    progress.line["warnings"] += [loss_of(record, volume, view.wall_ms) for volume in record.volumes]
    if wanted.get("dry_run"):
        text = f"would recover the volumes of {app} on {progress.line['node']}"
        return Lines(lambda emit: emit({**progress.line, "phase": "done", "text": text}))
    await _propose(services, begin)
    return progress.follow(begin)


async def check_imports(call: Call) -> ImportRoom:
    services, sizes = call.services, (await json_of(call, ROOM))["sizes"]
    is_valid = all(re.fullmatch(NAME, app) and type(size) is int and 0 <= size < 1 << 62 for app, size in sizes.items())
    if not is_valid or len(sizes) > ITEMS_MAX:
        raise UsageError(f"field 'sizes' must have up to {ITEMS_MAX} names of apps, each with a number of bytes")
    view = await latest_view(services)
    nodes = requests.check_import_room(view, sizes)
    await check_room(services, services.chunks, services.files, sum(sizes.values()), BUCKET)
    return {"nodes": {app: view.name_of(node) for app, node in nodes.items()}}


async def import_volume(call: Call) -> Lines[VolumeProgress]:
    """Check the request, store its body, and begin the import. `node` is only a preference, for new volumes."""
    services, app, node, prefer = call.services, call.path("app"), _given(call, "node"), None
    app_port = _app_port(call)
    size_bytes, head = int(call.request.headers.get("content-length", "0")), b""

    async def body() -> AsyncIterator[bytes]:
        nonlocal size_bytes, head
        size_bytes, checked_bytes, before = 0, size_bytes, current_view(services)
        async for piece in call.request.stream():
            size_bytes += len(piece)
            if size_bytes > checked_bytes + CHECK_EVERY_BYTES:  # a pipe has no size; `before` lacks the upload itself
                requests.check_import_room(before, {app: (checked_bytes := size_bytes)})
            head += piece[: marks.HEAD_BYTES - len(head)]
            yield piece
        await call.auth.check_still(call.principal)
        if not size_bytes:
            raise UsageError("the archive is empty", hint="the volume is unchanged")

    async def plan() -> BeginOperation:
        view, name, create = await _view_for_change(call), _given(call, "volume"), call.is_set("create")
        return requests.plan_import(
            view, app, name, create=create, prefer=prefer, size_bytes=size_bytes, has_owners=marks.is_marked(head)
        )

    with suppress(MissingError):  # a backup may name a node of another mesh
        prefer = _node(services, node)
    await plan()
    if size_bytes:
        requests.check_import_room(current_view(services), {app: size_bytes})
    await check_room(services, services.chunks, services.files, size_bytes, BUCKET)
    upload, may_have_begun = await services.volumes.put_upload(body()), False
    try:
        begin = await plan()  # again, because the upload may have taken hours
        begin, may_have_begun = replace(begin, operation=replace(begin.operation, upload=upload)), True
        await _propose(services, begin)
    except BaseException as error:
        if not may_have_begun or (isinstance(error, FreecloudError) and not isinstance(error, OutcomeUnknown)):
            await _delete_upload(services, upload)
        raise
    progress, name = _progress(services, begin), begin.operation.names[0]
    if app_port is not None:
        try:
            await _propose(services, KeepPort(app, app_port))
        except FreecloudError as error:  # the import has begun, and matters more
            progress.line["warnings"].append(f"{app} may not keep its port {app_port}: {error}")
    if node is not None and prefer != begin.operation.target:
        progress.line["warnings"].append(f"the volumes of {app} are on {progress.line['node']}, not on {node}")
    if not any(
        each["name"] == name and (each["path"] is not None or each["mounted_by"])
        for each in volume_documents(current_view(services), app)
    ):
        progress.line["warnings"].append(f"{app}/{name} is unused until the app {app} names it in `volumes`")
    return progress.follow(begin)


def _app_port(call: Call) -> int | None:
    """Return the `$PORT` that the app of an imported volume had, if the request names it."""
    if (text := _given(call, "app_port")) is None:
        return None
    if not re.fullmatch(r"[0-9]{5}", text) or not PORT_FIRST <= int(text) <= PORT_LAST:
        raise UsageError(f"parameter 'app_port' must be a port from {PORT_FIRST} to {PORT_LAST}, not {text!r}")
    return int(text)


async def _delete_upload(services: Services, upload: str) -> None:
    with trio.move_on_after(CHANGE_S) as scope:
        scope.shield = True
        try:
            await services.volumes.delete_upload(upload)
        except FreecloudError as error:  # the client needs the first error
            services.events.add("volume.failed", f"cannot delete the archive of a refused import: {error}")


async def export_volume(call: Call) -> Content:
    services, app, name = call.services, call.path("app"), _given(call, "volume")
    number, folder = _given(call, "snapshot"), _given(call, "set_aside")
    if (number is None) == (folder is None):
        raise UsageError("an export needs either the parameter 'snapshot' or 'set_aside'")
    view = await latest_view(services)
    source: Callable[[], AbstractAsyncContextManager[AsyncIterator[bytes]]]
    if number is not None:
        if not (number.isascii() and number.isdigit() and len(number) < 16):
            raise UsageError(f"parameter 'snapshot' must be a snapshot's number, not {number!r}")
        record = requests.record_of(view, app)
        parts = {part.name: part for part in requests.snapshot_of(record, int(number)).parts}
        name = requests.choose_name(app, parts, name, f" in snapshot {number}")
        source = partial(services.volumes.export, record, parts[name])
    elif stores := _kept_stores(services, app, folder):
        store = stores[0].copy
        volumes = view.volumes[app].volumes if app in view.volumes else ()
        name = name or requests.choose_name(app, [each.name for each in volumes], None)
        if not re.fullmatch(NAME, name):
            raise UsageError(f"invalid volume name {name[:80]!r}")
        _require_up(view, store.node, f"the kept store of {app}")
        source = partial(services.volumes.export_store, store.node, app, name, store.id)
    else:
        kept = {each.name: each for each in _set_aside(services, app, name, folder)}
        node = kept[name := requests.choose_name(app, kept, name)].node
        _require_up(view, node, f"the set-aside folder of {app}/{name}")
        source = partial(services.volumes.export_folder, node, app, name, kept[name].folder)

    async def read(give: Give) -> None:
        try:
            async with source() as chunks:
                async for chunk in chunks:
                    await give(chunk)
        except (FreecloudError, BaseExceptionGroup) as failure:
            error = failure if isinstance(failure, FreecloudError) else sole_error(failure)
            raise by_name(services, error) from error

    return Content(200, {"Content-Disposition": f'attachment; filename="{app}-{name}.tar"'}, TAR, read)


def _require_up(view: ClusterView, node: NodeId, what: str) -> None:
    if not is_up(view, node):
        why = f"{view.name_of(node)} is not reachable"
        raise UnavailableError(f"cannot export {what}", why=why, hint="start that node", code="volume.node-down")


async def cancel_operation(call: Call) -> VolumeOperation:
    view = await latest_view(call.services)
    record = requests.record_of(view, call.path("app"))
    if (operation := operation_of(record)) is None:
        raise MissingError(f"no operation on the volumes of {record.app} is in progress")
    await _propose(call.services, AbortOperation(record.app, operation.id, "it was cancelled"))
    return operation_document(view, record.app, operation)


async def remove_volume(call: Call) -> VolumesRemoved:
    app, view, is_real = call.path("app"), await _view_for_change(call), not call.is_set("dry_run")
    removal = requests.plan_removal(view, app, _given(call, "volume"))
    if is_real:
        await _propose(call.services, removal)
    volumes = [each for each in volume_documents(view, app) if each["name"] in removal.names]
    snapshots = sum(any(map(each.part, removal.names)) for each in view.volumes[app].snapshots)
    return {"app": app, "done": is_real, "volumes": volumes, "snapshots": snapshots, "set_aside": []}


async def remove_set_aside(call: Call) -> VolumesRemoved:
    app, view, is_real = call.path("app"), await latest_view(call.services), not call.is_set("dry_run")
    name, id_ = _given(call, "volume"), _given(call, "id")
    stores = _kept_stores(call.services, app, id_) if name is None else []  # a store holds all volumes of its app
    kept = _set_aside(call.services, app, name, id_, may_be_empty=bool(stores))
    if is_real and kept:
        await _propose(call.services, DiscardLeftovers(app, tuple((each.name, each.folder) for each in kept)))
    if is_real and stores:
        await _propose(call.services, DiscardStores(app, tuple(each.copy.id for each in stores)))
    folders = [set_aside_document(view, each) for each in kept]
    removed: VolumesRemoved = {"app": app, "done": is_real, "volumes": [], "snapshots": 0, "set_aside": folders}
    if stores:
        removed["kept_stores"] = [kept_store_document(view, each) for each in stores]
    return removed


def _kept_stores(services: Services, app: str, id_: str | None) -> list[RetiredStore]:
    stores = (each for each in services.ledger.state.volumes.retired if each.app == app and each.copy.is_kept)
    return [each for each in stores if id_ in (None, each.copy.id)]


def _set_aside(
    services: Services, app: str, name: str | None, folder: str | None, *, may_be_empty: bool = False
) -> list[Leftover]:
    kept = [each for each in services.ledger.state.volumes.leftovers if each.is_kept and each.app == app]
    found = [each for each in kept if name in (None, each.name) and folder in (None, each.folder)]
    if found or may_be_empty:
        return found
    if folder is not None and _kept_stores(services, app, folder):
        raise UsageError(f"the store {folder} holds all volumes of {app}", hint=f"name only the app, {app}")
    what = f"{app!r} has no {'such ' * bool(kept)}set-aside folder"
    raise MissingError(what, hint="see `freecloud volumes list`")


def _given(call: Call, name: str) -> str | None:
    """Return a query parameter. An empty one, as from a script's unset variable, must not mean all or any."""
    return call.request.query_params.get(name)


def _node(services: Services, name: str | None) -> NodeId | None:
    return None if name is None else find_member(services, name).node_id


def _progress(services: Services, begin: BeginOperation | RequestMove) -> Progress:
    operation = begin.operation
    return Progress(services, begin.app, operation.kind.value, operation.names, operation.target)


async def latest_view(services: Services) -> ClusterView:
    await services.ledger.read_barrier(deadline=change_deadline(services))
    return current_view(services)


async def _view_for_change(call: Call) -> ClusterView:
    await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
    await call.services.volumes.wait_for_conversion(call.path("app"))
    return current_view(call.services)


async def _propose(services: Services, change: VolumeChange) -> None:
    await services.ledger.propose(for_volumes(change), deadline=change_deadline(services))
