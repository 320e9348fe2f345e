"""Predicts where the services of a project would run, each with the earlier ones in place. No I/O."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.records import ReleaseState
from mesh.dataclass import dataclass
from scheduler.manifest.manifest import Manifest
from scheduler.planning.dry_run import forecast_deploy
from scheduler.planning.model import ClusterView


@dataclass(frozen=True, slots=True)
class Placement:
    nodes: tuple[str, ...] = ()  # the name of each replica's node
    obstacle: str = ""  # why the release would not be placed in full


def try_placement(view: ClusterView, manifests: Mapping[str, Manifest]) -> dict[str, Placement]:
    """Return the placement of each service. The manifests are in the order of their deployment."""
    found = {}
    for service, manifest in manifests.items():
        forecast = forecast_deploy(view, manifest)
        if (after := forecast.after) is None:  # the app is stopped, or has too many replicas to follow
            found[service] = Placement()
            continue
        app = after.apps[manifest.name]
        placed = [each for each in after.assignments.values() if (each.app, each.release) == (app.name, app.current)]
        nodes = tuple(sorted(after.name_of(each.node) for each in placed))
        if app.state is ReleaseState.STABLE or (placed and len(placed) >= app.replicas):
            found[service], view = Placement(nodes), after
        else:
            found[service] = Placement(nodes, forecast.reasons[-1] if forecast.reasons else "no node can take it")
    return found
