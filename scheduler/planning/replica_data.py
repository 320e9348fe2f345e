"""The leader's decisions that keep a replica on the files that it has written outside its volumes. No I/O.

After a restart is requested, each node looks whether its replicas hold data. One that holds none is replaced as in a
rollout. The others are replaced in place, one at a time, and their node gives each successor the old one's files.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from consensus.ledger.records import App, Assignment
from mesh.names import NodeId
from scheduler.planning.model import ClusterView, Condition, Replica
from scheduler.planning.rollout import is_good


def is_restarted(view: ClusterView, assignment: Assignment) -> bool:
    """Return whether a restart of the app was requested after this replica was placed."""
    return assignment.index < view.runs_of(assignment.app).restart_index


def holds_data(view: ClusterView, assignment: Assignment) -> bool:
    report = view.report(assignment)
    return report is not None and report.holds_data


def awaits_its_turn(view: ClusterView, assignment: Assignment) -> bool:
    """Return whether a restarted replica must stay for now, because it holds data or its node is still looking."""
    report = view.report(assignment)
    if report is None or _has_successor(view, assignment):
        return False
    return report.holds_data or 0 <= report.checked_restart < view.runs_of(assignment.app).restart_index


def _has_successor(view: ClusterView, old: Assignment) -> bool:
    return any(each.replaces == old.replica_id and not is_restarted(view, each) for each in view.assignments.values())


def next_in_place(view: ClusterView, replicas: Sequence[Replica]) -> Assignment | None:
    """Return the replica with data to restart now. There is none until the previous one's successor is healthy."""
    restarted = [
        each for each in replicas if is_restarted(view, each.assignment) and each.condition is not Condition.GONE
    ]
    if any(_has_successor(view, each.assignment) for each in restarted):
        return None
    due = [each for each in restarted if is_good(each) and holds_data(view, each.assignment)]
    reachable = [each for each in due if each.condition is not Condition.UNSEEN]
    if not reachable:
        return None
    successors = [each for each in replicas if is_good(each) and each not in restarted]
    if any(each.condition is not Condition.HEALTHY for each in successors):
        return None
    return min(reachable, key=lambda each: (each.condition.value, each.assignment.index)).assignment


def waiting_folders(view: ClusterView, app: App, replicas: Sequence[Replica]) -> Counter[NodeId]:
    """Count the folders on each node that a new replica of the app's current release would take over.

    While other replicas run, only the folders from before the app was stopped count. Those of a rolling restart hold
    no data, and must not override the spread.
    """
    stop = view.stops.get(app.name)
    stopped_at = 0 if stop is None else stop.index
    live = {each.assignment.index for each in replicas}
    found: Counter[NodeId] = Counter()
    for node, facts in view.gossip.items():
        if facts.record is None:
            continue
        kept = [each for each in facts.record.kept_folders if not each.is_spent]
        ended = {(each.app, each.release, each.assignment_index) for each in kept}
        ended |= {(each.app, each.release, each.assignment_index) for each in facts.record.replicas}
        for name, release, index in ended:
            if (name, release) == (app.name, app.current) and index not in live and (index < stopped_at or not live):
                found[node] += 1
    starting = (each for each in replicas if each.current and each.condition is Condition.STARTING)
    return found - Counter(each.assignment.node for each in starting)
