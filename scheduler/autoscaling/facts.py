"""The facts about one app that the autoscaling rule takes from the cluster state and gossip."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from consensus.ledger.features.autoscale import ScaleChange
from consensus.ledger.records import App, Assignment
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.autoscaling.room import replicas_for_rollout
from scheduler.manifest.manifest import Autoscaling, Manifest, Resources
from scheduler.planning.model import ClusterView, Condition, condition_of
from scheduler.planning.one_offs import is_held
from scheduler.planning.rollout import wanted


@dataclass(frozen=True, slots=True)
class AppFacts:
    app: App
    settings: Autoscaling
    resources: Resources
    last_change: ScaleChange | None
    allowed: int  # the nearest number to `app.replicas` that the release allows
    for_rollout: int  # below `app.replicas` if the rollout waits for room
    placed: int  # replicas on nodes that are in service
    healthy: frozenset[str]
    untrusted: int  # healthy replicas on untrusted nodes
    reporters: Mapping[NodeId, str]  # the names of the trusted nodes with a healthy replica
    unreachable: frozenset[str]  # the names of the nodes that have a replica and seem to be down
    is_starting: bool  # a replica is starting for the first time


def facts_of(
    view: ClusterView, app: App, manifest: Manifest, assignments: Sequence[Assignment], last_change: ScaleChange | None
) -> AppFacts:
    """Collect the facts of an app whose current release has `autoscale`."""
    assert manifest.autoscale is not None
    by_condition: dict[Condition, list[Assignment]] = {condition: [] for condition in Condition}
    for assignment in assignments:
        by_condition[condition_of(view, assignment)].append(assignment)
    healthy = by_condition[Condition.HEALTHY]
    return AppFacts(
        app=app,
        settings=manifest.autoscale,
        resources=replace(manifest.resources, memory_bytes=manifest.memory_limit_bytes),
        last_change=last_change,
        allowed=app.replicas if is_held(view, app, manifest) else wanted(app, manifest),
        for_rollout=replicas_for_rollout(view, app, manifest, assignments),
        placed=len(assignments) - len(by_condition[Condition.GONE]),
        healthy=frozenset(each.replica_id for each in healthy),
        untrusted=sum(not view.members[each.node].trusted for each in healthy),
        reporters={each.node: view.name_of(each.node) for each in healthy if view.members[each.node].trusted},
        unreachable=frozenset(
            view.name_of(each.node) for each in by_condition[Condition.UNSEEN] if not view.is_asleep(each.node)
        ),
        is_starting=any(
            (report := view.report(each)) is None or not report.restarts for each in by_condition[Condition.STARTING]
        ),
    )
