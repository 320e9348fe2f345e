"""Imports a project's folders into new volumes, before any of its services uses them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import PurePosixPath
from typing import TYPE_CHECKING

from consensus.ledger.features.volume_records import for_volumes
from daemon.apps.projects.archives import is_within, part_of
from daemon.apps.volumes.requests import plan_import
from daemon.apps.volumes.warnings import current_view
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.volume_progress import Progress
from daemon.documents.volumes import VolumeProgress
from mesh.errors import RefusedError
from mesh.names import NodeId
from scheduler.manifest.manifest import Manifest, Spread
from scheduler.planning.filters import PlacementRequest
from scheduler.planning.model import ClusterView
from scheduler.planning.placement import Placed, landscape_of, place

if TYPE_CHECKING:
    from daemon.apps.compose.plan import Import


async def upload_from_bundle(services: AppComponents, bundle: str, folder: str) -> str:
    """Store one folder of a bundle as an archive for an import, and return its id."""

    def new_name(path: str) -> str | None:
        return str(PurePosixPath(path).relative_to(folder)) if is_within(path, [folder]) else None

    async with part_of(services.bundles, bundle, new_name) as pieces:
        return await services.volumes.put_upload(pieces, for_containers=True)


async def import_folder(
    services: AppComponents, wanted: Import, upload: str, manifest: Manifest, show: Callable[[str], Awaitable[None]]
) -> list[str]:
    """Create a volume from an upload, on a node that can run the manifest. Return warnings."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    view = current_view(services)
    node = None if wanted.app in view.volumes else _node_for(view, manifest)
    begin = plan_import(view, wanted.app, wanted.volume, create=True, prefer=node, size_bytes=0, has_owners=True)
    begin = replace(begin, operation=replace(begin.operation, upload=upload))
    await services.ledger.propose(for_volumes(begin), deadline=change_deadline(services))
    progress = Progress(services, begin.app, "import", begin.operation.names, begin.operation.target)

    async def relay(line: VolumeProgress) -> None:
        await show(line["text"])

    await progress.follow(begin).produce(relay)
    return progress.line["warnings"]


def _node_for(view: ClusterView, manifest: Manifest) -> NodeId | None:
    """Choose the node for an app's first volume. A running app stays where it is."""
    if any(each.app == manifest.name for each in view.assignments.values()):
        return None
    answer = place(landscape_of(view), PlacementRequest(manifest.name, 0, "", replace(manifest, spread=Spread.NONE)))
    if not isinstance(answer, Placed):
        raise RefusedError(f"no node can take the volumes of {manifest.name}", why=str(answer), code="volume.no-node")
    return answer.node
