"""Computes an app's next rollout step: the replicas to stop and start, and whether the release is stable or failed.

One rule covers rollouts, drains, moves and scaling. A replica is *good* if it runs the desired release and may stay on
its node. All others must be replaced. With n desired replicas:

    start   the missing good replicas, but at most  n + max_surge - live
    stop    at most  live - (n - max_unavailable) - (good replicas that are not healthy yet)  of the others,
            the worst first, and a healthy one only if n - max_unavailable healthy replicas remain

So a new replica becomes healthy before an old one is stopped, and a release that never becomes healthy does not
displace the old one, except as `max_unavailable` allows.

Source: Kubernetes' rolling update (`scaleDownOldReplicaSetsForRollingUpdate`, `cleanupUnhealthyReplicas`).
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from consensus.ledger.ledger_entries import SetApp
from consensus.ledger.records import App, Assignment, MemberStatus, Release, ReleaseState
from gossip.record import ReplicaHealth, ReplicaReport, ReplicaStage
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.manifest.folder_spec import any_writable
from scheduler.manifest.manifest import Manifest, Rollout
from scheduler.planning.filters import (
    PlacementRequest,
    draining,
    empty_room,
    heard,
    out,
    refusal,
    trusted,
)
from scheduler.planning.model import ClusterView, Condition, Progress, Replica, condition_of
from scheduler.planning.placement import Unplaced

MOVES_AT_ONCE = 1
"""Replicas of one app that move at a time when nothing but their place is wrong."""

CANNOT_START = "cannot start: "
"""Begins the detail of a replica that fails because of its release, not its node. Other nodes match this text."""

REASON_CHARACTERS_MAX = 1000

_REPEATED = re.compile(r"^(?:crashed \d+ times in a row|gave up restarting): ")


@dataclass(frozen=True, slots=True)
class Removal:
    replica: Replica
    reason: str
    makes_room: bool  # nothing replaces it yet: to be done only if a replacement has a place


@dataclass(frozen=True, slots=True)
class Step:
    remove: tuple[Removal, ...]
    missing: int  # good replicas that are wanted and not there
    budget: int  # replicas that may be live at once, less those that are: before any removal of this step


def wanted(app: App, manifest: Manifest) -> int:
    """Return the number of replicas that there should be, within the bounds of the release.

    An exclusive app, or one with volumes or a writable folder, never has two.
    An autoscaled app has at least one until its release has proved to be healthy.
    """
    if manifest.autoscale is not None:
        return manifest.autoscale.clamp(app.replicas if app.state is ReleaseState.STABLE else max(app.replicas, 1))
    is_single = manifest.exclusive or manifest.volume_app or any_writable(manifest.folders)
    return min(app.replicas, 1) if is_single else app.replicas


def limits(manifest: Manifest, others: Sequence[Replica]) -> Rollout:
    """What this step may do: the manifest's limits, narrowed for a mere move."""
    rollout = manifest.rollout
    if manifest.exclusive:
        return replace(rollout, max_surge=0, max_unavailable=1)
    if others and all(replica.current for replica in others):
        return replace(
            rollout,
            max_surge=min(rollout.max_surge, MOVES_AT_ONCE),
            max_unavailable=min(rollout.max_unavailable, MOVES_AT_ONCE),
        )
    return rollout


def is_good(replica: Replica) -> bool:
    return replica.condition is not Condition.GONE and replica.current and not replica.leaving


def next_step(app: App, manifest: Manifest, replicas: Sequence[Replica], zones: Mapping[NodeId, str]) -> Step:
    """What may happen to an app now.

    Args:
        app: As the ledger has it.
        manifest: Of its current release.
        replicas: Every assignment of the app, judged.
        zones: The zone of each node, so that what is too many goes from the fullest first.
    """
    want = wanted(app, manifest)
    live = [replica for replica in replicas if replica.condition is not Condition.GONE]
    good = [replica for replica in live if is_good(replica)]
    others = [replica for replica in live if not is_good(replica)]
    rollout = limits(manifest, others)
    if want == 0:
        return Step(tuple(Removal(replica, "scaled to zero", makes_room=False) for replica in live), 0, 0)
    count = _Count(live, floor=max(want - rollout.max_unavailable, 0))
    remove = _surplus(good, want, zones, count)
    staying = [replica for replica in good if replica not in {removal.replica for removal in remove}]
    remove += _outgoing(app, others, staying, want, count)
    return Step(tuple(remove), max(want - len(good), 0), want + rollout.max_surge - len(live))


