"""Runs this node's member of one app: starts or adopts a process for its role, and replaces one that ends."""

from __future__ import annotations

import os
from contextlib import closing
from dataclasses import replace
from math import inf

import trio

from consensus.ledger.features.replica_sets import Member
from consensus.ledger.features.volume_records import Replication, RestartPrimary
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.replication import runs
from daemon.apps.volumes.replication.duties import duty_of, report_of
from daemon.apps.volumes.replication.follower import RunningFollower
from daemon.apps.volumes.replication.primary import LEASE_S, IsolatedError, RunningPrimary
from daemon.apps.volumes.replication.running import RunningMember, explain_end
from daemon.base.child_env import child_env
from mesh.backoff import Backoff
from mesh.errors import ConflictError, FailedError, FreecloudError, OutcomeUnknown, UnavailableError
from mesh.loop.clock import boottime
from scheduler.replication.model import UNKNOWN_END, State, hosts_of, may_be_outdated
from scheduler.replication.volume_model import StoreReport
from scheduler.volumes.filesystem.probe import why_no_mount
from scheduler.volumes.member import control
from scheduler.volumes.member.client import PROGRAM, START_S, MemberError, MemberProcess, kill_holder

RESTART_FIRST_S, RESTART_MAX_S, STABLE_S = 0.1, 15.0, 20.0

CRASHES_MAX = 3
"""A primary that ends this many times in a row has failed, although it can start."""

SILENCE_S = 5.0
"""The time after which a process closes a silent stream."""

BROKEN = (control.MISSING, control.FOREIGN, control.DAMAGED)
"""The causes that only a new copy can cure."""

NOT_ITS_FAULT = (UnavailableError, ConflictError, OutcomeUnknown)


