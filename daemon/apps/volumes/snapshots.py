"""Takes the snapshots of one app's volumes on their node, on a schedule or on request, and prunes the repository."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from dataclasses import replace
from functools import partial
from math import inf

import trio

from consensus.ledger.features.volume_records import (
    AppVolumes,
    OperationKind,
    Ownership,
    Phase,
    Reason,
    RecordSnapshot,
    SnapshotPart,
    Volume,
)
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.early_snapshots import EarlySnapshots
from daemon.base.clock import wall_ms
from mesh.backoff import delay_s
from mesh.errors import ConflictError, FailedError, FreecloudError
from scheduler.volumes import place_checks
from scheduler.volumes.calls import NotMountedError, call
from scheduler.volumes.folders import Place
from scheduler.volumes.mounted import mount_of
from scheduler.volumes.repository import Repository
from scheduler.volumes.steps import UNNAMED, may_save, snapshot_interval_s, volumes_to_save
from scheduler.volumes.tools.changes import has_changed
from scheduler.volumes.tools.tools import Saved, Source

FIRST_AFTER_S = 10.0
"""New content is saved after this time, when the app has created its files."""

ATTEMPTS = 3
"""Of a snapshot whose pause is cut short by a stop of the app."""

RETRY_S = 30.0
PRUNE_EVERY = 16
"""Snapshots."""

Verify = Callable[[], Awaitable[None]]

Pause = AbstractAsyncContextManager[None]
SharePause = Callable[[Pause], Pause]
"""Enters the app's pause when those of other apps are ready too, and leaves it when a checkpoint has its moment."""


class _StoppedInPauseError(ConflictError):
    """A process of the app was stopped during the pause, so the copy may be inconsistent."""


