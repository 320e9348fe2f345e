"""Looks after the process of a primary: its streams, its mount, its lease, and its end.

The standbys refuse older epochs, so a replaced primary never completes a sync. The lease and the check for isolation
only keep its app from serving old files.
"""

from __future__ import annotations

from math import inf

import trio

from consensus.ledger.features.replica_sets import LogEnd
from consensus.ledger.features.volume_records import ConfirmBarrier, Replication
from daemon.apps.volumes.context import VolumeContext
from daemon.apps.volumes.keeper import keep_new_data
from daemon.apps.volumes.messages import Follow
from daemon.apps.volumes.replication import runs, streams
from daemon.apps.volumes.replication.running import RunningMember
from daemon.apps.volumes.warnings import current_view
from daemon.replication.isolation import CHECK_EVERY_S, CONFIRM_S, DOUBT_S, why_isolated
from mesh.errors import FreecloudError, UnavailableError
from mesh.loop.clock import boottime
from mesh.names import NodeId
from mesh.rpc.tunnel import Tunnel
from scheduler.planning.standbys import may_fail_over
from scheduler.replication.model import UNKNOWN_END, can_be_replaced
from scheduler.replication.volume_observations import RESTART_S
from scheduler.runtimes.shim_wire import UNATTENDED_STOP_S
from scheduler.volumes.member.client import MemberProcess
from scheduler.volumes.member.control import Duty

LEASE_S, RENEW_EVERY_S = 10.0, 2.0
"""For a primary that other nodes could replace. Any other one outlives its app's runs."""

FIRST_CONTACT_S = 10.0
"""The time for a restarted daemon to reach the other nodes, before it takes their silence for isolation."""

QUORUM_FIRST_S = 0.15
"""The time before a standby is asked too. That is the second choice, because a barrier writes a frame."""

SLACK, SLACK_S = 4.0, 3600.0
"""For this long after a needless stop, the check waits this many times longer, so that a busy machine can recover."""

CLEAN_STOP_S = 10.0
STREAM_WAIT_S = 1.0
"""A follower may learn of an epoch before the primary has it. Its tunnel then waits for this long."""

CONFIRM_AGAIN_S = 0.25


class IsolatedError(UnavailableError):
    """The primary was stopped because another node may have been promoted."""


