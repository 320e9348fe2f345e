"""Moves replicas, one at a time in the whole mesh, until each app is spread over the zones and nodes that it may use.

A move starts an additional replica and stops the old one when the new one has been healthy for a while. The reason of
the new assignment names the old replica, so a new leader continues the move. The timers and back-offs exist only on
the leader; a new leader waits the full settling time again.

A move must lower the sum of the squared replica counts of the zones, or keep it and lower that of the nodes. These sums
cannot fall for ever, so the moves end, and no move undoes another.

A replica on a part-time node moves as soon as any other node can take it, whatever that does to the spread. No move
leads back to a part-time node, so these moves end too. A worker with one replica stops before its successor starts; see
`scheduler.planning.handover`.
"""

from __future__ import annotations

from collections.abc import Container, Hashable, Iterable, Mapping
from dataclasses import replace
from math import inf

from consensus.ledger.ledger_entries import Assign, Unassign
from consensus.ledger.records import App, Assignment, MemberStatus, ReleaseState
from gossip.members import MemberState
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.manifest.manifest import Spread
from scheduler.planning.filters import PlacementRequest, refusal
from scheduler.planning.handover import stops_first
from scheduler.planning.model import ClusterView, Condition, Plan, condition_of, is_preparing
from scheduler.planning.part_time import on_part_time, other_node, why_not_movable
from scheduler.planning.placement import ClusterAllocation, Placed, by_zone, landscape_of, zone_of
from scheduler.planning.replica_data import holds_data
from scheduler.planning.rollout import REASON_CHARACTERS_MAX, wanted
from scheduler.planning.scores import score
from scheduler.planning.spread import Move, departure_reason, move_in_progress, move_reason

PAUSE_S = 15.0
"""The time for which a new replica must be healthy before the old one stops, and the pause between two moves."""

DEPARTURE_PAUSE_S = 3.0
"""The time for which a new replica must be healthy before one on a part-time node stops, which may go at any moment."""

SEARCH_EVERY_S = 30.0
"""While the same apps and nodes are settled, the leader searches for a move at most this often."""

BACKOFF_FIRST_S, BACKOFF_LAST_S = 60.0, 6 * 3600.0
"""After a failed move, the release avoids that node for twice the settling time, within these limits. It doubles."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A possible move of one replica to another node, which would spread its app more evenly over zones or nodes."""

    old: Assignment
    node: NodeId
    over: str  # "zones" or "nodes"


@dataclass(frozen=True, slots=True)
class _Backoff:
    delay_s: float
    until: float


class _Ages[K: Hashable]:
    """Tracks how long each node, app or replica has been in a given state, such as healthy, to time replica moves."""

    def __init__(self) -> None:
        self.since: dict[K, float] = {}

    def observe(self, now: float, keys: Iterable[K]) -> None:
        self.since = {key: self.since.get(key, now) for key in keys}


