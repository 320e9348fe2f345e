"""Looks after one app's volumes on this node: stops runs that may not write, and runs operations and snapshots."""

from __future__ import annotations

from contextlib import suppress
from math import inf

import trio

from consensus.ledger.volume_records import Reason
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.operations import Operations
from daemon.apps.volumes.snapshots import Snapshots
from daemon.apps.volumes.usage import Usage
from mesh.errors import ConflictError, FreecloudError
from scheduler.volumes.attachments import VolumeRun
from scheduler.volumes.steps import may_write, next_step

RETRY_S = 1.0


class AppDriver:
    """The tasks for one app whose volumes, or whose runs with volumes, are on this node."""

    def __init__(self, context: VolumeContext, app: str) -> None:
        self._context = context
        self._app = app
        self.snapshots = Snapshots(context, app)
        self._operations = Operations(context, app, self.snapshots, self._stop_forbidden)
        self._stopping = trio.Lock()
        self.scope = trio.CancelScope()

    async def run(self) -> None:
        with self.scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._guard)
                nursery.start_soon(self._work)
                nursery.start_soon(Usage(self._context, self._app, self.snapshots).run)

    def _is_forbidden(self, run: VolumeRun) -> bool:
        context = self._context
        if self._app in context.attachments.blocked and run.role != "exec":
            return True
        is_known = context.core.ledger.state.applied >= run.index
        return is_known and not may_write(context.record(self._app), context.me, run.folders)

    async def _guard(self) -> None:
        """Stop a run as soon as this node learns that its folders are held, or are no longer the volumes."""
        wait = self._context.waiter()
        while True:
            if any(map(self._is_forbidden, self._context.attachments.runs.get(self._app, {}).values())):
                try:
                    await self._stop_runs()
                except (FreecloudError, OSError) as error:
                    self._context.core.events.add("volume.failed", f"cannot stop {self._app}: {error}")
                    await trio.sleep(RETRY_S)
                    continue
            await wait(inf)

    async def _stop_forbidden(self) -> None:
        await self._context.attachments.fence(self._app)
        await self._stop_runs()

    async def _stop_runs(self) -> None:
        attachments = self._context.attachments
        async with self._stopping:
            if not may_write(self._context.record(self._app), self._context.me):
                with suppress(OSError):  # a full disk must not keep the app running; an operation sets it again
                    await attachments.fence(self._app)
            runs = [run for run in attachments.runs.get(self._app, {}).values() if self._is_forbidden(run)]
            for replica in self._context.runner.replicas():
                if (facts := replica.run_facts) is not None and facts.run_id in {run.run_id for run in runs}:
                    await replica.yield_volumes()
            await attachments.stop(self._app, runs.__contains__)

    async def _work(self) -> None:
        context, wait = self._context, self._context.waiter()
        while True:
            record, due_at = context.record(self._app), inf
            if record is not None and record.operation is not None:
                if next_step(record, context.me) is not None:
                    await self._operations.perform(record.operation)
                    continue
            elif record is not None and record.node == context.me:
                due_at = self.snapshots.due_at(record)
                await self._maintain(is_due=due_at <= trio.current_time())
            await wait(due_at)

    async def _maintain(self, *, is_due: bool) -> None:
        before = self.snapshots.problem
        try:
            if is_due:
                async with self._context.scheduled:
                    await self.snapshots.take(Reason.SCHEDULE)
            await self.snapshots.prune()
        except ConflictError:
            return  # an operation has begun
        except (FreecloudError, OSError) as error:
            if not before:
                self._context.core.events.add("volume.failed", f"cannot maintain the snapshots of {self._app}: {error}")
