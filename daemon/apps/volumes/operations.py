"""Carries out this node's steps in the moves, restores, imports, recoveries and conversions of one app's volumes.

Every step begins with a linearizable read and is safe to repeat, so a restarted node continues where it was.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import astuple
from math import inf

import trio

from consensus.ledger.features.runs import RunState
from consensus.ledger.features.volume_records import (
    AbortOperation,
    AdvanceOperation,
    AppVolumes,
    OperationKind,
    Ownership,
    Phase,
    Reason,
    RecordSnapshot,
    SnapshotPart,
    VolumeOperation,
)
from daemon.apps.volumes.command_hold import CommandHold
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.keeper import keep_new_data
from daemon.apps.volumes.repositories import FOR_CONTAINERS
from daemon.apps.volumes.snapshots import Snapshots
from gossip.record import ReplicaHealth, ReplicaRemark, ReplicaStage
from mesh.errors import ConflictError, FailedError, FreecloudError, OutcomeUnknown, UnavailableError
from scheduler.volumes.calls import call
from scheduler.volumes.folders import Pending, Place
from scheduler.volumes.steps import Step, fill_part, fill_sources, next_step
from scheduler.volumes.tools.worker import marks
from scheduler.volumes.tools.worker.restic import EMPTY

TRANSIENT = (UnavailableError, OutcomeUnknown, ConflictError)
ATTEMPTS = 3
RETRY_S = 1.0
PLACE_S = 30.0
"""For the leader to place the app's next replica on the target of a move."""

PREPARE_S = 3600.0
SPARE_BYTES = 256 << 20