class _Count:
    """Counts the live and healthy replicas that remain while a rollout step chooses replicas to remove."""

    def __init__(self, live: Sequence[Replica], floor: int) -> None:
        self.live = len(live)
        self.healthy = sum(replica.condition is Condition.HEALTHY for replica in live)
        self.floor = floor

    def may_lose(self, replica: Replica) -> bool:
        """One that certainly serves nobody may always go; one that does, or may, only above the floor."""
        match replica.condition:
            case Condition.HEALTHY:
                return self.healthy - 1 >= self.floor
            case Condition.UNSEEN:
                return self.healthy >= self.floor
        return True

    def lose(self, replica: Replica) -> None:
        self.live -= 1
        self.healthy -= replica.condition is Condition.HEALTHY


def _surplus(good: Sequence[Replica], want: int, zones: Mapping[NodeId, str], count: _Count) -> list[Removal]:
    """Scaling down: the least good one of those left, again and again."""
    left = list(good)
    remove: list[Removal] = []
    while len(left) > want:
        in_zone = Counter(zones.get(replica.assignment.node, "") for replica in left)
        on_node = Counter(replica.assignment.node for replica in left)
        worst = min(
            left,
            key=lambda replica: (
                replica.condition.value,
                not replica.is_on_part_time,
                -in_zone[zones.get(replica.assignment.node, "")],
                -on_node[replica.assignment.node],
                -replica.assignment.index,
            ),
        )
        if not count.may_lose(worst):
            break
        count.lose(worst)
        left.remove(worst)
        remove.append(Removal(worst, f"scaled down to {want}", makes_room=False))
    return remove


def _outgoing(
    app: App, others: Sequence[Replica], staying: Sequence[Replica], want: int, count: _Count
) -> list[Removal]:
    unready = sum(replica.condition is not Condition.HEALTHY for replica in staying)
    remove = []
    for replica in sorted(others, key=lambda each: (each.condition.value, each.current, each.assignment.index)):
        if count.live - 1 < count.floor + unready or not count.may_lose(replica):
            continue
        count.lose(replica)
        reason = replica.leaving if replica.current else f"replaced by release {app.current}"
        remove.append(Removal(replica, reason, makes_room=len(staying) < want and count.live < want))
    return remove


def verdict(
    app: App,
    manifest: Manifest,
    replicas: Sequence[Replica],
    *,
    progress: Progress | None,
    can_return: bool,
    now: float,
    why_not: str,
    early: str = "",
) -> SetApp | None:
    """What is to be said of the release now: stable, failed, rolled back, or nothing.

    Args:
        app: As the ledger has it.
        manifest: Of its current release.
        replicas: Every assignment of the app, judged.
        progress: The rollout's last step forward; None when it is not rolling.
        can_return: The last stable release is another one and still there.
        now: The clock that `progress` was taken by.
        why_not: What keeps the replicas from being healthy, for the reason.
        early: The result of `early_failure`.
    """
    if app.state is not ReleaseState.STABLE and is_complete(app, manifest, replicas):
        reason = app.reason
        if app.state is ReleaseState.FAILED and app.previous_stable != app.current:
            reason = f"became healthy after its deadline ({reason})"
        return SetApp(app.current, replace(app, state=ReleaseState.STABLE, reason=reason))
    if app.state is not ReleaseState.ROLLING or progress is None:
        return None
    if early:
        return failed(app, manifest, early, can_return=can_return)
    if now < deadline(manifest, progress):
        return None
    healthy, want = _healthy_current(replicas), wanted(app, manifest)
    cause = f"{healthy} of {want} healthy, no progress for {manifest.rollout.deadline_s:g} s"
    return failed(app, manifest, f"{cause}; {why_not}" if why_not else cause, can_return=can_return)


def failed(app: App, manifest: Manifest, cause: str, *, can_return: bool) -> SetApp:
    """Return the entry that marks the current release as failed, and rolls it back if that is wanted and possible."""
    reason = f"release {app.current} failed: {cause}"
    after = replace(app, state=ReleaseState.FAILED, reason=reason[:REASON_CHARACTERS_MAX])
    if manifest.rollout.rollback and can_return:
        after = replace(after, current=app.previous_stable)
    return SetApp(app.current, after)


def is_on_trial(app: App | None, release: Release) -> bool:
    """Return whether a release has yet to prove itself: it is in its first rollout, or that has ended without it."""
    if app is None or app.previous_stable == release.number:
        return False
    is_first_rollout = app.state is ReleaseState.ROLLING and app.changed_ms == release.created_ms
    return app.current != release.number or is_first_rollout


