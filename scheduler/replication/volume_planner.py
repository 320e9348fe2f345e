"""The leader's decisions about the members of replicated volumes; docs/design/replicated-volumes.md lists them.

A store rejoins cheaply, so the primary soon goes on without a standby. Every change of the primary restarts the app,
so the primary stays where it is unless there is a reason to leave, also in a mesh with a main node.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace

from consensus.ledger.features.replica_sets import CHAIN_MAX, Keep, Member, MemberChange, Step
from consensus.ledger.features.volume_records import AbortOperation, AppVolumes, ChangeMembers, VolumeOperation
from consensus.ledger.main_node import Pair
from mesh.names import NodeId
from scheduler.replication import failover, membership
from scheduler.replication.model import Host, Standing
from scheduler.replication.observations import REPLACE_SPARE_S, Symptom
from scheduler.replication.volume_model import NodeReport, Placement, StoreReport
from scheduler.replication.volume_observations import Sightings, VolumeObservations

ALONE_S = 3.5
"""The time for which commits wait for a standby."""

DROP_STALLED_S = 10.0
"""The same if going on costs the store of a node that answers."""

UNUSABLE_S = 60.0
"""The timeout for a node that cannot run the app, as the primary's or as the target of a move."""

UNUSABLE_STANDBY_S = 300.0
"""The same for a standby's node. It is longer, because a lack of memory may pass, and a new store costs a copy."""

FAR_S = 600.0
"""The time for which a free node must be much nearer than the standbys, because replacing one costs a copy."""

BUILD_S = 1800.0
"""The time after which a requested move no longer waits for the target's build."""


class VolumePlanner:
    """Collects the nodes' reports during one leader's term, and plans one step at a time for each app.

    Args:
        new_id: Returns a random member id.
        patience: Multiplies the timeouts.
        sightings: Those of this node's earlier terms, because a main node that goes on alone begins a new term.
    """

    def __init__(self, new_id: Callable[[], str], patience: float = 1.0, sightings: Sightings | None = None) -> None:
        self._new_id, self._patience = new_id, patience
        self._sightings = {} if sightings is None else sightings
        self._nodes: dict[NodeId, NodeReport] = {}
        self._stores: dict[NodeId, tuple[dict[str, StoreReport], float]] = {}
        self._apps: dict[str, VolumeObservations] = {}

    def observe(self, node: NodeId, report: NodeReport, at: float) -> None:
        """Take the report that a node gave at this time."""
        self._nodes[node] = report
        self._stores[node] = {each.app: each for each in report.stores}, at

    def retain(self, apps: Collection[str]) -> None:
        """Forget the timers of all other apps."""
        self._apps = {app: seen for app, seen in self._apps.items() if app in apps}
        for app in self._sightings.keys() - apps:
            del self._sightings[app]

    def plan(
        self,
        record: AppVolumes,
        placement: Placement,
        hosts: Mapping[NodeId, Host],
        now: float,
        pair: Pair | None = None,
    ) -> ChangeMembers | AbortOperation | None:
        """Return an app's next entry, if one is due. Call it at least once a second, because it keeps the timers."""
        if (group := record.replication) is None:
            return None
        seen = self._apps.get(record.app)
        if seen is None or seen.replication.id != group.id:
            seen = self._apps[record.app] = VolumeObservations(self._patience, self._nodes, self._sightings)
        for node, (stores, at) in self._stores.items():
            seen.observe(node, stores.get(record.app, StoreReport()), at)
        seen.set_app(record, group, placement)
        seen.update(group, hosts, pair, now)
        if group.move is not None and not group.is_held and (why := _why_abort(seen, group.move)):
            return AbortOperation(record.app, group.move.id, why)
        if (change := self._next_step(seen)) is None:
            return None
        return ChangeMembers(record.app, group.id, group.revision, _keep_second_copy(seen, change))

    def _next_step(self, seen: VolumeObservations) -> MemberChange | None:
        if seen.group.is_held:
            return failover.change_primary(seen)
        if change := failover.fail_over(seen):
            seen.is_faulty = seen.report(seen.group.primary.node) is not None
            return change
        if not seen.leads():
            return None
        change = membership.repair(seen) or _go_on(seen) or membership.remove_leaving(seen) or _hand_over(seen)
        change = change or _remove_unsuitable(seen) or _make_room(seen) or _remove_far(seen)
        return change or membership.grow(seen, self._new_id)


