"""Carries out this node's steps in the moves, restores, imports and recoveries of one app's volumes.

Every step begins with a linearizable read and is safe to repeat, so a restarted node continues where it was.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import trio

from consensus.ledger.ledger_runs import RunState
from consensus.ledger.volume_records import (
    AbortOperation,
    AdvanceOperation,
    AppVolumes,
    OperationKind,
    Phase,
    Reason,
    RecordSnapshot,
    VolumeOperation,
)
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.snapshots import Snapshots
from gossip.record import ReplicaHealth
from mesh.errors import ConflictError, FailedError, FreecloudError, OutcomeUnknown, UnavailableError
from scheduler.planning.model import WAITING_FOR_VOLUMES
from scheduler.volumes import links
from scheduler.volumes.folders import sync_path
from scheduler.volumes.steps import Step, fill_sources, next_step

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
        self, context: VolumeContext, app: str, snapshots: Snapshots, stop_app: Callable[[], Awaitable[None]]
    ) -> None:
        self._context = context
        self._app = app
        self._snapshots = snapshots
        self._stop_app = stop_app
        self._folders = context.attachments.folders(app)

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
        step, is_move = next_step(record, self._context.me), operation.kind is OperationKind.MOVE
        if step is Step.FILL:
            await self._fill(record, operation)
            if operation.phase is Phase.COPYING and operation.kind is not OperationKind.RECOVER:
                await self._wait_until_ready(record, is_move)
            await self._context.propose(AdvanceOperation(self._app, operation.id, operation.phase))
            return
        if step is Step.STOP_AND_SAVE:
            await self._stop_app()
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
        folders = self._folders
        for name, source in fill_sources(record).items():
            base = await trio.to_thread.run_sync(folders.filled_from, name, operation.id)
            if base == (source or "nothing"):
                continue
            async with self._snapshots.lock:
                await trio.to_thread.run_sync(folders.prepare)
                await trio.to_thread.run_sync(folders.set_filled_from, name, operation.id, "")
                if operation.kind is OperationKind.IMPORT:
                    await self._unpack(name, operation)
                elif source:
                    async with self._context.repositories.serve(record.repository) as repository:
                        into = folders.content(name, operation.id)
                        await self._context.tools.restore(self._snapshots.job, repository, source, into, base)
                else:
                    await trio.to_thread.run_sync(self._make_empty, name, operation.id)
                await trio.to_thread.run_sync(folders.set_filled_from, name, operation.id, source or "nothing")

    def _make_empty(self, name: str, folder: str) -> None:
        content = self._folders.content(name, folder)
        self._folders.delete(name, folder)
        content.mkdir(mode=0o700)
        links.give_volume(content, self._context.sandbox.owner_of(self._snapshots.job.user))
        sync_path(content)

    async def _unpack(self, name: str, operation: VolumeOperation) -> None:
        context, into = self._context, self._folders.content(name, operation.id)
        await trio.to_thread.run_sync(self._make_empty, name, operation.id)
        room_bytes = max(0, context.core.headroom.disk_use().free_bytes - SPARE_BYTES)
        async with context.repositories.read_upload(operation.upload) as archive:
            await context.tools.unpack(self._snapshots.job, archive, into, room_bytes)

    async def _wait_until_ready(self, record: AppVolumes, is_move: bool) -> None:
        """Wait for a release command to finish, and for a running app to be built here, so that its stop is short."""
        state, wait, began = self._context.core.ledger.state, self._context.waiter(), trio.current_time()
        while True:
            waited_s = trio.current_time() - began
            run = state.runs.of(self._app).active("")
            if (run is None or run.state is RunState.PENDING) and (not is_move or self._is_built(record, waited_s)):
                return
            if waited_s > PREPARE_S:
                raise FailedError(f"{self._app} was not ready to stop after {PREPARE_S:g} s")
            await wait(trio.current_time() + RETRY_S)

    def _is_built(self, record: AppVolumes, waited_s: float) -> bool:
        state, app = self._context.core.ledger.state, self._app
        nodes = {each.node for each in state.assignments.values() if each.app == app}
        if record.node not in nodes or not self._context.specs(app):
            return True
        if self._context.me not in nodes and waited_s > PLACE_S:
            raise FailedError(f"{app} cannot run on the target", hint=f"see `freecloud apps why {app}`")
        reports = [each for each in self._context.runner.reports() if each.app == app]
        if failed := [each for each in reports if each.health is ReplicaHealth.FAILED or each.restarts >= ATTEMPTS]:
            raise FailedError(f"{app} cannot start on the target", why=failed[0].detail)
        return any(each.detail == WAITING_FOR_VOLUMES for each in reports)


def _operation_of(record: AppVolumes | None) -> VolumeOperation | None:
    return None if record is None else record.operation