def early_failure(view: ClusterView, wish: PlacementRequest, replicas: Sequence[Replica]) -> str:
    """Return why a rollout should fail without waiting for its deadline, or "".

    It fails when most of its replicas report that they cannot start and none is healthy. Failures on a single node
    may be that node's fault, so they count only if no other node can be tried. On a second node, one failure of the
    same kind is enough.
    """
    app = view.apps[wish.app]
    if app.state is not ReleaseState.ROLLING or not wanted(app, wish.manifest):
        return ""
    is_down_meanwhile = bool(wish.manifest.volume_app and app.previous_stable)
    if not wish.manifest.fails_fast and not is_down_meanwhile:
        return ""
    current = [replica for replica in replicas if replica.current]
    if not current:
        return _never_placeable(view, wish) if wish.manifest.fails_fast else ""
    if _healthy_current(current):
        return ""
    seen = [each.assignment for each in current if each.condition not in (Condition.GONE, Condition.UNSEEN)]
    first = view.seen.first_failures.get(wish.app)
    failures = [(each, cause) for each in seen if (cause := start_failure(view, each))]
    if first is not None:
        node = first.assignment.node
        others = [each for each in seen if each.node != node]
        failures.sort(key=lambda failure: failure[0].node == node)  # the first node's cause may be its own
        repeats = [each for each in others if not start_failure(view, each) and _fails_with(view, each, first.cause)]
        is_confirmed = bool(repeats) or any(each.node != node for each, _ in failures)
        if not is_confirmed and (others or node in wish.troubled):
            return ""
        failures += [(first.assignment, first.cause)] * len(repeats)
    if 2 * len(failures) <= len(seen):
        return ""
    named = failures[:1]
    if first is not None and first.cause != failures[0][1]:
        named.append((first.assignment, first.cause))
    return "; before that: ".join(f"{cause} ({each.replica_id} on {view.name_of(each.node)})" for each, cause in named)


def cannot_start(report: ReplicaReport | None) -> bool:
    return report is not None and report.stage is ReplicaStage.CANNOT_START


def start_failure(view: ClusterView, assignment: Assignment) -> str:
    """Return why a replica's node has concluded that it cannot start, or ""."""
    report = view.report(assignment)
    if report is None or report.health is ReplicaHealth.STOPPING or not cannot_start(report):
        return ""
    if condition_of(view, assignment) in (Condition.GONE, Condition.UNSEEN):
        return ""
    cause = report.detail.removeprefix(CANNOT_START).partition("; restarting in ")[0]
    return cause or "it cannot start"  # a full gossip record has no details


def _fails_with(view: ClusterView, assignment: Assignment, cause: str) -> bool:
    """Check whether a replica's latest failure is the one that `cause` reports, however often each has occurred."""
    report = view.report(assignment)
    latest = "" if report is None else report.detail.partition("; restarting in ")[0].rpartition("; previous run: ")[2]
    return _REPEATED.sub("", latest) == _REPEATED.sub("", cause)


def _never_placeable(view: ClusterView, wish: PlacementRequest) -> str:
    """Return why no node could run the release even if it ran nothing else; "" if one could, or is not available.

    A part-time node that is marked out is not waited for.
    """
    refusals = []
    for _, member in sorted(view.members.items()):
        empty = empty_room(view, member)
        if member.status is MemberStatus.REMOVED:
            continue
        if (reason := refusal(empty, wish, (trusted, out) if member.is_part_time else (trusted,))) is not None:
            refusals.append((member.name, reason))
            continue
        reason = refusal(empty, replace(wish, troubled=frozenset()))
        if reason is None or refusal(empty, wish, (out, draining, heard)) is not None:
            return ""
        refusals.append((member.name, reason))
    return f"no node can run it: {Unplaced(tuple(refusals))}"


def deadline(manifest: Manifest, progress: Progress) -> float:
    return progress.at + manifest.rollout.deadline_s


def is_complete(app: App, manifest: Manifest, replicas: Sequence[Replica]) -> bool:
    """Every replica that is wanted is healthy, and no live one is of another release.

    One that waits on a draining node counts: where it runs says nothing of the release.
    """
    live = [replica for replica in replicas if replica.condition is not Condition.GONE]
    return all(replica.current for replica in live) and _healthy_current(live) >= wanted(app, manifest)


def _healthy_current(replicas: Sequence[Replica]) -> int:
    return sum(replica.current and replica.condition is Condition.HEALTHY for replica in replicas)
