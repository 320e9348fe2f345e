"""Frees capacity for the rolling update of an app that autoscaling has grown until the cluster is full.

A rollout starts a new replica before it stops an old one, and ends when all wanted replicas are healthy. Neither is
possible while the autoscaler wants as many replicas as fit, or more.
"""

from __future__ import annotations

from collections.abc import Sequence

from consensus.ledger.records import App, Assignment, ReleaseState
from scheduler.manifest.manifest import Manifest
from scheduler.planning.eviction import Evictor
from scheduler.planning.filters import PlacementRequest
from scheduler.planning.model import ClusterView, Condition, condition_of
from scheduler.planning.one_offs import is_held
from scheduler.planning.placement import landscape_of


def replicas_for_rollout(view: ClusterView, app: App, manifest: Manifest, assignments: Sequence[Assignment]) -> int:
    """Return a lower number of replicas if the rollout waits for the room that this frees, or else the present one."""
    assert manifest.autoscale is not None
    if app.state is not ReleaseState.ROLLING or view.runs_of(app.name).active("") is not None:
        return app.replicas
    live = [each for each in assignments if not view.is_gone(each.node)]
    new = [each for each in live if each.release == app.current]
    old = [each for each in live if each.release != app.current]
    lower = len(live) - 1 if old else len(live)
    is_starting = any(condition_of(view, each) is not Condition.HEALTHY for each in new)
    if is_starting or not max(manifest.autoscale.min, 1) <= lower < app.replicas:
        return app.replicas
    bundle = view.releases[app.name, app.current].bundle
    wish = PlacementRequest(app.name, app.current, bundle, manifest, one_off=is_held(view, app, manifest))
    landscape = landscape_of(view)
    landscape.set_staying(app.name, new)
    evictor = Evictor(view, landscape)
    if evictor.can_place(wish):
        return app.replicas
    for each in old:
        landscape.add(each.node, each.app, each.release, sign=-1)
    can_run = bool(new) or evictor.can_place(wish)  # if not, it must take nothing away
    return lower if can_run else app.replicas