class Rebalancer:
    """Moves replicas between nodes to spread each app evenly. Its state lasts for one Raft term of the leader.

    Args:
        settle_s: The time for which a node must be up before replicas spread to it. With 0, replicas only leave
            part-time nodes.
    """

    def __init__(self, settle_s: float) -> None:
        self._settle_s = settle_s
        self._pause_s = min(PAUSE_S, settle_s)
        self._nodes = _Ages[tuple[NodeId, int]]()  # with the boot counter, so that a quick restart counts
        self._apps = _Ages[tuple[str, int]]()  # with the release
        self._starting = _Ages[Assignment]()  # the new replicas of moves, once they are built
        self._healthy = _Ages[tuple[Assignment, int]]()  # the same, with the number of restarts
        self._moves: list[Move] = []
        self._backoffs: dict[tuple[str, int, NodeId], _Backoff] = {}
        self._paused_until = -inf
        self._searched: tuple[list[str], set[NodeId]] = ([], set())
        self._search_at = -inf
        self._check_at = inf

    def extend(self, view: ClusterView, plan: Plan) -> Plan:
        """Add the next step of a move to the reconciler's plan, unless that has other work."""
        self._check_at = inf
        placed = _by_app(view)
        self._observe(view, placed)
        if plan.entries:
            return plan
        entry: Assign | Unassign | None
        if self._moves:
            steps = [self._continue(view, move, placed[move.new.app]) for move in self._moves]
            entry = next(filter(None, steps), None)
        else:
            entry = self._start_departure(view, placed) or self._start(view, placed)
        next_check_s = min(plan.next_check_s, self._check_at - view.now)
        return replace(plan, entries=() if entry is None else (entry,), next_check_s=next_check_s)

    def _has_come(self, now: float, moment: float) -> bool:
        """Check whether a moment has come, and ask for another look at that moment if it has not."""
        if moment > now:
            self._check_at = min(self._check_at, moment)
        return moment <= now

    def _observe(self, view: ClusterView, placed: Mapping[str, list[Assignment]]) -> None:
        now = view.now
        moves = [move for name, own in placed.items() if (move := _move_of(view, view.apps[name], own))]
        for ended in (move for move in self._moves if move not in moves):
            self._paused_until = now + self._pause_s
            if ended.new.replica_id not in view.assignments:
                key = (ended.new.app, ended.new.release, ended.new.node)
                before = self._backoffs.get(key)
                delay_s = min(BACKOFF_LAST_S, max(BACKOFF_FIRST_S, 2 * (before.delay_s if before else self._settle_s)))
                self._backoffs[key] = _Backoff(delay_s, now + delay_s)
        self._moves = moves
        self._backoffs = {
            (app, release, node): backoff
            for (app, release, node), backoff in self._backoffs.items()
            if (app, release) in view.releases and now < backoff.until + BACKOFF_LAST_S
        }
        reports = [(move.new, view.report(move.new)) for move in moves]
        self._starting.observe(now, (new for new, report in reports if not _is_building(view, new)))
        self._healthy.observe(
            now, ((new, report.restarts) for new, report in reports if report and _are_healthy(view, [new]))
        )
        self._nodes.observe(now, _serving_nodes(view))
        at_rest = (view.apps[name] for name, own in placed.items() if is_movable(view, view.apps[name], own))
        self._apps.observe(now, ((app.name, app.current) for app in at_rest))

    def _continue(self, view: ClusterView, move: Move, placed: list[Assignment]) -> Unassign | None:
        """Stop the old replica when the new one has proved itself, or the new one when it has failed."""
        old, new = move.old, move.new
        healthy_since = next((at for (one, _), at in self._healthy.since.items() if one == new), None)
        if healthy_since is not None and not _are_healthy(view, placed):
            return None  # the app needs both, and the reconciler decides which replica goes
        is_departure = view.members[old.node].is_part_time and not view.members[new.node].is_part_time
        pause_s = DEPARTURE_PAUSE_S if is_departure else self._pause_s
        if healthy_since is not None and self._has_come(view.now, healthy_since + pause_s):
            purpose = "to leave a part-time node" if is_departure else "to spread the replicas"
            reason = f"moved to {new.replica_id} on {view.name_of(new.node)} {purpose}"
            return Unassign(old.replica_id, old.index, reason)
        manifest = view.manifest_of(new.app, new.release)
        assert manifest is not None
        deadline = self._starting.since.get(new, inf) + manifest.rollout.deadline_s + pause_s
        if condition_of(view, new) in (Condition.BAD, Condition.FAILED):
            cause = "its replacement failed"
        elif self._has_come(view.now, deadline):
            cause = f"its replacement did not become healthy within {manifest.rollout.deadline_s:g} s"
        else:
            return None
        reason = f"gave up moving {old.replica_id} because {cause} ({view.said_of(new)})"
        return Unassign(new.replica_id, new.index, reason[:REASON_CHARACTERS_MAX])

    def _avoided(self, app: App, now: float) -> set[NodeId]:
        """Return the nodes to which a move of the app's current release has failed lately."""
        failed = (key for key, backoff in self._backoffs.items() if not self._has_come(now, backoff.until))
        return {node for name, release, node in failed if (name, release) == (app.name, app.current)}

    def _start_departure(self, view: ClusterView, placed: Mapping[str, list[Assignment]]) -> Assign | None:
        """Start the replacement of a replica on a part-time node, if another node can take it."""
        landscape = None
        for name, own in sorted(placed.items()):
            app, leaving = view.apps[name], on_part_time(view, own)
            if not leaving or not _is_at_rest(view, app, own):
                continue
            landscape = landscape or landscape_of(view)
            if isinstance(answer := other_node(view, landscape, app, own, self._avoided(app, view.now)), Placed):
                reason = departure_reason(leaving[0], view.name_of(leaving[0].node))
                return _move(view, app, leaving[0], answer.node, reason)
        return None

    def _start(self, view: ClusterView, placed: Mapping[str, list[Assignment]]) -> Assign | None:
        now = view.now
        if not self._settle_s or not self._apps.since or not self._has_come(now, self._paused_until):
            return None
        if any(app.state is ReleaseState.ROLLING for app in view.apps.values()):
            return None
        apps = sorted(name for (name, _), at in self._apps.since.items() if self._has_come(now, at + self._pause_s))
        nodes = {node for (node, _), at in self._nodes.since.items() if self._has_come(now, at + self._settle_s)}
        if not apps or not nodes or ((apps, nodes) == self._searched and now < self._search_at):
            return None
        landscape = landscape_of(view)
        # An app with all replicas on one node comes first.
        for name in sorted(apps, key=lambda name: len({one.node for one in placed[name]})):
            app = view.apps[name]
            if found := best_move(view, landscape, app, placed[name], nodes - self._avoided(app, now)):
                reason = move_reason(found.old, view.name_of(found.old.node), found.over)
                return _move(view, app, found.old, found.node, reason)
        self._searched, self._search_at = (apps, nodes), now + SEARCH_EVERY_S
        return None