class Operations:
    """Performs the steps that the cluster state assigns to this node for one app.

    Args:
        stop_app: Stops all of the app's runs on this node, and returns when they have ended.
    """

    def __init__(
        self,
        context: VolumeContext,
        app: str,
        snapshots: Snapshots,
        stop_app: Callable[[], Awaitable[None]],
        hold: CommandHold,
    ) -> None:
        self._context = context
        self._app = app
        self._snapshots = snapshots
        self._stop_app = stop_app
        self._hold = hold

    async def perform(self, operation: VolumeOperation) -> None:
        """Perform the step of this phase. Return when the operation has moved on, or after trying to abort it."""
        async with trio.open_nursery() as nursery:

            async def cancel_when_over() -> None:
                wait = self._context.waiter()
                while _operation_of(self._context.record(self._app)) == operation:
                    await wait(inf)
                nursery.cancel_scope.cancel()

            nursery.start_soon(cancel_when_over)
            if error := await self._attempt(operation):
                with suppress(*TRANSIENT):  # it has ended, or is tried again
                    await self._context.propose(AbortOperation(self._app, operation.id, error))
            await trio.sleep(RETRY_S)
            nursery.cancel_scope.cancel()

    async def _attempt(self, operation: VolumeOperation) -> str:
        """Try the step, again if the mesh was unavailable. Return the error that ends the operation, or ""."""
        problem = ""
        for _ in range(ATTEMPTS):
            try:
                record = await self._context.latest_record(self._app)
                if record is not None and record.operation == operation:
                    await self._step(record, operation)
            except TRANSIENT as error:
                problem = str(error)
                await trio.sleep(RETRY_S)
            except (FreecloudError, OSError) as error:
                return str(error)
            else:
                return ""
        return problem

    async def _step(self, record: AppVolumes, operation: VolumeOperation) -> None:
        if operation.kind is OperationKind.CONVERT:
            from daemon.apps.volumes.replication.conversion import Conversion

            await Conversion(self._context, record, self._snapshots, self._stop_app, self._hold).perform()
            return
        step, is_move = next_step(record, self._context.me), operation.kind is OperationKind.MOVE
        if step is Step.FILL:
            await self._fill(record, operation)
            if operation.phase is Phase.COPYING and operation.kind is not OperationKind.RECOVER:
                await self._wait_until_ready(record, is_move and record.node != self._context.me)
                if is_move and operation.is_automatic and record.node == self._context.me:
                    await self._hold.take()
            await self._context.propose(AdvanceOperation(self._app, operation.id, operation.phase))
            return
        if step is Step.STOP_AND_SAVE:
            await self._stop_app()
            if is_move and (added := await keep_new_data(self._context, self._app)):
                raise FailedError(f"during the move, {added}", hint="move the volumes again")
        try:
            await self._snapshots.take(Reason.MOVE if is_move else Reason.RESTORE, (operation.id, operation.phase))
        except (FreecloudError, OSError) as error:
            if is_move or isinstance(error, TRANSIENT):
                raise
            # People restore because a folder is damaged. It is set aside instead, so nothing is lost either way.
            place = (self._app, record.repository, record.epoch, Reason.RESTORE)
            await self._context.propose(RecordSnapshot(*place, (), 0, operation.id, operation.phase, str(error)))

    async def _fill(self, record: AppVolumes, operation: VolumeOperation) -> None:
        """Make the new folders equal to their sources.

        A folder that is complete is not touched again: a commit whose outcome was unknown may have made it the volume.
        """
        await self._context.attachments.wait_for_store(self._app)
        for name, source in fill_sources(record).items():
            folders = self._context.attachments.folders(self._app, in_store=record.fills_store(name))
            part = None if operation.kind is OperationKind.IMPORT else fill_part(record, name)
            place, note = Place(folders, name, operation.id), source or "nothing"
            if part is not None and part.ownership is not None:
                note += f" {astuple(part.ownership)}"
            base = await call(place.mount, folders.filled_from, name, operation.id)
            if base == note:
                continue
            async with self._snapshots.lock:
                await trio.to_thread.run_sync(folders.prepare)
                await trio.to_thread.run_sync(folders.set_filled_from, name, operation.id, "")
                if operation.kind is OperationKind.IMPORT:
                    await self._unpack(record, place, operation.upload)
                elif part is not None:
                    await self._restore(record, place, part, base.partition(" ")[0])
                else:
                    await self._context.contents.make_empty(place, has_owners=_is_for_containers(place, False))
                await trio.to_thread.run_sync(folders.set_filled_from, name, operation.id, note)

    async def _restore(self, record: AppVolumes, place: Place, part: SnapshotPart, base: str) -> None:
        context, has_owners = self._context, _is_for_containers(place, part.ownership is not None)
        ownership = part.ownership if has_owners else None
        if place.has_owners != has_owners or (place.mount is not None and not await call(place.mount, place.exists)):
            await context.contents.make_empty(place, has_owners=has_owners)
            base = ""
        job = await context.contents.job(place.folders, has_owners=has_owners)
        async with context.repositories.serve(record.repository) as repository:
            await context.tools.restore(job, repository, part.restic_id, place.content, base, ownership)
        if has_owners:
            is_foreign = ownership is None or ownership.is_foreign
            await _note_pending(place, has_files=part.restic_id != EMPTY, is_foreign=is_foreign)

    async def _unpack(self, record: AppVolumes, place: Place, upload: str) -> None:
        context, before = self._context, record.latest(place.name)
        users = context.users(self._app)
        has_owners = upload.startswith(FOR_CONTAINERS) or (
            users[0].container is not None if users else await self._is_marked(upload)
        )
        has_owners = _is_for_containers(place, has_owners)
        await context.contents.make_empty(place, has_owners=has_owners)
        job = await context.contents.job(place.folders, has_owners=has_owners)
        ownership = (before.ownership if before else None) or Ownership(0, 0, 0o755)
        room_bytes = max(0, context.core.headroom.data_use().free_bytes - SPARE_BYTES)
        # The mirror needs as much again, and can use the space of the archive, which is deleted.
        room_bytes = min(room_bytes, (room_bytes + await context.repositories.upload_size(upload)) // 2)
        async with context.repositories.read_upload(upload) as archive:
            has_files, is_exact = await context.tools.unpack(
                job, archive, place.content, room_bytes, ownership if has_owners else None
            )
        if has_owners:
            await _note_pending(place, has_files=has_files, is_foreign=not is_exact)

    async def _is_marked(self, upload: str) -> bool:
        """Check whether an archive is the export of a container's volume."""
        head = b""
        async with self._context.repositories.read_upload(upload) as archive:
            async for chunk in archive:
                if len(head := head + bytes(chunk[: marks.HEAD_BYTES])) >= marks.HEAD_BYTES:
                    break
        return marks.is_marked(head)

    async def _wait_until_ready(self, record: AppVolumes, is_move: bool) -> None:
        """Wait for release commands to finish, and for running apps to be built here, so that their stop is short."""
        state, wait, began = self._context.core.ledger.state, self._context.waiter(), trio.current_time()
        while True:
            waited_s = trio.current_time() - began
            users = [each.name for each in self._context.users(self._app)]
            runs = (state.runs.of(app).active("") for app in {self._app, *users})
            is_idle = all(run is None or run.state is RunState.PENDING for run in runs)
            if is_idle and (not is_move or all(self._is_built(record, app, waited_s) for app in users)):
                return
            if waited_s > PREPARE_S:
                raise FailedError(f"{self._app} was not ready to stop after {PREPARE_S:g} s")
            await wait(trio.current_time() + RETRY_S)

    def _is_built(self, record: AppVolumes, app: str, waited_s: float) -> bool:
        state = self._context.core.ledger.state
        nodes = {each.node for each in state.assignments.values() if each.app == app}
        if record.node not in nodes:
            return True
        if self._context.me not in nodes and waited_s > PLACE_S:
            raise FailedError(f"{app} cannot run on the target", hint=f"see `freecloud apps why {app}`")
        reports = [each for each in self._context.runner.reports() if each.app == app]
        if failed := [each for each in reports if each.health is ReplicaHealth.FAILED or each.restarts >= ATTEMPTS]:
            raise FailedError(f"{app} cannot start on the target", why=failed[0].detail)
        is_waiting = any(each.stage is ReplicaStage.WAITING_FOR_VOLUMES for each in reports)
        return is_waiting or any(each.remark is ReplicaRemark.COMPLETED for each in reports)


def _is_for_containers(place: Place, is_preferred: bool) -> bool:
    """Return the form of a new folder. All folders in a store have the same one."""
    return is_preferred if place.mount is None else place.has_owners


async def _note_pending(place: Place, *, has_files: bool, is_foreign: bool) -> None:
    """Note what the next container has to do with a folder that was filled."""
    pending = None if has_files and not is_foreign else Pending(is_foreign=has_files)
    await call(place.mount, place.set_pending, pending)


def _operation_of(record: AppVolumes | None) -> VolumeOperation | None:
    return None if record is None else record.operation