class MemberDriver:
    """This node's member of one app, from the entry that adds it to the one that removes it.

    Args:
        is_current: Is set once this daemon has read the cluster state linearizably. Until then its copy may name roles
            that are no longer safe to act on.
    """

    def __init__(self, context: VolumeContext, app: str, member: Member, is_current: trio.Event) -> None:
        self._context, self._app, self.member, self._is_current = context, app, member, is_current
        self._folders = context.attachments.folders(app)
        self._store = self._folders.stores / member.id
        self.running: RunningMember | None = None
        self._was_follower = False  # so no process has led an epoch in which it is the primary
        self._is_stopped = False  # a held primary without a process
        self._end = UNKNOWN_END  # of the last primary process, after a clean stop
        self._problem, self._cause = "", ""
        self._crashes, self._has_failed = 0, False
        self._isolated_at = -inf  # when its primary was last stopped for isolation, unless it was then replaced
        self._is_closed = False

    def report(self) -> StoreReport:
        running, replication = self.running, self._replication()
        if running is not None and running.is_answering:
            report = report_of(self._app, running.status, running.previous)
            if not (report.problem or report.is_streaming):
                report = replace(report, problem=running.problem)
        elif self._is_stopped and replication is not None and replication.is_held:
            report = StoreReport(self._app, self.member.id, State.STOPPED, replication.epoch, end=self._end)
        else:
            state = State.BROKEN if self._cause in BROKEN else State.STARTING
            is_newer = self._cause == control.STALE_EPOCH and not self._is_primary()
            report = StoreReport(self._app, self.member.id, state, is_newer=is_newer, problem=self._problem)
        has_failed = report.has_failed or (self._has_failed and not self._has_recovered())
        return replace(report, has_failed=has_failed, has_runs=runs.has_runs(self._context, self._app))

    @property
    def is_full(self) -> bool:
        """Whether the process refuses writes, or has ended, for lack of room."""
        return self._cause == control.DISK_FULL or (self.running is not None and self.running.status.is_full)

    def _has_recovered(self) -> bool:
        return self._is_stopped or (isinstance(self.running, RunningPrimary) and self.running.has_mounted)

    async def run(self) -> None:
        """Keep the member running until it has left. Cancellation leaves a primary to the next daemon."""
        backoff = Backoff(RESTART_FIRST_S, RESTART_MAX_S, stable_s=STABLE_S)
        while (replication := self._replication()) is not None and not self._is_closed:
            began = trio.current_time()
            try:
                await self._run_once()
            except (FreecloudError, OSError) as error:
                self._fail(error)
                await self._pause(replication, backoff.failed(trio.current_time() - began))

    async def close(self) -> None:
        """End the process, and start none again. The app's runs have ended, so a primary stops cleanly."""
        self._is_closed = True
        try:
            if isinstance(self.running, RunningPrimary) and self.running.has_mounted:
                await self.running.stop()
        except MemberError as error:
            text = f"the last changes in the volumes of {self._app} may be lost unless they were synced: {error}"
            self._context.core.events.add("volume.failed", text)
        finally:
            with trio.move_on_after(SILENCE_S, shield=True):
                await kill_holder(self._store)

    def _replication(self) -> Replication | None:
        return self._context.replication_with(self._app, self.member.id)

    def _current(self) -> Replication:
        if (replication := self._replication()) is None or self._is_closed:
            raise UnavailableError("this member has left")
        return replication

    def _is_primary(self) -> bool:
        return (replication := self._replication()) is not None and replication.primary.id == self.member.id

    def _fail(self, error: FreecloudError | OSError) -> None:
        is_new = self._problem != str(error) and not self._is_closed
        if isinstance(error, IsolatedError):
            self._isolated_at = trio.current_time()
            self._context.core.events.add("volume.isolated", str(error))
        elif is_new and not isinstance(error, NOT_ITS_FAULT):
            self._context.core.events.add("volume.failed", f"this node's copy of {self._app} failed: {error}")
        self._problem, self._cause = str(error), error.cause if isinstance(error, MemberError) else ""

    async def _pause(self, before: Replication, seconds: float) -> None:
        """Wait before the next attempt, unless the member's role changes."""
        wait = self._context.waiter()
        with trio.move_on_after(seconds):
            await trio.sleep(RESTART_FIRST_S)
            while (now := self._replication()) and (now.primary, now.is_held) == (before.primary, before.is_held):
                await wait(inf)

    async def _run_once(self) -> None:
        """Run one process, or stay without one while the primary is held."""
        if (process := await self._adopt()) is not None:
            await self._supervise_primary(process, self._current().has_owners)
            return
        await runs.kill_lost_runs(self._context, self._app)
        await self._is_current.wait()
        replication = self._current()
        member = next(each for each in replication.members if each.id == self.member.id)
        if may_be_outdated(replication, member, hosts_of(self._context.core.ledger.state)[member.node]):
            raise FailedError("the store is not used", why="this node has returned without its Raft log")
        if not self._is_primary():
            await self._run_follower()
        elif replication.is_held:
            await self._stay_stopped()
        else:
            await self._run_primary()

    async def _adopt(self) -> MemberProcess | None:
        """Return the primary that an earlier daemon has left. Kill any other process that has the store."""
        try:
            process = await MemberProcess.adopt(self._store)
        except MemberError:
            await kill_holder(self._store)
            raise
        if process is not None and process.role != control.PRIMARY:
            with closing(process):
                await process.kill()
            return None
        return process

    async def _stay_stopped(self) -> None:
        wait = self._context.waiter()
        self._is_stopped = True
        try:
            while self._is_primary() and self._current().is_held:
                await wait(inf)
        finally:
            self._is_stopped = False

    def _options(self, replication: Replication, role: str) -> control.Options:
        silence_s = SILENCE_S * self._context.patience
        return control.Options(str(self._store), replication.id, self.member.id, role, silence_s=silence_s)

    async def _run_follower(self) -> None:
        await trio.to_thread.run_sync(self._folders.prepare_stores)
        replication = self._current()
        if self._is_primary():
            return
        self._end, self._has_failed, self._was_follower = UNKNOWN_END, False, True
        self._isolated_at = -inf
        is_joiner = replication.joiner is not None and replication.joiner.id == self.member.id
        options = self._options(replication, control.FOLLOWER)._replace(may_create=is_joiner)
        process = await MemberProcess.start(options, duty_of(replication, self.member.id), child_env(os.environ))
        with closing(process):
            self.running = follower = RunningFollower(self._context, self._app, process, self._is_current)
            self._problem = self._cause = ""
            try:
                await follower.run()
            except MemberError as error:
                raise await explain_end(process, error) from error
            finally:
                self.running = None
            await process.kill()  # all that it has acknowledged is synced, and a clean stop would delay a promotion

    async def _run_primary(self) -> None:
        self._end = UNKNOWN_END
        has_owners = self._current().has_owners
        try:
            process = await self._start_primary(has_owners=has_owners)
        except (FreecloudError, OSError) as error:
            self._has_failed |= not isinstance(error, NOT_ITS_FAULT)
            raise
        await self._supervise_primary(process, has_owners)

    async def _start_primary(self, *, has_owners: bool) -> MemberProcess:
        """Start a process in an epoch in which no earlier one has written."""
        context, what = self._context, "cannot start the primary"
        was_promoted, self._was_follower = self._was_follower, False
        if not await trio.Path(self._store).is_dir():
            raise MemberError(what, control.MISSING, f"its store {self._store} is missing")
        if why := await trio.to_thread.run_sync(why_no_mount):
            raise MemberError(what, control.NO_MOUNT, why)
        program, mount = await context.contents.mount_settings(self._folders, PROGRAM, has_owners=has_owners)
        if not was_promoted:
            await context.propose(RestartPrimary(self._app, self.member.id, self._current().epoch))
        replication = self._current()
        if not self._is_primary() or replication.is_held:
            raise UnavailableError(what, why="it is being replaced")
        duty = duty_of(replication, self.member.id)._replace(lease_until=boottime() + START_S + LEASE_S)
        options = self._options(replication, control.PRIMARY)._replace(mount=mount)
        return await MemberProcess.start(options, duty, child_env(os.environ), program)

    async def _supervise_primary(self, process: MemberProcess, has_owners: bool) -> None:
        began, failure = trio.current_time(), None
        with closing(process):
            primary = RunningPrimary(self._context, self._app, process, self._is_current, has_owners=has_owners)
            primary.needless_stop_at = self._isolated_at
            self.running, self._problem, self._cause = primary, "", ""
            try:
                await primary.run()
            except (FreecloudError, OSError) as error:
                failure = error
            finally:
                self.running = None
            await runs.withdraw_replicas(self._context, self._app)
            if isinstance(failure, MemberError):
                failure = await explain_end(process, failure)
                self._crashes = 1 + (self._crashes if trio.current_time() - began < STABLE_S else 0)
                self._has_failed = not primary.has_mounted or self._crashes >= CRASHES_MAX
            elif primary.has_mounted:
                self._has_failed = False
            await process.kill()  # first, because a run that waits in fsync survives SIGKILL
        self._end = primary.end
        await runs.kill_lost_runs(self._context, self._app)
        if failure is not None:
            raise failure