def is_movable(view: ClusterView, app: App, placed: list[Assignment]) -> bool:
    """Check that an app is at rest, wants to be spread, may run one replica more, and would leave no data behind."""
    if any(holds_data(view, one) for one in placed):
        return False
    manifest = view.manifest_of(app.name, app.current) if len(placed) > 1 else None
    return manifest is not None and manifest.spread is not Spread.NONE and _is_at_rest(view, app, placed)


def _move(view: ClusterView, app: App, old: Assignment, node: NodeId, reason: str) -> Assign:
    """Return the entry that starts the replacement of `old` on another node."""
    manifest = view.manifest_of(app.name, app.current)
    assert manifest is not None
    replaces = old.replica_id if stops_first(app, manifest) else ""
    return Assign(app.name, app.current, node, reason, app.next_replica, replaces, moved_from=old.replica_id)


def _is_at_rest(view: ClusterView, app: App, placed: list[Assignment]) -> bool:
    """Check that an app has all its replicas, that they are healthy, and that it may run one more."""
    manifest = view.manifest_of(app.name, app.current)
    if app.state is not ReleaseState.STABLE or manifest is None or why_not_movable(manifest):
        return False
    is_current = all(one.release == app.current for one in placed)
    return is_current and len(placed) == wanted(app, manifest) and _are_healthy(view, placed)


def best_move(
    view: ClusterView, landscape: ClusterAllocation, app: App, placed: list[Assignment], nodes: Container[NodeId]
) -> Candidate | None:
    """Find the move to one of these nodes that improves the spread of a movable app the most."""
    manifest = view.manifest_of(app.name, app.current)
    assert manifest is not None
    troubled = frozenset(node for name, number, node in view.seen.trouble if (name, number) == (app.name, app.current))
    wish = PlacementRequest(app.name, app.current, view.releases[app.name, app.current].bundle, manifest, troubled)
    landscape.set_staying(app.name, placed)
    zones = by_zone(landscape, wish)
    newest = {one.node: one for one in sorted(placed, key=lambda one: one.index) if not view.is_asleep(one.node)}
    sources = [(room, old) for node, old in newest.items() if (room := landscape.room(node)) is not None]
    best, best_rank = None, (0, 0, inf)  # a move must beat this, so it must gain something
    for room in landscape.rooms():
        if room.member.node_id not in nodes or room.may_sleep or refusal(room, wish) is not None:
            continue
        fit = score(room, wish)
        for source, old in sources:
            if room.member.is_part_time and not source.member.is_part_time:
                continue
            zone_gain = 0
            if manifest.spread is Spread.ZONE and zone_of(source) != zone_of(room):
                zone_gain = zones[zone_of(source)] - zones[zone_of(room)] - 1
            node_gain = source.of_app[app.name] - room.of_app.get(app.name, 0) - 1
            if (rank := (zone_gain, node_gain, fit)) > best_rank:
                over = "zones" if zone_gain and source.member.zone else "nodes"
                best, best_rank = Candidate(old, room.member.node_id, over), rank
    return best


def pending_move(view: ClusterView, app: App, settle_s: float) -> str:
    """Describe the move that the leader would make once the nodes have settled; return "" if there is none."""
    placed = [one for one in view.assignments.values() if one.app == app.name]
    if not settle_s or not is_movable(view, app, placed):
        return ""
    found = best_move(view, landscape_of(view), app, placed, view.members)
    if found is None:
        return ""
    old, node = found.old, view.name_of(found.node)
    return (
        f"{old.replica_id} can move from {view.name_of(old.node)} to {node} to spread the replicas over {found.over}; "
        f"a move waits until the leader has seen {node} up for {settle_s:g} s, and longer after a failed move"
    )


def _by_app(view: ClusterView) -> dict[str, list[Assignment]]:
    placed: dict[str, list[Assignment]] = {}
    for assignment in view.assignments.values():
        if assignment.app in view.apps:
            placed.setdefault(assignment.app, []).append(assignment)
    return placed


def _move_of(view: ClusterView, app: App, placed: list[Assignment]) -> Move | None:
    manifest = view.manifest_of(app.name, app.current)
    return None if manifest is None else move_in_progress(app, manifest, placed)


def _are_healthy(view: ClusterView, assignments: Iterable[Assignment]) -> bool:
    return all(condition_of(view, one) is Condition.HEALTHY for one in assignments)


def _is_building(view: ClusterView, assignment: Assignment) -> bool:
    """Check whether a living node still fetches or builds the replica. Those steps have time limits of their own."""
    report = view.report(assignment)
    return report is not None and is_preparing(report) and condition_of(view, assignment) is Condition.STARTING


def _serving_nodes(view: ClusterView) -> Iterable[tuple[NodeId, int]]:
    for node, member in view.members.items():
        facts = view.facts(node)
        is_active = member.status is MemberStatus.ACTIVE and node not in view.outs
        if is_active and facts.state is MemberState.ALIVE and facts.record is not None:
            yield node, facts.record.boot_counter
