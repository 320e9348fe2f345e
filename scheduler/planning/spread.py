"""Would one node's death end every replica of an app, though others could have some of them?

So it is for who deployed before the others joined, and after all others were down. Replicas that are well are not moved
by themselves; a new deploy spreads them.
"""

from __future__ import annotations

from consensus.ledger.records import App, ReleaseState
from scheduler.manifest.manifest import Spread, decode_manifest
from scheduler.planning.filters import Wish
from scheduler.planning.model import ClusterView
from scheduler.planning.placement import Landscape, Placed, place


def crowded(view: ClusterView, app: App) -> str:
    """The debt in words; "" when there is none, or when nobody else may take a replica."""
    placed = [assignment for assignment in view.assignments.values() if assignment.app == app.name]
    nodes = {assignment.node for assignment in placed}
    if app.state is not ReleaseState.STABLE or len(placed) < 2 or len(nodes) != 1:
        return ""
    manifests = {key: decode_manifest(release.manifest) for key, release in view.releases.items()}
    manifest = manifests[app.name, app.current]
    if manifest.spread is Spread.NONE:
        return ""
    landscape = Landscape(view, {key: each.resources for key, each in manifests.items()})
    landscape.set_staying(app.name, placed[1:])
    bundle = view.releases[app.name, app.current].bundle
    best = place(landscape, Wish(app.name, app.current, bundle, manifest))
    if not isinstance(best, Placed) or best.node in nodes:
        return ""
    name = view.members[placed[0].node].name
    return f"all {len(placed)} replicas run on {name}, a single point of failure; deploy again to spread them"
