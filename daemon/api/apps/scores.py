"""Explains load balancing for `freecloud apps why`.

It gives the score by which requests are routed to each replica, and any replica move that would spread the app better.
"""

from __future__ import annotations

import trio

from daemon.api.services import Services
from daemon.documents.ingress import ReplicaScore
from scheduler.ingress.factors import factors_of
from scheduler.planning import part_time
from scheduler.planning.model import ClusterView
from scheduler.planning.rebalancing import pending_move


def replica_scores(services: Services, app: str) -> list[ReplicaScore]:
    """Return the scores of the replicas that this node would send an app's requests to."""
    route = services.ingress.routes.apps.get(app)
    if route is None:
        return []
    members, views, now = services.ledger.state.members, services.views.view(), trio.current_time()
    scores: list[ReplicaScore] = []
    for target in (*route.ready, *route.suspected):
        score = services.ingress.balancer.score(now, target)
        factors = factors_of(target, services.identity.node_id, members, views, services.peers.rtt_s)
        member = members.get(target.node)
        scores.append(
            {
                "id": target.replica_id,
                "node": member.name if member else target.node,
                "zone": member.zone if member else "",
                "score": round(score.cost, 2),
                "in_flight": score.in_flight,
                "latency_ms": round(score.latency_s * 1000, 1),
                "distance_factor": factors.distance,
                "zone_factor": factors.zone,
                "pressure_factor": factors.pressure,
                "cpu_percent": factors.cpu_percent or None,
                "memory_percent": factors.memory_percent or None,
                "failures": score.failures,
                "avoided": score.aside_s > 0 or target in route.suspected,
            }
        )
    return scores


def spread_lines(services: Services, view: ClusterView, app: str) -> list[str]:
    """Describe the move that would spread an app's replicas, and what the app has on part-time nodes."""
    if app not in view.apps:
        return []
    move = pending_move(view, view.apps[app], services.config.limits.rebalance_after_s)
    notes = [text for _, text in part_time.explain(view, view.apps[app])] + [part_time.volume_advice(view, app)]
    return [f"spread: {move}"] * bool(move) + [f"part-time: {note}" for note in notes if note]
