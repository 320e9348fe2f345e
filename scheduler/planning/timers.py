"""The leader's scheduling timers, such as how long a node has been gone or a rollout has made no progress.

Durations are measured on the leader's monotonic clock, because the cluster state holds wall times, which can jump. The
timers are neither replicated nor stored. A new leader restarts them, which only lengthens waits and is safe.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from consensus.ledger.features.sleep import Phase
from consensus.ledger.records import Assignment, ReleaseState
from gossip.members import MemberState
from mesh.names import NodeId
from scheduler.planning.eviction import RETRY_S, has_only_failed
from scheduler.planning.model import (
    EXCLUSIVE_WAIT_S,
    ClusterView,
    Condition,
    FirstFailure,
    LeaderObservations,
    NodeAbsence,
    Pause,
    Progress,
    ReleaseFailure,
    condition_of,
    is_preparing,
)
from scheduler.planning.rollout import start_failure
from scheduler.planning.sharing import users_of

TROUBLE_RESTARTS = 5
"""Restarts after which a replica that still is not healthy tries another node: with the default back-off (1, 2, 4, 8,
16 s) that is half a minute, longer than any hiccup of a dependency that a move would not cure either."""

FAILED_NODES_MAX = 2
"""Once a release has kept failing on this many nodes, its builds on further ones do not extend its deadline."""

TROUBLE_S = 600.0
"""How long a node is avoided for a release that failed there; a broken app makes one tour of the mesh in that time."""


def observe(before: LeaderObservations, view: ClusterView) -> LeaderObservations:
    """The sightings after this look; `view.seen` is not read."""
    return LeaderObservations(
        led_since=before.led_since,
        gone=_gone(before, view),
        vacated=_vacated(before, view),
        progress=_progress(before, view),
        trouble=_trouble(before, view),
        assignments=dict(view.assignments),
        first_failures=_first_failures(before, view),
        pauses=_pauses(before, view),
        presumed_serving=_presumed_serving(before, view),
        unused_stores=_unused_stores(before, view),
    )


def _unused_stores(before: LeaderObservations, view: ClusterView) -> Mapping[str, float]:
    removed = (app for app, record in view.volumes.items() if record.replication is not None and app not in view.apps)
    return {app: before.unused_stores.get(app, view.now) for app in removed if not users_of(view, app)}


def _presumed_serving(before: LeaderObservations, view: ClusterView) -> frozenset[Assignment]:
    """Remember which replicas may serve, because a restarted daemon reports even those as starting."""
    is_first_look = view.now <= before.led_since

    def may_serve(replica: Assignment) -> bool:
        condition = condition_of(view, replica)
        if condition in (Condition.STARTING, Condition.UNSEEN, Condition.GONE):
            return is_first_look or replica in before.presumed_serving
        return condition is Condition.HEALTHY

    unstable = {app.name for app in view.apps.values() if app.state is not ReleaseState.STABLE}
    return frozenset(each for each in view.assignments.values() if each.app in unstable and may_serve(each))


def _gone(before: LeaderObservations, view: ClusterView) -> Mapping[NodeId, NodeAbsence]:
    found = {}
    for node in sorted({assignment.node for assignment in view.assignments.values()} | set(view.outs)):
        if view.is_gone(node):
            found[node] = _since(before, view, node)
    return found


def _since(before: LeaderObservations, view: ClusterView, node: NodeId) -> NodeAbsence:
    known, mark = before.gone.get(node), view.gone_mark(node)
    return known if known is not None and known.mark == mark else NodeAbsence(mark, view.now)


def _vacated(before: LeaderObservations, view: ClusterView) -> Mapping[str, float]:
    """When each app's latest ended assignment ended, as first noticed: never earlier than it really did.

    The replica of a node that is gone could not be told to stop, but neither could it go on: its time counts from
    when the node was seen to be gone, if it stayed so.
    """
    found = {app: at for app, at in before.vacated.items() if at > view.now - 4 * EXCLUSIVE_WAIT_S}
    for replica_id, old in before.assignments.items():
        new = view.assignments.get(replica_id)
        if new is not None and new.index == old.index:
            continue
        ended = _since(before, view, old.node).at if view.is_gone(old.node) else view.now
        found[old.app] = max(found.get(old.app, ended), ended)
    return found


def _progress(before: LeaderObservations, view: ClusterView) -> Mapping[str, Progress]:
    healthy, preparing = _healthy_of_current(view), _preparing(view)
    found = {}
    for name, app in view.apps.items():
        if app.state is not ReleaseState.ROLLING or view.is_stopped(name):
            continue
        last = before.progress.get(name)
        count = healthy.get(name, 0)
        if last is None or last.release != app.current or count > last.healthy_max:
            last = Progress(app.current, count, view.now, name in preparing)
        elif (name in preparing or last.preparing) and len(last.failed_on) < FAILED_NODES_MAX:
            last = replace(last, at=view.now, preparing=name in preparing)  # the build may have lasted until just now
        current = (each for each in view.assignments.values() if (each.app, each.release) == (name, app.current))
        failing = {each.node for each in current if _is_in_trouble(view, each)}
        found[name] = replace(last, failed_on=last.failed_on | failing)
    return found


def _preparing(view: ClusterView) -> set[str]:
    """Apps of whose current release a living node still fetches the source, installs the packages, or wakes."""
    found = set()
    for assignment in view.assignments.values():
        app, report = view.apps.get(assignment.app), view.report(assignment)
        if app is None or assignment.release != app.current:
            continue
        is_alive = view.facts(assignment.node).state is MemberState.ALIVE
        is_waking = view.is_asleep(assignment.node) and view.sleepers[assignment.node].phase is Phase.WAKING
        if is_waking or (is_alive and report is not None and is_preparing(report)):
            found.add(assignment.app)
    return found


def _healthy_of_current(view: ClusterView) -> dict[str, int]:
    counted: dict[str, int] = {}
    for assignment in view.assignments.values():
        app = view.apps.get(assignment.app)
        is_current = app is not None and app.state is ReleaseState.ROLLING and assignment.release == app.current
        if is_current and condition_of(view, assignment) is Condition.HEALTHY:
            counted[assignment.app] = counted.get(assignment.app, 0) + 1
    return counted


def _first_failures(before: LeaderObservations, view: ClusterView) -> Mapping[str, FirstFailure]:
    rolling = {(name, app.current) for name, app in view.apps.items() if app.state is ReleaseState.ROLLING}
    found = {app: first for app, first in before.first_failures.items() if (app, first.assignment.release) in rolling}
    current = [each for each in view.assignments.values() if (each.app, each.release) in rolling]
    for assignment in current:
        if assignment.app not in found and (cause := start_failure(view, assignment)):
            found[assignment.app] = FirstFailure(assignment, cause)
    return found


def _trouble(before: LeaderObservations, view: ClusterView) -> Mapping[tuple[str, int, NodeId], ReleaseFailure]:
    found = {key: trouble for key, trouble in before.trouble.items() if trouble.at > view.now - TROUBLE_S}
    for assignment in view.assignments.values():
        if _is_in_trouble(view, assignment):
            trouble = ReleaseFailure(view.now, assignment.replica_id, view.said_of(assignment), assignment.index)
            found.setdefault((assignment.app, assignment.release, assignment.node), trouble)
    # An app that was removed leaves its numbers to the next one of its name.
    return {
        key: trouble
        for key, trouble in found.items()
        if key[:2] in view.releases and not _is_retried(view, key[0], trouble)
    }


def _is_retried(view: ClusterView, app: str, trouble: ReleaseFailure) -> bool:
    """Return whether the user has restarted a failed app since this trouble. It may then use the same node again."""
    return has_only_failed(view.apps[app]) and trouble.index < view.runs_of(app).restart_index


def _pauses(before: LeaderObservations, view: ClusterView) -> Mapping[str, Pause]:
    """Keep an evicted app from taking room, and building again, each time that some is free for a moment."""
    failed = (app for app in view.apps.values() if has_only_failed(app) and not view.is_stopped(app.name))
    requests = {app.name: (app.current, app.replicas, view.runs_of(app.name).restart_index) for app in failed}
    found = {
        app: each for app, each in before.pauses.items() if each.until > view.now and each.request == requests.get(app)
    }
    for old in before.assignments.values():
        if old.app in requests and old.replica_id not in view.assignments and not view.is_gone(old.node):
            release, _, restart_index = requests[old.app]
            if old.release == release and old.index > restart_index:
                found[old.app] = Pause(view.now + RETRY_S, requests[old.app])
    return found


def _is_in_trouble(view: ClusterView, assignment: Assignment) -> bool:
    condition = condition_of(view, assignment)
    if condition is Condition.FAILED:
        return True
    report = view.report(assignment)
    return condition is Condition.BAD and report is not None and report.restarts >= TROUBLE_RESTARTS