class Snapshots:
    """Runs the jobs that change one app's repository, one at a time."""

    def __init__(self, context: VolumeContext, app: str) -> None:
        self._context = context
        self._app = app
        self._folders = context.attachments.folders(app)
        self.lock = context.attachments.jobs[app]
        self.problem = ""
        self._began = trio.current_time()
        self._tried_at = -inf
        self._failures = 0
        self._unsaved: dict[str, float] = {}  # when each folder that has no snapshot yet was first seen
        self._may_prune = False
        self._early = EarlySnapshots(context, app, partial(self.take, Reason.CHANGE), self._has_changed)

    def due_at(self, record: AppVolumes) -> float:
        """Return the time at which `take_due` has work."""
        if self._context.attachments.lacks_store(self._app):
            return inf
        return min(self._scheduled_at(record), inf if self._failures else self._early.due_at(record))

    async def take_due(self) -> None:
        """Take the scheduled snapshot if it is due, and otherwise one of what has changed since the last."""
        if (record := self._context.record(self._app)) is None:
            return
        if self._scheduled_at(record) <= trio.current_time():
            await self.take(Reason.SCHEDULE)
            self._early.postpone()
        else:
            await self._early.run_round(record)

    async def _has_changed(self, record: AppVolumes, volumes: list[Volume]) -> bool:
        for place in (self._context.attachments.place(self._app, each) for each in volumes):
            if await call(place.mount, has_changed, self._source(record, place, pause=False)):
                return True
        return False

    def _scheduled_at(self, record: AppVolumes) -> float:
        """Return the time of the next scheduled snapshot."""
        specs, now = self._context.specs(self._app), trio.current_time()
        volumes = volumes_to_save(record, specs, Reason.SCHEDULE)
        if not volumes:
            return inf
        interval_s = snapshot_interval_s(volumes, specs)
        if self._failures:
            return self._tried_at + delay_s(RETRY_S, self._failures - 1, interval_s)
        self._unsaved = {each.folder: self._unsaved.get(each.folder, now) for each in volumes if not each.saved_ms}
        if self._unsaved:
            return min(self._unsaved.values()) + FIRST_AFTER_S
        if self._tried_at > -inf:
            return self._tried_at + interval_s
        left_s = interval_s - (wall_ms() - min(each.saved_ms for each in volumes)) / 1000
        return min(now + left_s, self._began + interval_s)  # the leader's clock may be ahead

    async def take(
        self,
        reason: Reason,
        step: tuple[str, Phase] = ("", Phase.SAVING),
        verify: Verify | None = None,
        share: SharePause | None = None,
    ) -> int:
        """Take a snapshot and return its number, or 0 if no volume is to be saved.

        Args:
            step: The operation and the phase that this snapshot completes.
            verify: Is called when the snapshot is stored, and raises if it must not be recorded.
        """
        await self._context.attachments.wait_for_store(self._app)
        async with self.lock:
            try:
                if share is None:
                    number = await self._take_despite_stops(reason, step, verify)
                else:  # its moment cannot be repeated
                    number = await self._take(reason, step, verify, share)
            except (FreecloudError, OSError) as error:
                self._tried_at, self._failures = trio.current_time(), self._failures + 1
                if not isinstance(error, (ConflictError, NotMountedError)):
                    self.problem = f"the last snapshot failed: {error}"
                raise
            if reason not in (Reason.RESTORE, Reason.CHANGE):  # a restore may leave volumes out
                self._tried_at, self._failures, self.problem = trio.current_time(), 0, ""
            self._may_prune = True
            self._context.core.change_signal.notify()
            return number

    def forget_failures(self) -> None:
        self._failures, self.problem = 0, ""

    async def _take_despite_stops(self, reason: Reason, step: tuple[str, Phase], verify: Verify | None) -> int:
        for _ in range(ATTEMPTS - 1):
            try:
                return await self._take(reason, step, verify)
            except _StoppedInPauseError:
                continue
        return await self._take(reason, step, verify)

    @asynccontextmanager
    async def _paused(self) -> AsyncIterator[None]:
        """Pause the app. A stop, a restart or a deploy does not wait for the pause, and ends it."""
        attachments = self._context.attachments
        async with attachments.locks[self._app]:
            processes = [process for _, process in await attachments.live(self._app)]
        try:
            with self._early.timing_pause():
                async with attachments.paused(self._app):
                    yield
        except FailedError as error:
            for process in processes:
                if await process.is_ending():
                    raise _StoppedInPauseError(f"{self._app} stopped during its snapshot", hint="try again") from error
            raise

    async def _take(
        self, reason: Reason, step: tuple[str, Phase], verify: Verify | None, share: SharePause | None = None
    ) -> int:
        context, app = self._context, self._app
        record, specs = await self._own_record(), context.specs(app)
        volumes = volumes_to_save(record, specs, reason)
        if step[0] and record.operation is not None and record.operation.kind is OperationKind.CONVERT:
            volumes = [each for each in record.volumes if each.name in record.operation.names]
        places = await self._present(volumes, reason)
        if not places and not step[0]:
            return 0
        await context.attachments.collect(app)
        read_at = trio.current_time()
        read_times = []

        @asynccontextmanager
        async def paused() -> AsyncIterator[None]:
            nonlocal read_at, share
            pause, share = self._paused() if share is None else share(self._paused()), None
            async with pause:
                read_at = trio.current_time()
                yield

        if share is not None and not any(specs.get(each.name, UNNAMED).pause for each in places):
            async with share(nullcontext()):  # the files are then at least as new as the rows that name them
                share = None
        found: list[SnapshotPart] = []
        for has_owners in sorted({place.has_owners for place in places}):  # a running app uses only one of the forms
            chosen = [place for place in places if place.has_owners == has_owners]
            sources = [self._source(record, each, specs.get(each.name, UNNAMED).pause) for each in chosen]
            job = await context.contents.job(self._folders, has_owners=has_owners)
            job = replace(job, joins=mount_of(chosen))
            async with self._repository(record) as repository:
                saved = await context.tools.save(job, sources, repository, paused, must_pause=share is not None)
            found += [await _part(each, saved[each.name]) for each in chosen]
            read_times.append(read_at)
        parts = tuple(sorted(found, key=lambda part: part.name))
        if verify is not None:
            await verify()
        age_ms = round((trio.current_time() - min(read_times, default=read_at)) * 1000)
        return int(
            await context.propose(RecordSnapshot(app, record.repository, record.epoch, reason, parts, age_ms, *step))
        )

    async def _present(self, volumes: list[Volume], reason: Reason) -> list[Place]:
        """Check the folders. Only a restore accepts a missing one, because it is the cure."""
        await trio.to_thread.run_sync(self._folders.prepare)
        places = [self._context.attachments.place(self._app, each) for each in volumes]
        present = await call(mount_of(places), place_checks.existing, places)
        if reason is not Reason.RESTORE and (missing := [each for each in places if each not in present]):
            raise place_checks.missing_folder(self._app, missing[0].name)
        for place in present:
            await trio.to_thread.run_sync(self._context.contents.give, place)
        return present

    def _source(self, record: AppVolumes, place: Place, pause: bool) -> Source:
        parent, state = record.latest(place.name), self._folders.state(place.name, place.folder)
        return Source(place.name, place.content, state, pause, "" if parent is None else parent.restic_id, place.mount)

    async def prune(self) -> None:
        """Delete expired snapshots from the repository, if enough have been taken or a volume was removed.

        It runs only after a snapshot was recorded, so no earlier one can still be on its way into the cluster state.
        """
        if not self._may_prune:
            return
        async with self.lock:
            self._may_prune = False
            record = await self._own_record()
            number, *names = (await trio.to_thread.run_sync(self._folders.read_note, ".pruned")).split() or ["1"]
            now = [volume.name for volume in record.volumes]
            if record.next_snapshot >= int(number) + PRUNE_EVERY or not {*names} <= {*now}:
                keep = {part.restic_id for snapshot in record.snapshots for part in snapshot.parts}
                job = await self._context.contents.job(self._folders, has_owners=record.has_owners)
                with self._early.timing_pruning():
                    async with self._repository(record) as repository:
                        await self._context.tools.prune(job, repository, keep)
                number = str(record.next_snapshot)
            elif names == now:
                return
            await trio.to_thread.run_sync(self._folders.write_note, ".pruned", " ".join([number, *now]))

    def _repository(self, record: AppVolumes) -> AbstractAsyncContextManager[Repository]:
        return self._context.repositories.serve(record.repository, check_write=partial(self._check_write, record))

    async def _check_write(self, before: AppVolumes) -> None:
        record = await self._own_record()
        if (record.repository, record.epoch) != (before.repository, before.epoch):
            raise ConflictError(f"the volumes of {self._app} were replaced meanwhile", hint="try again")

    async def _own_record(self) -> AppVolumes:
        record = await self._context.latest_record(self._app)
        if record is None or not may_save(record, self._context.me):
            raise ConflictError(f"the volumes of {self._app} are being moved or replaced", hint="try again")
        return record


async def _part(place: Place, saved: Saved) -> SnapshotPart:
    if saved.ownership is None:
        return SnapshotPart(place.name, saved.snapshot, saved.size_bytes)
    pending = await call(place.mount, place.pending)
    ownership = Ownership(*saved.ownership, pending is not None and pending.is_foreign)
    return SnapshotPart(place.name, saved.snapshot, saved.size_bytes, ownership)
