"""Keeps the data in the folders of an app's replicas before a release, a rollback or a drain replaces them."""

from __future__ import annotations

from collections.abc import Sequence

from consensus.ledger.records import Assignment
from daemon.apps.volumes.messages import KeptFiles
from daemon.cluster.remote_errors import by_name
from daemon.deploys.components import AppComponents
from mesh.errors import FreecloudError, RefusedError, UnavailableError, UpgradeNeeded
from mesh.names import NodeId
from scheduler.manifest.found_volumes import volume_obstacle
from scheduler.manifest.manifest import Manifest, VolumeSpec
from scheduler.planning.scaling import replicas_at_first


async def keep_written_data(
    services: AppComponents, app: str, successor: Manifest | None = None, *, node: NodeId | None = None
) -> list[str]:
    """Give a volume to the data that an app has written outside its volumes. Return what the owner should know.

    This may change the app's current release, so a draft must be made again.

    Args:
        successor: The manifest of the release that replaces the replicas, if it is not the current one.
        node: Look only at the replicas there.

    Raises:
        RefusedError: There is such data, and the app cannot have a volume.
    """
    known = services.ledger.state.apps.get(app)
    replicas = [each for each in services.volumes.written.replicas_of(app) if node in (None, each.node)]
    if known is None or not replicas:
        return []
    current = services.scheduler.manifest_of(app)
    manifest = successor or current
    if manifest.discards_files:
        return []
    count = known.replicas if successor is None else replicas_at_first(known, successor, current)
    obstacle, notices = volume_obstacle(manifest, count), list[str]()
    if not obstacle:
        notices += (await _ask(services, replicas.pop(0), notices, _new_volumes(manifest, current))).added
    for replica in replicas:
        found = await _ask(services, replica, notices, None)
        if found.count and obstacle:
            raise _refusal(app, replica, found, obstacle)
        if found.count:
            notices.append(
                f"replica {replica.replica_id} has also written {_names(found)}; see `freecloud volumes list`"
            )
    return notices


def _new_volumes(manifest: Manifest, current: Manifest) -> list[VolumeSpec]:
    if manifest.container is not None:
        return []
    return [each for each in manifest.volumes if each.name not in current.volume_names]


async def _ask(
    services: AppComponents, replica: Assignment, notices: list[str], wanted: Sequence[VolumeSpec] | None
) -> KeptFiles:
    """Ask about one replica, and only look if `wanted` is None. A silent node keeps the files when the replica ends."""
    try:
        return await services.volumes.written.ask(replica, may_keep=wanted is not None, wanted=wanted or ())
    except (UnavailableError, UpgradeNeeded) as error:
        cause = by_name(services, error).what
        notices.append(f"warning: cannot check which files replica {replica.replica_id} has written: {cause}")
        return KeptFiles()
    except FreecloudError as error:
        raise by_name(services, error) from error


def _refusal(app: str, replica: Assignment, found: KeptFiles, obstacle: str) -> RefusedError:
    return RefusedError(
        f"replica {replica.replica_id} has written data that no volume keeps: {_names(found)}",
        why=obstacle,
        hint=(
            f"to keep it, run {app} as one replica on a trusted node; "
            f"if the files may go, set `volumes: {{}}` in app.yaml or with `freecloud apps set {app} 'volumes={{}}'`"
        ),
        code="app.local-data",
    )


def _names(found: KeptFiles) -> str:
    names, more = ", ".join(found.names), found.count - len(found.names)
    return f"{names} and {more} more" if more else names
