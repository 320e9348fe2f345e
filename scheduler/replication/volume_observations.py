"""The leader's view of the members of one app's replicated volumes, with the policy that differs from PostgreSQL's."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from math import inf

from consensus.ledger.features.replica_sets import LogEnd, Member, ReplicaSet
from consensus.ledger.features.volume_records import AppVolumes, Replication
from consensus.ledger.main_node import Pair
from mesh.names import NodeId
from scheduler.replication.failover import AGAIN_S, CUT_OFF_S, DOUBLINGS_MAX
from scheduler.replication.model import Host, Standing
from scheduler.replication.observations import COPY_AGAIN_S, HAND_OVER_S, Observations, Symptom
from scheduler.replication.volume_model import NodeReport, Placement, StoreReport

RESTART_S = 60.0
"""The longest time for which an announced restart of its daemon excuses the silence of a primary's node."""

FAR_MS = 20
"""The round trip above which a standby is replaced by one on a nearer node."""

NEAR_MS = 10
"""Round trips count as equal in steps of this size."""

FORGET_S = 3600.0
"""The time without a repetition after which a pause stops doubling."""

TRUST_S = 30.0
"""The time for which having seen the primary work shows that the cluster state is current."""

Sightings = dict[str, tuple[int, float]]
"""For each app, the epoch and the time at which a leader in this process last saw its primary work."""

INCOMPLETE_END = (0, 1)
"""Less than every frame. A standby needs a copy only after the other one has acknowledged more than it ever did."""


class Backoff:
    """A pause that doubles with each repetition of an event."""

    def __init__(self, first_s: float) -> None:
        self._first_s, self._count = first_s, 0
        self.last_at = -inf

    def note(self, now: float) -> None:
        self._count = self._count + 1 if now - self.last_at < FORGET_S else 0
        self.last_at = now

    def is_pausing(self, now: float) -> bool:
        return now - self.last_at < self._first_s * (1 << min(self._count, DOUBLINGS_MAX))


