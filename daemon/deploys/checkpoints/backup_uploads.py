"""Receives one app of a backup. Nothing of a running app changes, and no restore takes the copy until it is whole.

An upload's id is that of its checkpoint's state. If the command dies, the next upload of that name replaces the copy,
or the leader deletes it after a day.
"""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterable, Callable, Iterable, Mapping
from contextlib import aclosing
from dataclasses import replace

import trio

from consensus.ledger.features.packages import (
    LOCKS,
    DependencyLock,
    PackageLock,
    PutDependencies,
    PutLock,
    for_packages,
)
from daemon.apps.packages.locks import key_prefix
from daemon.apps.projects import LOCK_PREFIX, UNCONFIRMED_PREFIX
from daemon.apps.projects.checkpoints import LEVEL, Checkpoint
from daemon.apps.projects.ownership import all_groups
from daemon.apps.volumes.requests import check_import_room
from daemon.apps.volumes.warnings import current_view
from daemon.backup.records import Fields, required
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.system_objects import CONTENT_TYPE
from daemon.deploys.checkpoints.backup_copies import (
    END,
    TABLES,
    check_items,
    checkpoint_of,
    saved_secrets,
    state_in,
)
from daemon.deploys.checkpoints.confirmations import write_unconfirmed
from daemon.deploys.checkpoints.history import (
    change_checkpoint,
    change_history,
    group_of,
    lock_of,
    objects_of,
    read_checkpoints,
    store_checkpoint,
)
from daemon.deploys.checkpoints.imported_files import checked_files
from daemon.deploys.checkpoints.pending import read_pending
from daemon.deploys.checkpoints.states import GroupState, read_state, write_state
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.images import check_rollback
from daemon.deploys.steps.releases import FETCH_S
from daemon.web.validation import decode_base64, parse
from mesh.errors import ConflictError, FreecloudError, MissingError, UsageError
from mesh.levels import GATE
from scheduler.builds.lock_source import refresh_id
from scheduler.manifest.manifest import APP_NAME
from scheduler.service import PUSH_S
from storage.objects.incoming import Upload

CLEANUP_S = 15.0

_LOCK = required(kind="string", lock="string")


async def begin_upload(services: AppComponents, name: str, described: Fields) -> Checkpoint:
    """Store the copy under the name of the group or of its clone, or return that of an interrupted attempt."""
    GATE.require(LEVEL)
    check_items(described)
    if not re.fullmatch(APP_NAME, name) or (not described["is_clone"] and name != described["group"]):
        why = "an app's name has lowercase letters, digits and hyphens"
        raise UsageError(f"invalid name {name[:80]!r}", why=why)
    await services.ledger.read_barrier(deadline=change_deadline(services))
    pending = read_pending(services, name)
    if pending is not None and not pending.error and (begun := _begun_copy(services, name, described)):
        return begun
    if not described["is_clone"] and name in services.ledger.state.apps and (group := group_of(services, name)) != name:
        hint = "make a copy under another name with `freecloud apps clone`"
        raise ConflictError(f"cannot restore {name}", why=f"in this mesh it is a part of {group}", hint=hint)

    async def store() -> Checkpoint:
        if begun := _begun_copy(services, name, described):
            return await _await_volumes(services, name, begun)
        try:
            saved = state_in(services.ledger.state, described)
            unconfirmed = json.loads(saved_secrets(described).get(UNCONFIRMED_PREFIX + name, b"{}"))
        except (ValueError, TypeError) as error:  # its text could quote a secret
            raise UsageError("invalid app in the backup", why="a field is malformed") from error
        checkpoint = await checkpoint_of(services, described, saved)
        saved = replace(saved, unconfirmed=unconfirmed)
        return await store_checkpoint(
            services, name, replace(checkpoint, state=await write_state(services, name, saved))
        )

    return await lock_of(services, name).run(store, trio.lowlevel.checkpoint)


def _begun_copy(services: AppComponents, name: str, described: Fields) -> Checkpoint | None:
    """Return the copy that an unfinished restore or clone of the same backup uses. Refuse beside any other one."""
    if (pending := read_pending(services, name)) is None or (pending.error and not pending.request.original):
        return None
    request = pending.request
    used = next((each for each in read_checkpoints(services, name) if each.number == request.to), None)
    original = described["group"] if described["is_clone"] else ""
    if used and (used.backup, used.has_data, request.original) == (
        described["backup"],
        described["with_data"],
        original,
    ):
        return used
    why = f"another {'clone' if request.original else 'restore'} of it has not ended"
    raise ConflictError(f"cannot upload {name}", why=why, hint="see `freecloud status`", code="app.restoring")


async def _await_volumes(services: AppComponents, name: str, copy: Checkpoint) -> Checkpoint:
    """Ask for the volumes of a failed clone again, because an import deletes its archive however it ends."""
    if (pending := read_pending(services, name)) is None or not pending.error:
        return copy
    parts = [f"volume/{each.source}/{volume}" for each in copy.volumes.values() for volume in each.uploads]
    await change_checkpoint(services, name, copy.number, lambda stored: replace(stored, awaited=parts))
    return replace(copy, awaited=parts)


def _find(services: AppComponents, name: str, upload: str) -> Checkpoint | None:
    return next((each for each in read_checkpoints(services, name) if each.backup and each.state == upload), None)


def _gone(name: str) -> MissingError:
    why = "another command has replaced or deleted it, or it took more than a day"
    return MissingError(f"the upload of {name} has ended", why=why, hint="repeat the command")