def _keep_second_copy(seen: VolumeObservations, change: MemberChange) -> MemberChange:
    """Keep a store that leaves the primary without a standby until there is a new one, for a forced recovery."""
    if change.step is not Step.REMOVE or change.keep is not Keep.NO or not seen.is_expected(change.member):
        return change
    has_standby = any(each != change.member for each in seen.streaming())
    return change if has_standby else replace(change, keep=Keep.UNTIL_IN_SYNC)


def _go_on(seen: VolumeObservations) -> MemberChange | None:
    """Stop waiting for standbys that do not acknowledge. One of them keeps its store, as the joiner."""
    group = seen.group
    if not group.replicas:
        return None if group.is_alone else MemberChange(Step.RUN_ALONE, group.primary, "it has no standby")
    reasons = {each: why for each in group.replicas if (why := _why_out(seen, each))}
    if len(reasons) < len(group.replicas):
        # A standby that cannot be asked would prevent a failover.
        overdue = [each for each in reasons if seen.lasts(Symptom.STALLED, each, REPLACE_SPARE_S)]
        return MemberChange(Step.DETACH, overdue[0], reasons[overdue[0]]) if overdue else None
    standby = min(group.replicas, key=lambda each: seen.report(each.node) is None)
    if group.joiner is None:
        return MemberChange(Step.DETACH, standby, reasons[standby])
    if seen.report(standby.node) is not None and seen.report(group.joiner.node) is None:
        return MemberChange(Step.REMOVE, group.joiner, f"{seen.name(group.joiner)} does not answer")
    if seen.report(standby.node) is None or seen.lasts(Symptom.STALLED, standby, DROP_STALLED_S):
        return MemberChange(Step.REMOVE, standby, reasons[standby])
    return None


def _why_out(seen: VolumeObservations, standby: Member) -> str:
    """Say why commits should not wait for a standby. Return "" if they should."""
    group, name = seen.group, seen.name(standby)
    if seen.is_absent(standby):
        return f"{name} is absent"
    if seen.lasts(Symptom.SILENT, standby, ALONE_S):
        return f"{name} does not answer"
    if seen.lasts(Symptom.STALLED, standby, ALONE_S):
        return f"the standby on {name} does not stream"
    is_only = len(group.members) == 2 and seen.is_expected(standby)
    return seen.departure(standby) if is_only and not seen.departure(group.primary) else ""


def _hand_over(seen: VolumeObservations) -> MemberChange | None:
    """Move the primary to the requested node, or off one that leaves, stops or has a fault."""
    primary, move = seen.group.primary, seen.replication.move
    ready = [each for each in failover.successors(seen) if not seen.is_absent(each)]
    if not ready or not seen.record.is_fully_replicated or seen.is_restarting(primary):
        return None
    target = next((each for each in ready if move is not None and each.node == move.target), None)
    if target is not None and seen.is_prepared(target) and not seen.is_full(target):
        return MemberChange(Step.HAND_OVER, target, f"a move to {seen.name(target)} was requested")
    if not seen.may_fail_over() or failover.is_pausing(seen, Step.HAND_OVER, seen.hand_overs_given_up):
        return None
    successor, departure = ready[0], seen.departure(primary)
    if departure and seen.standing(primary) is not Standing.LEAVING:
        return MemberChange(Step.HAND_OVER, successor, departure)  # the node stops in any case
    if seen.record.operation is not None:
        return None  # a promotion would abort it
    if departure and move is None and seen.is_prepared(successor) and not seen.is_full(successor):
        return MemberChange(Step.HAND_OVER, successor, departure)
    if seen.is_settling() or not (fault := _fault(seen, successor)):
        return None
    seen.is_faulty = True
    return MemberChange(Step.HAND_OVER, successor, fault)


def _fault(seen: VolumeObservations, successor: Member) -> str:
    primary = seen.group.primary
    if seen.lasts(Symptom.UNUSABLE, primary, UNUSABLE_S) and not seen.is_full(successor):
        return f"{seen.name(primary)} cannot run the app"
    return failover.disk_fault(seen, successor)


