"""Describes an app replica for the API, from its placement in the cluster state and its node's latest report."""

from __future__ import annotations

from consensus.ledger.records import Assignment
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import observed
from daemon.documents.apps import Health, Replica
from daemon.edge.sleep.documents import fell_asleep_unhealthy
from daemon.edge.sleep.service import SleepService
from gossip.record import ReplicaReport
from scheduler.agent.runner import Runner


def report_of(core: NodeCore, runner: Runner, assignment: Assignment) -> tuple[ReplicaReport | None, float | None]:
    """What the node that runs this replica says of it, and how old that is."""
    seen = observed(core, assignment.node)
    reports = (
        runner.reports() if assignment.node == core.identity.node_id else (seen.record.replicas if seen.record else ())
    )
    for report in reports:
        if (report.replica_id, report.assignment_index) == (assignment.replica_id, assignment.index):
            return report, seen.age_s
    return None, seen.age_s


def replica_document(core: NodeCore, runner: Runner, sleep: SleepService, assignment: Assignment) -> Replica:
    report, age_s = report_of(core, runner, assignment)
    member = core.ledger.state.members[assignment.node]
    seen = observed(core, assignment.node)
    health: Health = report.health.value if report else "assigned"
    if seen.state in ("down", "left"):
        health = "unreachable"
    is_resting = report is None and sleep.is_resting(assignment.node)
    detail = report.detail if report else f"its node is {sleep.status(assignment.node)}" if is_resting else ""
    if is_resting and fell_asleep_unhealthy(core.ledger.state, assignment):
        health, is_resting, detail = "unhealthy", False, "it was not healthy when its node fell asleep"
    return {
        "id": assignment.replica_id,
        "release": assignment.release,
        "node": member.name,
        "node_id": member.node_id,
        "zone": member.zone,
        "health": health,
        "restarts": report.restarts if report else 0,
        "asleep": is_resting,
        "detail": detail,
        "reason": assignment.reason,
        "index": assignment.index,
        "age_s": age_s,
    }
