"""Passes the requests of a process app from its only replica to the successor, so that both never write data.

The app has looked stateless, so both run at once. It may write its first data at any moment, though. Once the old
replica is unassigned, it therefore takes no new connection, finishes the open ones, and reports a last look at its
folder. The successor's first connections wait for that report. If there is data, they wait for its volume too.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from weakref import WeakSet

import trio

from gossip.record import ReplicaHealth, ReplicaReport
from mesh.errors import FreecloudError, RefusedError
from mesh.names import NodeId
from scheduler.agent.context import ReplicaContext
from scheduler.agent.kept.data_checks import holds_data
from scheduler.agent.replica import VOLUME_DRAIN_S, Replica
from scheduler.runtimes.messages import ReplicaPlan

IDLE_S = 0.75
"""The wait for the old replica's open requests. What a longer one writes is taken at the replica's end."""

HOLD_S = 1.5
"""A connection's wait for the last look. The ingress gives up on a replica after 2 s."""

POLL_S = 0.02

NO_CHECKS = -1
"""As `checked_restart`, it says that no decision depends on the replica's data any more."""


class Switchovers:
    """This node's part in switchovers, for old replicas and for successors.

    Args:
        replica: Returns a replica of this node by its id.
        reported: Returns the replicas that the live nodes report. Of two reports of one, the later counts.
    """

    def __init__(
        self,
        me: NodeId,
        around: ReplicaContext,
        replica: Callable[[str], Replica | None],
        reported: Callable[[], Iterable[ReplicaReport]],
    ) -> None:
        self._me = me
        self._around = around
        self._replica = replica
        self._reported = reported
        self._held: WeakSet[Replica] = WeakSet()  # a connection has had to wait for them
        self._admitted: WeakSet[Replica] = WeakSet()  # none waits any more
        self._restarted: WeakSet[Replica] = WeakSet()

    def needs_last_look(self, old: Replica) -> bool:
        """Return whether a successor waits for this replica, which has lost its assignment."""
        ledger, plan = self._around.ledger, old.plan
        if ledger is None or old.report.checked_restart == NO_CHECKS or not self._is_alone(plan):
            return False
        assignments = ledger.state.assignments.values()
        return any(each.app == plan.app and each.index > plan.assignment_index for each in assignments)

    async def look_last(self, old: Replica) -> None:
        """Report whether a replica that takes no more connections has written data."""
        with trio.move_on_after(IDLE_S):
            await self._around.wait_idle(old.plan.replica_id)
        if await holds_data(old, self._around):
            old.report_data(holds_data=True, restart_index=old.report.checked_restart)
            old.retire("its successor waits for its data", drain_s=VOLUME_DRAIN_S)
        elif old.run_facts is not None:  # after the run, its files may have left the folder during the look
            old.report_data(holds_data=False, restart_index=NO_CHECKS)

    def is_due_to_restart(self, replica: Replica) -> bool:
        """Return whether a successor must start again because its predecessor's node has added volumes.

        It says so only once for a replica.
        """
        ledger, plan = self._around.ledger, replica.plan
        if ledger is None or plan.volumes or replica in self._restarted or plan.app not in ledger.state.volumes.apps:
            return False
        if ledger.state.volumes.apps[plan.app].node == self._me or not self._is_alone(plan):
            return False
        if self._lacks_volumes(plan):
            self._restarted.add(replica)
        return replica in self._restarted

    def must_wait(self, replica_id: str) -> bool:
        """Return whether a new connection to a replica must call `wait` first."""
        replica = self._replica(replica_id)
        if replica is None or replica in self._admitted:
            return False
        if replica.report.health is ReplicaHealth.STARTING:
            return False  # only a deploy's own requests come this early
        if self._is_alone(replica.plan) and self._predecessors(replica.plan):
            self._held.add(replica)
        if replica not in self._held:
            self._admitted.add(replica)
        return replica in self._held

    async def wait(self, replica_id: str) -> None:
        """Wait for the last look at a replica's predecessor. If that is late, the app still counts as stateless.

        Raises:
            RefusedError: The predecessor has data that this replica lacks.
        """
        replica, ledger = self._replica(replica_id), self._around.ledger
        assert replica is not None and ledger is not None, "`must_wait` has just returned True"
        with trio.move_on_after(HOLD_S) as hold, suppress(FreecloudError):  # apps also serve without a quorum
            while self._predecessors(replica.plan) and replica not in self._admitted:  # noqa: ASYNC110 - no event
                await trio.sleep(POLL_S)
            await ledger.read_barrier(deadline=hold.deadline)  # its end may have added volumes
        predecessors = self._predecessors(replica.plan)
        if replica.retiring or self._lacks_volumes(replica.plan) or any(each.holds_data for each in predecessors):
            raise RefusedError(f"replica {replica_id} lacks the data of its predecessor", hint="try again")
        if all(each.health is ReplicaHealth.STOPPING for each in predecessors):
            self._admitted.add(replica)

    def _is_alone(self, plan: ReplicaPlan) -> bool:
        """Return whether this is a process that serves an app with one replica, whose data would get a volume."""
        if self._around.ledger is None or plan.container is not None or plan.worker or plan.discards_files:
            return False
        app = self._around.ledger.state.apps.get(plan.app)
        return app is not None and app.replicas == 1

    def _predecessors(self, plan: ReplicaPlan) -> list[ReplicaReport]:
        """Return the app's earlier replicas that have not had their last look, or have data."""
        reports = {each.assignment_index: each for each in self._reported() if each.app == plan.app}
        earlier = [each for index, each in reports.items() if index < plan.assignment_index]
        return [each for each in earlier if each.checked_restart != NO_CHECKS]

    def _lacks_volumes(self, plan: ReplicaPlan) -> bool:
        return self._around.current_plan(plan).volumes != plan.volumes