class RunningPrimary(RunningMember):
    """One process of a primary.

    Args:
        has_owners: The value of `Replication.has_owners` for which it has mounted.
    """

    def __init__(
        self, context: VolumeContext, app: str, process: MemberProcess, is_current: trio.Event, *, has_owners: bool
    ) -> None:
        super().__init__(context, app, process, is_current)
        self._has_owners = has_owners
        self._is_restarting = False
        self._may_fail_over = (-1, False)  # with the index of the cluster state
        self.has_mounted = False
        self.needless_stop_at = -inf
        """The time of the last stop for isolation, if no other member has been the primary since."""
        self.end: LogEnd = UNKNOWN_END
        """Its last frame, after a clean stop."""
        self._is_stopping = False

    async def run(self) -> None:
        """Return after a clean stop, or when the process must be killed because it was cut off or replaced.

        Raises:
            MemberError: The process has failed.
            IsolatedError: It must be killed, because this node cannot tell whether it was replaced.
        """
        tasks = self._offer_mount, self._confirm, self._keep_lease, self._watch_isolation, self._stop_when_held
        try:
            await self._run_until_one_ends(*tasks)
        finally:
            self._context.attachments.mounts.clear(self._app)

    async def _watch(self) -> None:
        try:
            await super()._watch()
        except FreecloudError:
            if self._is_stopping:  # the answer to the stop may not have been read yet
                await trio.sleep_forever()
            raise

    def _has_role(self, replication: Replication) -> bool:
        return replication.primary.id == self._id and not replication.is_cut_off

    async def serve_stream(self, node: NodeId, request: Follow, tunnel: Tunnel) -> None:
        """Join a follower's tunnel to the process."""
        with trio.move_on_after(STREAM_WAIT_S):
            while not self._has_follower(request) and (self._duty is None or self._duty.epoch <= request.epoch):
                await self._changed.wait_after(self._changed.count)
        replication = self._replication()
        follower = None if replication is None else replication.member_on(node)
        if not self._has_follower(request) or follower is None or follower.id != request.member:
            raise UnavailableError("the members do not agree on their roles yet")
        with self._streams.in_epoch(request.epoch):
            await streams.carry(tunnel, self.process, request.member, request.epoch)

    def _has_follower(self, request: Follow) -> bool:
        duty = self._duty
        return duty is not None and duty.epoch == request.epoch and request.member in (*duty.standbys, *duty.joiners)

    async def _offer_mount(self) -> None:
        while not self.status.is_mounted:
            await self._changed.wait_after(self._changed.count)
        self.has_mounted = True
        if not self._needs_other_owners():
            self._context.attachments.mounts.set(self._app, self.process.pid, has_owners=self._has_owners)
            self._context.core.change_signal.notify()
        await trio.sleep_forever()

    async def _confirm(self) -> None:
        """Set `in_sync` after the barrier of each epoch that lacks it."""
        await self._is_current.wait()
        wait = self._changed.reader()
        while True:
            replication = self._replication()
            if replication is None or replication.in_sync or self.status.barrier_epoch != replication.epoch:
                self.problem = ""
                await wait(inf)
                continue
            try:
                await self._context.propose(ConfirmBarrier(self._app, self._id, replication.epoch))
            except FreecloudError as error:
                self.problem = f"cannot confirm its standbys: {error.what}"
                await trio.sleep(CONFIRM_AGAIN_S)

    def _can_be_replaced(self) -> bool:
        """Check whether the other nodes could promote a standby without this one."""
        core, record, replication = self._context.core, self._context.record(self._app), self._replication()
        if record is None or replication is None or not can_be_replaced(replication, core.ledger.configuration):
            return False
        if replication.successor or replication.move is not None:
            return True
        if self._may_fail_over[0] != core.ledger.state.applied:
            self._may_fail_over = core.ledger.state.applied, may_fail_over(current_view(core), record)
        return self._may_fail_over[1]

    def _lease_until(self) -> float:
        if not self._can_be_replaced():
            return boottime() + UNATTENDED_STOP_S
        return boottime() + (RESTART_S if self._is_restarting else LEASE_S * self._context.patience)

    def _with_lease(self, duty: Duty) -> Duty:
        return duty._replace(lease_until=self._lease_until())

    async def _keep_lease(self) -> None:
        while not self._is_stopping:
            await self.process.renew(self._lease_until())
            await trio.sleep(RENEW_EVERY_S)
        await trio.sleep_forever()

    async def outlive_daemon(self) -> None:
        """Extend the lease, because the daemon is about to announce a restart."""
        self._is_restarting = True
        await self.process.renew(self._lease_until())

    async def _watch_isolation(self) -> None:
        context, ledger = self._context, self._context.core.ledger

        async def pass_barrier() -> None:
            await trio.sleep(QUORUM_FIRST_S)
            await self.process.barrier(CONFIRM_S * context.patience)

        with trio.move_on_after(FIRST_CONTACT_S * context.patience):
            await self._is_current.wait()
        while True:
            # Sleep until the earliest time at which the leader's last word could be too old.
            await trio.sleep(max(CHECK_EVERY_S, DOUBT_S - ledger.age()))
            if not self.has_mounted or self._is_restarting or not self._can_be_replaced():
                continue
            slack = SLACK if trio.current_time() - self.needless_stop_at < SLACK_S else 1.0
            why = await why_isolated(ledger, context.read_barrier, pass_barrier, patience=context.patience, slack=slack)
            if why:
                raise IsolatedError(f"{self._app} was stopped so that it cannot serve old files", why=why)

    def _needs_other_owners(self) -> bool:
        return (replication := self._replication()) is not None and replication.has_owners != self._has_owners

    def _must_stop(self) -> bool:
        replication = self._replication()
        return replication is not None and (replication.is_held or self._needs_other_owners())

    async def _stop_when_held(self) -> None:
        """Stop the process cleanly once the app has ended, unless the hand-over is given up first."""
        await self._is_current.wait()
        wait = self._context.waiter()
        while True:
            while not self._must_stop():
                await wait(inf)
            if self._needs_other_owners():
                self._context.attachments.mounts.clear(self._app)
            if await runs.have_ended(self._context, self._app) and self._must_stop():
                break
        is_abandoned = not self._needs_other_owners() and await self._has_new_data()
        await self.stop()
        if is_abandoned:
            self.end = UNKNOWN_END  # so the planner gives up the hand-over

    async def _has_new_data(self) -> bool:
        try:
            return bool(await keep_new_data(self._context, self._app))
        except (FreecloudError, OSError) as error:  # the files are set aside with the replica's folder
            self._context.core.events.add("volume.failed", f"cannot keep the new files of {self._app}: {error}")
            return False

    async def stop(self) -> None:
        """Commit the last changes, and end the process."""
        self._is_stopping = True
        self._context.attachments.mounts.clear(self._app)
        limit_s = CLEAN_STOP_S * self._context.patience
        await self.process.renew(boottime() + limit_s)
        self.end = (await self.process.stop(limit_s)).last