class VolumeObservations(Observations[StoreReport]):
    """The observations for one `Replication`.

    Args:
        nodes: The latest report of each node, which the observations of all apps share.
        sightings: Likewise shared.
    """

    record: AppVolumes
    replication: Replication
    placement: Placement

    def __init__(self, patience: float, nodes: Mapping[NodeId, NodeReport], sightings: Sightings) -> None:
        super().__init__(patience, StoreReport())
        self._nodes, self._sightings = nodes, sightings
        self._members: tuple[Member, ...] = ()
        self._lost_members: dict[NodeId, Backoff] = {}
        self._faults = Backoff(AGAIN_S * patience)
        self.is_faulty = False
        """The planner is replacing the primary for a fault that may follow the app to the next node."""

    def set_app(self, record: AppVolumes, replication: Replication, placement: Placement) -> None:
        """Take the app's records. Call it before each `update`."""
        self.record, self.replication, self.placement = record, replication, placement

    def update(self, group: ReplicaSet, hosts: Mapping[NodeId, Host], pair: Pair | None, now: float) -> None:
        if self._members and self._members[0].id != group.primary.id and self.is_faulty:
            self._faults.note(now)
        self.is_faulty &= group.is_held
        ids = {each.id for each in group.members}
        for gone in (each for each in self._members if each.id not in ids):
            self._lost_members.setdefault(gone.node, Backoff(COPY_AGAIN_S)).note(now)
        self._members = group.members
        excluded = {
            node: replace(hosts[node], standing=Standing.LEAVING)
            for node in self.placement.excluded
            if node in hosts and hosts[node].standing is not Standing.GONE
        }
        super().update(group, {**hosts, **excluded}, pair, now)
        if self.leads():
            self._sightings[self.record.app] = group.epoch, now

    def _symptoms(self) -> Iterator[tuple[Symptom, str]]:
        yield from super()._symptoms()
        if self._has_nearer_node():
            yield Symptom.FAR, self.group.primary.id
        if (move := self.replication.move) is not None:
            yield Symptom.REQUESTED, move.id
            if self.target_problem(move.target):
                yield Symptom.UNUSABLE, move.id

    def _has_nearer_node(self) -> bool:
        """Check whether a free node would halve the round trip that each sync waits for."""
        nearest_ms = min((self.round_trip_ms(each.node) for each in self.group.replicas), default=inf)
        if not FAR_MS < nearest_ms < inf or (node := self.candidate()) is None:
            return False
        return self.can_run(node) and 2 * self.round_trip_ms(node) <= nearest_ms

    def _conditions(self, member: Member) -> dict[Symptom, bool]:
        group, conditions = self.group, super()._conditions(member)
        conditions[Symptom.RESTARTING] = self.hosts[member.node].is_restarting
        report = self.own_report(member)
        conditions[Symptom.UNUSABLE] = report is not None and not report.has_runs and not self.can_run(member.node)
        if member == group.primary:
            if self.is_restarting(member):
                conditions[Symptom.SILENT] = conditions[Symptom.DOWN] = False
        elif (Symptom.STALLED, member.id) in self._since and self.is_up(group.primary) and not group.is_held:
            # Going on without two standbys takes several epochs, and commits wait all that time.
            conditions[Symptom.STALLED] = member in group.replicas and not self.streams(member)
        return conditions

    def is_restarting(self, member: Member) -> bool:
        return self.hosts[member.node].is_restarting and not self.lasts(Symptom.RESTARTING, member, RESTART_S)

    def move_lasts(self, kind: Symptom, seconds: float) -> bool:
        move = self.replication.move
        return move is not None and self.now - self._since.get((kind, move.id), inf) >= seconds * self.patience

    def has_move_failed(self) -> bool:
        """Check whether the target has lost a member since the move was requested."""
        move = self.replication.move
        if move is None or move.target not in self._lost_members:
            return False
        return self._lost_members[move.target].last_at > self._since[Symptom.REQUESTED, move.id]

    def target_problem(self, node: NodeId) -> str:
        """Say why a node cannot become the primary's now. Return "" if it only needs a store or a build."""
        if self.report(node) is None:
            return "it does not answer"
        if self._is_disk_full(node) or (self.group.member_on(node) is None and node not in self.placement.holders):
            return "it has no room for the volumes"
        return self.why_no_mount(node) or ("" if node in self.placement.runners else "it cannot run the app")

    def why_no_mount(self, node: NodeId) -> str:
        """Say why a node could not mount the store when it last answered."""
        report = self._nodes.get(node, NodeReport())
        return report.cannot_mount or (report.cannot_mount_owners if self.replication.has_owners else "")

    def can_run(self, node: NodeId) -> bool:
        return node in self.placement.runners and not self.why_no_mount(node)

    def round_trip_ms(self, node: NodeId) -> float:
        """Return the round trip between a node and the primary's, as either has measured it."""
        primary = self.group.primary.node
        for near, far in ((primary, node), (node, primary)):
            measured = dict(self._nodes.get(near, NodeReport()).round_trips_ms)
            if far in measured:
                return measured[far]
        return inf

    def distance(self, node: NodeId) -> float:
        round_trip_ms = self.round_trip_ms(node)
        return inf if round_trip_ms == inf else round_trip_ms // NEAR_MS

    def departure(self, member: Member) -> str:
        if why := self.placement.excluded.get(member.node):
            return f"{self.name(member)} is excluded: {why}"
        return super().departure(member)

    def streams(self, member: Member) -> bool:
        return super().streams(member) and member.id not in self.current_report(self.group.primary).stalled

    # --- the policy -------------------------------------------------------------------------------------------------

    def _is_disk_full(self, node: NodeId) -> bool:
        return self.report(node) is not None and self._nodes[node].is_disk_full

    def _announced_departure(self, member: Member) -> str:
        if member != self.group.primary and self.is_restarting(member):
            return f"{self.name(member)} is restarting"  # a standby ends with its daemon
        return "" if self.report(member.node) is None else self._nodes[member.node].departure

    def _could_hold(self, node: NodeId) -> bool:
        return node in self.placement.holders

    def candidate(self) -> NodeId | None:
        """Choose the target of the requested move, or else a node that can run the app, near the primary.

        A standby that cannot run the app prevents a failover whenever it is the furthest, so it joins none that can.
        """
        move = self.replication.move
        if move is not None and self.group.member_on(move.target) is None:
            return move.target if move.target in self.free_nodes() and not self.target_problem(move.target) else None
        found = []
        needs_runner = self.may_fail_over() and any(self.can_run(each.node) for each in self.group.replicas)
        for node in self.free_nodes():
            report, failures = self._nodes[node], self._lost_members.get(node, Backoff(COPY_AGAIN_S))
            if report.departure or self.hosts[node].is_restarting or failures.is_pausing(self.now):
                continue
            if needs_runner and not self.can_run(node):
                continue
            fitness = bool(self.why_no_mount(node)), not self.can_run(node), failures.last_at
            place = self.distance(node), self.shares_zone(node), len(report.stores), self.hosts[node].name
            found.append((fitness, place, node))
        return min(found)[-1] if found else None

    def end_of(self, member: Member) -> LogEnd:
        report = self.current_report(member)
        return INCOMPLETE_END if report.is_incomplete and member != self.group.primary else report.end

    def has_caught_up(self, member: Member) -> bool:
        return self.streams(member)  # so it is less than one ring behind

    def is_worth_copying_again(self, member: Member) -> bool:
        return self.is_damaged(member) and not self.is_damaged(self.group.primary)  # a copy has its source's damage

    def may_fail_over(self) -> bool:
        return self.placement.may_fail_over and self.record.allows_promotion

    def may_promote(self, member: Member) -> bool:
        return self.can_run(member.node) and not self.current_report(member).is_incomplete

    def is_prepared(self, member: Member) -> bool:
        return member.node in self.placement.built

    def trusts_in_sync(self) -> bool:
        epoch, at = self._sightings.get(self.record.app, (0, -inf))
        return epoch == self.group.epoch - 1 and self.now - at < TRUST_S * self.patience  # the cut-off raised it

    def is_settling(self) -> bool:
        return self._faults.is_pausing(self.now)

    def is_old_primary_busy(self) -> bool:
        report = self.own_report(self.group.primary)
        is_late = self.lasts(Symptom.CUT_OFF, self.group.primary, self.placement.stop_grace_s + CUT_OFF_S)
        return report is not None and report.has_runs and not is_late

    def insists_on_successor(self) -> bool:
        move = self.replication.move
        target = None if move is None else self.group.member_on(move.target)
        return target is not None and target.id == self.group.successor

    def hand_over_s(self) -> float:
        return self.placement.stop_grace_s + HAND_OVER_S
