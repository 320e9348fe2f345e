"""The leader's decisions about the managed PostgreSQL server: its policy for the steps of `scheduler.replication`.

In a mesh of two with a main node, the primary runs alone whenever its replica cannot acknowledge commits.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from math import inf

from consensus.ledger.features.postgres_records import ChangeChain, Origin, Server
from consensus.ledger.features.replica_sets import Keep, LogEnd, Member, MemberChange, Step
from consensus.ledger.main_node import Pair
from mesh.names import NodeId
from scheduler.postgres.model import Report
from scheduler.postgres.wal import end_of_commits
from scheduler.replication import failover, membership
from scheduler.replication.model import Host, Standing
from scheduler.replication.observations import COPY_AGAIN_S, PRIMARY_DOWN_S, Observations, Symptom

DETACH_S, DETACH_FAILED_S = 4.0, 1.0
"""The times for which commits in a mesh of two wait for a replica that does not stream, and for one that has failed."""

CAUGHT_UP_BYTES = 32 << 20


class _ServerObservations(Observations[Report]):
    def _is_disk_full(self, node: NodeId) -> bool:
        return (report := self.report(node)) is not None and report.is_disk_full

    def _announced_departure(self, member: Member) -> str:
        return report.departure if (report := self.report(member.node)) is not None else ""

    def _could_hold(self, node: NodeId) -> bool:
        return self.hosts[node].is_durable and self.is_fit(node)

    def is_fit(self, node: NodeId) -> bool:
        return node not in self._reports or not self._reports[node][0].unfit

    def candidate(self) -> NodeId | None:
        """Choose a node that has not failed lately, and preferably in another zone."""
        found = [
            (failed_at, self.shares_zone(node), self.hosts[node].name, node)
            for node in self.free_nodes()
            if self.now - (failed_at := self.failed_at.get(node, -inf)) >= COPY_AGAIN_S
        ]
        return min(found)[-1] if found else None

    def end_of(self, member: Member) -> LogEnd:
        return self.current_report(member).wal_end

    def end_of_commits(self, end: LogEnd) -> LogEnd:
        return end[0], end_of_commits(end[1])

    def has_caught_up(self, member: Member) -> bool:
        report, position = self.own_report(self.group.primary), self.current_report(member).position
        return report is not None and self.streams(member) and report.position - position <= CAUGHT_UP_BYTES

    def has_newer_standby(self) -> bool:
        return self.group.spare is None and super().has_newer_standby()  # only a single replica compares its WAL

    def promotion_costs_copy(self) -> bool:
        return self.group.spare is None


class Planner:
    """Collects the nodes' reports during one leader's term, and plans one step at a time.

    Args:
        new_id: Returns a random member id.
        patience: Multiplies the timeouts.
    """

    def __init__(self, new_id: Callable[[], str], patience: float = 1.0) -> None:
        self._new_id = new_id
        self._seen = _ServerObservations(patience, Report())

    def observe(self, node: NodeId, report: Report, at: float) -> None:
        """Take the report that a node gave at this time."""
        self._seen.observe(node, report, at)

    def plan(
        self, server: Server, hosts: Mapping[NodeId, Host], now: float, pair: Pair | None = None
    ) -> ChangeChain | None:
        """Return the next step, if one is due. Call it at least once a second, because it keeps the timers."""
        self._seen.update(server, hosts, pair, now)
        if (change := self._next_step(server)) is None:
            return None
        change = self._keep_second_copy(change)
        return ChangeChain(
            server.id, server.revision, change.step, change.member, change.reason, change.ends, change.keep
        )

    def _next_step(self, server: Server) -> MemberChange | None:
        seen = self._seen
        if not server.is_star:
            # This begins a new epoch, so nothing is promoted until the primary has passed a barrier as a star's.
            return MemberChange(Step.CONVERT, server.primary, "the server was stored as a chain")
        if server.origin is not Origin.EXISTING:
            return self._relocate()
        if server.is_held:
            return failover.change_primary(seen)
        if (change := failover.fail_over(seen)) or not seen.leads():
            return change
        change = membership.repair(seen) or self._run_alone() or self._detach() or membership.remove_leaving(seen)
        return change or self._hand_over() or membership.grow(seen, self._new_id)

    def _keep_second_copy(self, change: MemberChange) -> MemberChange:
        """Keep the files of a copy that leaves a mesh of two until there is a new one, because a takeover needs one."""
        seen = self._seen
        if change.step not in (Step.PROMOTE, Step.REMOVE) or change.keep is not Keep.NO:
            return change
        leaving = seen.group.primary if change.step is Step.PROMOTE else change.member
        return replace(change, keep=Keep.UNTIL_IN_SYNC) if seen.is_paired(leaving) else change

    def _detach(self) -> MemberChange | None:
        """Let the primary of a mesh of two go on without a replica that is absent, about to stop, or stalled."""
        seen, server = self._seen, self._seen.group
        if len(server.members) != 2 or (replica := server.standby) is None or not seen.is_paired(replica):
            return None
        report = seen.own_report(replica)
        has_failed = report is not None and bool(report.problem) and not seen.is_up(replica)
        if seen.departure(replica) and not seen.departure(server.primary):
            reason = seen.departure(replica)
        elif seen.is_absent(replica):
            reason = f"{seen.name(replica)} is absent"
        elif seen.lasts(Symptom.STALLED, replica, DETACH_FAILED_S if has_failed else DETACH_S):
            reason = f"the replica on {seen.name(replica)} does not stream"
        else:
            return None
        return MemberChange(Step.DETACH, replica, reason)

    def _relocate(self) -> MemberChange | None:
        """Choose another node for a primary that has not served anyone."""
        seen, primary = self._seen, self._seen.group.primary
        is_lost = seen.lasts(Symptom.SILENT, primary, PRIMARY_DOWN_S) or seen.standing(primary) is not Standing.STAYING
        if (is_lost or not seen.is_fit(primary.node)) and (node := seen.candidate()):
            reason = f"{seen.name(primary)} could not create the server"
            return MemberChange(Step.RELOCATE, Member(self._new_id(), node), reason)
        return None

    def _run_alone(self) -> MemberChange | None:
        seen, server = self._seen, self._seen.group
        if server.replicas or server.is_alone:
            return None
        if seen.is_paired(server.primary):
            return MemberChange(Step.RUN_ALONE, server.primary, "the other node has no current copy")
        if seen.has_other_hosts(server.primary):
            return None
        return MemberChange(Step.RUN_ALONE, server.primary, "no other node can hold a standby")

    def _hand_over(self) -> MemberChange | None:
        """Move the primary off a node that is drained, part-time, about to stop or full."""
        seen, primary = self._seen, self._seen.group.primary
        ready = failover.successors(seen)
        if not ready or failover.is_pausing(seen, Step.HAND_OVER):
            return None
        successor = ready[0]
        if seen.standing(primary) is Standing.LEAVING:
            has_replica = len(seen.streaming()) > 1
            reason = seen.departure(primary) if has_replica or not seen.has_other_hosts(successor) else ""
        elif seen.group.spare is None and seen.is_paired(successor):
            reason = self._reason_in_pair(successor)
        elif len(ready) < 2:
            reason = ""  # the successor would have no replica
        elif not (reason := seen.departure(primary)) and not any(map(seen.is_full, ready)):
            reason = failover.disk_fault(seen, successor)
        return MemberChange(Step.HAND_OVER, successor, reason) if reason else None

    def _reason_in_pair(self, successor: Member) -> str:
        """Say why the primary of a mesh of two should move: its node stops, or the other one is the main node."""
        seen = self._seen
        if seen.is_absent(successor) or seen.is_full(successor) or seen.is_damaged(successor):
            return ""
        if reason := seen.departure(seen.group.primary):
            return reason
        is_main = seen.pair is not None and seen.pair.main == successor.node
        if is_main and not failover.is_pausing(seen, Step.HAND_OVER, seen.hand_overs_given_up):
            return f"{seen.name(successor)} is the main node"
        return ""