async def store_part(
    services: AppComponents, name: str, upload: str, part: str, size_bytes: int, pieces: AsyncIterable[bytes]
) -> Checkpoint:
    """Store a part that the copy awaits. `size_bytes` is an estimate, or 0."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    if (copy := _find(services, name, upload)) is None:
        raise _gone(name)
    kind, _, subject = part.partition("/")
    if part not in copy.awaited or kind in ("image", "source"):
        raise UsageError(f"the upload of {name} awaits no part {part[:100]!r}")
    if part == END:
        return await _end(services, name, copy, pieces)
    if kind == "volume":
        return await _store_volume(services, name, copy, subject, size_bytes, pieces)
    objects = objects_of(services, name)
    if kind == "bucket":
        async with aclosing(checked_files(pieces)) as checked:
            await objects.put(object_id := copy.buckets[subject].files, checked, Upload(CONTENT_TYPE))
    else:
        ids = [each.records for each in copy.tables.values() if part == TABLES]
        ids += [each.dump for each in copy.databases.values() if each.source == subject]
        await objects.put(object_id := ids[0], pieces, Upload(CONTENT_TYPE))
    try:
        return await _record(services, name, upload, [part])
    except MissingError:
        await objects.delete(object_id)
        raise


async def _store_volume(
    services: AppComponents, name: str, copy: Checkpoint, label: str, size_bytes: int, pieces: AsyncIterable[bytes]
) -> Checkpoint:
    source, _, volume = label.partition("/")
    app = next(app for app, each in copy.volumes.items() if (each.source or app) == source)
    check_import_room(current_view(services), {name if copy.original else app: size_bytes})
    archive = await services.volumes.put_upload(pieces)

    def with_archive(stored: Checkpoint) -> Checkpoint:
        saved = replace(stored.volumes[app], uploads={**stored.volumes[app].uploads, volume: archive})
        return replace(stored, volumes={**stored.volumes, app: saved})

    try:
        return await _record(services, name, copy.state, [f"volume/{label}"], with_archive)
    except FreecloudError, trio.Cancelled:
        with trio.move_on_after(CLEANUP_S, shield=True):
            await services.volumes.delete_upload(archive)
        raise


async def _record(
    services: AppComponents,
    name: str,
    upload: str,
    parts: Iterable[str],
    change: Callable[[Checkpoint], Checkpoint] = lambda copy: copy,
) -> Checkpoint:
    """Note that these parts are stored."""

    def changed(copy: Checkpoint) -> Checkpoint:
        return replace(change(copy), awaited=[each for each in copy.awaited if each not in parts])

    await change_history(services, name, lambda history: [changed(c) if c.state == upload else c for c in history])
    if (copy := _find(services, name, upload)) is None:
        raise _gone(name)
    return copy


async def _end(services: AppComponents, name: str, copy: Checkpoint, lock_lines: AsyncIterable[bytes]) -> Checkpoint:
    """Check that the mesh has all parts, so that the leader could finish the restore without this node."""
    if lacking := [part for part in copy.awaited if not part.startswith(("image/", "source/", END))]:
        raise UsageError(f"cannot end the upload of {name}", why=f"it lacks the part {lacking[0]}")
    saved = await read_state(services, name, copy)
    assert saved is not None, "the upload's id names it"
    for app in saved.apps.values():
        await check_rollback(services, app.release)
    for bundle in {app.release.bundle for app in saved.apps.values()}:
        await services.scheduler.fetch_source(bundle, deadline=deadline_in(FETCH_S))
        await services.scheduler.copy_source(bundle, deadline=deadline_in(PUSH_S))
    async for line in lock_lines:
        await _store_lock(services, saved, parse(line, _LOCK))
    if saved.unconfirmed and not copy.original and name not in all_groups(services.ledger.state):
        await write_unconfirmed(services, name, saved.unconfirmed)
    return await _record(services, name, copy.state, copy.awaited)


async def _store_lock(services: AppComponents, saved: GroupState, fields: Mapping[str, str]) -> None:
    """Record a lock if one of the releases uses it. A lock that the mesh has for the same key stays."""
    encoded, apps = decode_base64(fields["lock"], "lock"), saved.apps.values()
    change: PutLock | PutDependencies
    if fields["kind"] == "package_lock":
        change = PutLock(LOCKS.decode(encoded, PackageLock))
        is_used = change.lock.key.partition(" ")[0] in {key_prefix(app.manifest.packages) for app in apps}
    else:
        change = PutDependencies(lock := LOCKS.decode(encoded, DependencyLock))
        manifests = [app.manifest for app in apps if app.release.bundle in lock.bundles]
        is_used = (lock.app, lock.refresh_id) in {(m.main_app or m.name, refresh_id(m.packages)) for m in manifests}
    if is_used:
        await services.ledger.propose(for_packages(change), deadline=change_deadline(services))


async def discard_upload(services: AppComponents, name: str, upload: str) -> Checkpoint | None:
    """Delete a copy with its data. Return it if it stays, because a restore may be using it."""

    async def delete() -> None:
        pending = read_pending(services, name)
        copy = _find(services, name, upload)
        is_going_on = pending is not None and (not pending.error or pending.request.original)
        if copy is not None and not (pending and is_going_on and pending.request.to == copy.number):
            await change_history(services, name, lambda history: [each for each in history if each.state != upload])

    await services.ledger.read_barrier(deadline=change_deadline(services))
    if (found := _find(services, name, upload)) is not None and found.awaited:
        await delete()
    elif found is not None and LOCK_PREFIX + name not in services.ledger.state.secrets:
        await lock_of(services, name).run(delete, trio.lowlevel.checkpoint)
    return _find(services, name, upload)