def _remove_unsuitable(seen: VolumeObservations) -> MemberChange | None:
    """Remove a member whose disk stays full or whose store is damaged, or a standby that could prevent a failover."""
    group = seen.group
    if not group.in_sync:
        return None
    for each in reversed(group.members[1:]):
        name, others = seen.name(each), [other for other in seen.streaming() if other != each]
        if (others or each == group.joiner) and seen.lasts(Symptom.FULL, each, REPLACE_SPARE_S):
            return MemberChange(Step.REMOVE, each, f"the disk of {name} is full")
        if seen.is_worth_copying_again(each):
            return MemberChange(Step.REMOVE, each, f"the store on {name} is damaged")
        if each != group.joiner and _may_prevent_failover(seen, each, others):
            return MemberChange(Step.REMOVE, each, f"{name} cannot run the app")
    return None


def _may_prevent_failover(seen: VolumeObservations, standby: Member, others: list[Member]) -> bool:
    """Check whether a standby that cannot be promoted is in the way of another one, or of a new one, that can."""
    is_lasting = bool(seen.why_no_mount(standby.node)) or seen.lasts(Symptom.UNUSABLE, standby, UNUSABLE_STANDBY_S)
    staying = [each for each in others if not seen.departure(each)]
    if not (is_lasting and staying and seen.may_fail_over()):
        return False
    candidate = seen.candidate()
    return any(map(seen.may_promote, staying)) or (candidate is not None and seen.can_run(candidate))


def _make_room(seen: VolumeObservations) -> MemberChange | None:
    """Remove the member that keeps the target of the requested move from getting a store."""
    group, move = seen.group, seen.replication.move
    if move is None or seen.candidate() != move.target:
        return None
    reason = f"{seen.hosts[move.target].name} needs its place for a move"
    if group.joiner is not None:
        return MemberChange(Step.REMOVE, group.joiner, reason)
    if len(group.chain) < CHAIN_MAX or not group.in_sync:
        return None

    def worth(standby: Member) -> tuple[bool, bool, bool, float]:
        is_staying = not seen.departure(standby)
        return seen.streams(standby), is_staying, seen.may_promote(standby), -seen.distance(standby.node)

    return MemberChange(Step.REMOVE, min(reversed(group.replicas), key=worth), reason)


def _remove_far(seen: VolumeObservations) -> MemberChange | None:
    """Remove the farther of two working standbys, so that a near node gets its place."""
    group = seen.group
    is_steady = group.in_sync and group.joiner is None and seen.replication.move is None
    if not is_steady or len(group.chain) < CHAIN_MAX or not seen.lasts(Symptom.FAR, group.primary, FAR_S):
        return None
    if not all(seen.streams(each) and not seen.departure(each) for each in group.replicas):
        return None
    farthest = max(group.replicas, key=lambda each: (not seen.may_promote(each), seen.round_trip_ms(each.node)))
    return MemberChange(
        Step.REMOVE, farthest, f"{seen.name(farthest)} is far from the primary, and another node is near"
    )


def _why_abort(seen: VolumeObservations, move: VolumeOperation) -> str:
    """Say why the requested move cannot succeed. Return "" while it may."""
    if not seen.record.is_fully_replicated:
        return "the app has got a volume that is not replicated"
    target = Member(move.id, move.target)
    name, member = seen.name(target), seen.group.member_on(move.target)
    if seen.standing(target) is not Standing.STAYING:
        return seen.departure(target)
    if seen.has_move_failed():
        return f"the copy to {name} could not be completed"
    if seen.why_no_mount(move.target) or seen.move_lasts(Symptom.UNUSABLE, UNUSABLE_S):
        return (
            f"{name} cannot take the app, because {seen.why_no_mount(move.target) or seen.target_problem(move.target)}"
        )
    if member is not None and seen.lasts(Symptom.FAILING, member, UNUSABLE_S):
        return f"the store on {name} keeps failing"
    if member in seen.group.replicas and not seen.is_prepared(target) and seen.move_lasts(Symptom.REQUESTED, BUILD_S):
        return f"{name} has not built the app"
    return ""
