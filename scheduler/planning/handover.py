"""Replaces a worker that has one replica, such as a scheduler, without ever running two of it. No I/O.

The successor is assigned with `replaces`, on any node. It builds while the old replica runs, and then reports that it
awaits room. The leader then unassigns the earlier replicas, and the successor starts once no live node reports one.
A node that is cut off may keep its replica running; only `exclusive` prevents that.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from consensus.ledger.records import App, Assignment
from gossip.members import MemberState
from gossip.record import ReplicaReport
from scheduler.manifest.manifest import AppKind, Manifest, decode_manifest
from scheduler.planning.model import ClusterView, Condition, NodeFacts, Replica

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState
    from gossip.view import MemberView


def stops_first(app: App, manifest: Manifest) -> bool:
    """Return whether an app's replica must have ended before its successor starts.

    Stated rollout limits take precedence. Volumes and `exclusive` have their own ways to keep two replicas apart.
    """
    if manifest.kind is not AppKind.WORKER or manifest.autoscale is not None or manifest.volume_app:
        return False
    return app.replicas == 1 and manifest.rollout.in_place


def live_reports(nodes: Iterable[NodeFacts | MemberView]) -> Iterator[ReplicaReport]:
    """Yield the replicas that live nodes report. A node reports a replica until its processes have ended."""
    for node in nodes:
        if node.record is not None and node.state in (MemberState.ALIVE, MemberState.SUSPECT):
            yield from node.record.replicas


def predecessor(view: ClusterView, app: App, replicas: Sequence[Replica]) -> str:
    """Return the replica that the app's next one replaces, which may already be stopping, or ""."""
    live = [each for each in replicas if each.condition is not Condition.GONE]
    if live:
        return max(live, key=lambda each: each.condition.value).assignment.replica_id
    for report in live_reports(view.gossip.values()):
        # An app that was removed and deployed again counts from 1, and its node waits for a namesake anyway.
        number = report.replica_id.rpartition("-")[2]
        if report.app == app.name and number.isdecimal() and int(number) < app.next_replica:
            return report.replica_id
    return ""


def due_to_stop(view: ClusterView, replicas: Sequence[Replica]) -> list[Replica]:
    """Return the replicas that are older than a built successor."""
    newest_built = 0
    for replica in replicas:
        report = view.report(replica.assignment)
        may_start = replica.current and not replica.leaving and replica.condition is Condition.STARTING
        if may_start and report is not None and report.awaits_room:
            newest_built = max(newest_built, replica.assignment.index)
    return [each for each in replicas if each.assignment.index < newest_built]


def must_wait(state: LedgerState, assignment: Assignment, reports: Iterable[ReplicaReport]) -> bool:
    """Return whether a replica that precedes this one is still assigned, or is among these reports."""
    app, release = state.apps.get(assignment.app), state.releases.get((assignment.app, assignment.release))
    if not assignment.replaces or app is None or release is None:
        return False
    others = [(each.replica_id, each.index) for each in _assigned(state, app.name)]
    others += [(each.replica_id, each.assignment_index) for each in reports if each.app == app.name]
    earlier = [replica_id for replica_id, index in others if index < assignment.index]
    if stops_first(app, decode_manifest(release.manifest)):
        return bool(earlier)
    return assignment.replaces in earlier


def _assigned(state: LedgerState, app: str) -> list[Assignment]:
    return [each for each in state.assignments.values() if each.app == app and each.node not in state.outs]
