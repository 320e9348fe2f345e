"""Keeps one member process in the place that the cluster state gives it, and knows its latest status."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf

import trio

from consensus.ledger.features.volume_records import Replication
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.replication.duties import duty_of
from daemon.base.changes import ChangeSignal
from daemon.replication.epochs import EpochScopes
from mesh.errors import FailedError, FreecloudError
from scheduler.volumes.member.client import MemberError, MemberProcess
from scheduler.volumes.member.control import Duty, Status

SILENT_S = 3.0
"""A process sends its status every second, and counts as not answering after this long."""

Task = Callable[[], Awaitable[None]]


class RunningMember:
    """The parts that a primary and a follower have in common.

    Args:
        is_current: Is set once this daemon has read the cluster state linearizably.
    """

    def __init__(self, context: VolumeContext, app: str, process: MemberProcess, is_current: trio.Event) -> None:
        self._context, self._app, self._is_current = context, app, is_current
        self.process, self.status = process, process.first_status
        self.previous = self.status
        self._id = self.status.member_id
        self._heard_at = trio.current_time()
        self._changed = ChangeSignal()  # of the status
        self._streams = EpochScopes()
        self._duty: Duty | None = None  # that this daemon has given it
        self.problem = ""
        """Why its stream or its confirmation has last failed."""

    @property
    def is_answering(self) -> bool:
        return trio.current_time() - self._heard_at < SILENT_S * self._context.patience

    async def _run_until_one_ends(self, *tasks: Task) -> None:
        """Run these tasks and the common ones. Raise the error of the first that ends, if it has one."""
        errors: list[Exception] = []

        async def run(task: Task) -> None:
            try:
                await task()
            except (FreecloudError, OSError) as error:
                errors.append(error)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for task in (self._watch, self._follow_duty, *tasks):
                nursery.start_soon(run, task)
        if errors:
            raise errors[0]

    def _replication(self) -> Replication | None:
        """Return the app's members, or None if this one has left."""
        return self._context.replication_with(self._app, self._id)

    def _take(self, status: Status) -> None:
        """Take a status, unless one of a later epoch has already arrived on another connection."""
        if status.epoch >= self.status.epoch:
            self.previous, self.status, self._heard_at = self.status, status, trio.current_time()
            self._changed.notify()

    async def _watch(self) -> None:
        async with self.process.watch() as next_status:
            while True:
                self._take(await next_status())

    def _has_role(self, replication: Replication) -> bool:
        """Check whether the member still has the role of its process."""
        raise NotImplementedError

    def _with_lease(self, duty: Duty) -> Duty:
        return duty

    async def _follow_duty(self) -> None:
        """Give the process each new duty. Return when it has lost its role."""
        await self._is_current.wait()
        wait = self._context.waiter()
        while (replication := self._replication()) is not None and self._has_role(replication):
            if (duty := duty_of(replication, self._id)) == self._duty:
                await wait(inf)
                continue
            await self._streams.close_before(duty.epoch)
            status = await self.process.set_duty(self._with_lease(duty))
            self._duty = duty
            self._take(status)


async def explain_end(process: MemberProcess, error: MemberError) -> FailedError:
    """Return the reason that a process has given for its end, or else the error of the request that noticed it."""
    with trio.move_on_after(0.5):
        if (failure := await process.wait_exit()) is not None:
            return MemberError("the process of a replicated volume ended", failure.cause, failure.why)
    return error
