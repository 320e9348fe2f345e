"""Looks after one app's volumes on this node: stops runs that may not write, and runs operations and snapshots."""

from __future__ import annotations

from contextlib import suppress
from math import inf

import trio

from daemon.apps.volumes.command_hold import CommandHold
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.operations import Operations
from daemon.apps.volumes.snapshots import Snapshots
from daemon.apps.volumes.usage import Usage
from mesh.errors import ConflictError, FailedError, FreecloudError
from scheduler.manifest.manifest import GRACE_S_MAX
from scheduler.volumes.run_files import VolumeRun
from scheduler.volumes.steps import may_write, next_step

RETRY_S = 1.0
CLOSE_SPARE_S = 60.0

QUEUE_S = 10.0
"""The longest wait of a scheduled snapshot for those of other apps, which spreads their load."""


class AppDriver:
    """The tasks for one app whose volumes, or whose runs with volumes, are on this node."""

    def __init__(self, context: VolumeContext, app: str) -> None:
        self._context = context
        self._app = app
        self.snapshots = Snapshots(context, app)
        self._hold = CommandHold(context, app)
        self._operations = Operations(context, app, self.snapshots, self._close, self._hold)
        self._is_closing = False  # the cluster state is known to be current, and forbids every run
        self._queued_since = inf
        self.scope = trio.CancelScope()

    async def run(self) -> None:
        with self.scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._guard)
                nursery.start_soon(self._work)
                nursery.start_soon(self._hold.run)
                nursery.start_soon(Usage(self._context, self._app, self.snapshots).run)
        self._context.pacing.forget(self._app)

    def _forbidden_runs(self) -> list[VolumeRun]:
        context, app = self._context, self._app
        record, applied = context.record(app), context.core.ledger.state.applied
        return [
            run
            for run in context.attachments.runs.get(app, {}).values()
            if (app in context.attachments.blocked and run.role != "exec")
            or run.has_lost_mount()
            or ((self._is_closing or applied >= run.index) and not may_write(record, context.me, run.folders))
        ]

    async def _guard(self) -> None:
        """Stop a run as soon as this node learns that its folders are held, or are no longer the volumes."""
        wait = self._context.waiter()
        while True:
            if runs := self._forbidden_runs():
                try:
                    await self._stop(runs)
                except (FreecloudError, OSError) as error:
                    self._context.core.events.add("volume.failed", f"cannot stop {self._app}: {error}")
                    await trio.sleep(RETRY_S)
                self._context.core.change_signal.notify()
            await wait(inf)

    async def _stop(self, runs: list[VolumeRun]) -> None:
        attachments = self._context.attachments
        if not may_write(self._context.record(self._app), self._context.me):
            with suppress(OSError):  # a full disk must not keep the app running; an operation sets it again
                await attachments.fence(self._app)
        for replica in self._context.runner.replicas():
            if (facts := replica.run_facts) is not None and facts.run_id in {run.run_id for run in runs}:
                await replica.yield_volumes()
        await attachments.stop(self._app, runs.__contains__)

    async def _close(self) -> None:
        """Wait until the guard has stopped every run. A cancelled operation then leaves no replica half stopped."""
        context, wait = self._context, self._context.waiter()
        await context.attachments.fence(self._app)
        self._is_closing = True
        context.core.change_signal.notify()
        try:
            with trio.move_on_after(GRACE_S_MAX + CLOSE_SPARE_S):
                while context.attachments.runs.get(self._app):
                    await wait(inf)
                return
        finally:
            self._is_closing = False
        raise FailedError(f"a process of {self._app} did not stop")

    async def _work(self) -> None:
        context, wait = self._context, self._context.waiter()
        while True:
            record, due_at = context.record(self._app), inf
            if record is not None and record.operation is not None:
                if next_step(record, context.me) is not None:
                    await self._operations.perform(record.operation)
                    continue
            elif record is not None and record.node == context.me:
                due_at, now = self.snapshots.due_at(record), trio.current_time()
                self._queued_since = min(self._queued_since, now) if due_at <= now else inf
                if due_at <= now and context.saving and now < self._queued_since + QUEUE_S:
                    due_at = now + RETRY_S
                else:
                    await self._maintain(is_due=due_at <= now)
            await wait(due_at)

    async def _maintain(self, *, is_due: bool) -> None:
        before = self.snapshots.problem
        try:
            if is_due:
                self._context.saving.add(self._app)
                try:
                    await self.snapshots.take_due()
                finally:
                    self._context.saving.discard(self._app)
            await self.snapshots.prune()
        except ConflictError:
            return  # an operation has begun
        except (FreecloudError, OSError) as error:
            if not before:
                self._context.core.events.add("volume.failed", f"cannot maintain the snapshots of {self._app}: {error}")
