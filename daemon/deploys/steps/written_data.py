"""Keeps the data in the folders of an app's replicas before a release, a rollback or a drain replaces them."""

from __future__ import annotations

from collections.abc import Sequence

from consensus.ledger.records import Assignment
from daemon.apps.volumes.messages import KeptFiles
from daemon.apps.volumes.written_data import NAME_CHARACTERS_MAX, NAMES_MAX
from daemon.cluster.remote_errors import by_name
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.consent import DETACHES_DATA
from mesh.errors import FailedError, FreecloudError, MissingError, RefusedError, UnavailableError, UpgradeNeeded
from mesh.levels import GATE
from mesh.names import NodeId
from scheduler.manifest.found_volumes import volume_obstacle
from scheduler.manifest.image_volumes import gives_up_files, mounted_paths, own_volume_obstacle
from scheduler.manifest.manifest import Manifest, VolumeSpec
from scheduler.planning.scaling import replicas_at_first

KEEPING_LEVEL = 31
"""The feature level from which nodes report an app's data and add volumes for it."""


async def keep_written_data(
    services: AppComponents, app: str, successor: Manifest | None = None, *, node: NodeId | None = None
) -> list[str]:
    """Give a volume to the data that an app has written outside its volumes. Return what the owner should know.

    This may change the app's current release, so a draft must be made again.

    Args:
        successor: The manifest of the release that replaces the replicas, if it is not the current one.
        node: Look only at the replicas there.

    Raises:
        RefusedError: There is such data, and the app cannot have a volume, or none until an upgrade is finished.
    """
    known = services.ledger.state.apps.get(app)
    replicas = [each for each in services.volumes.written.replicas_of(app) if node in (None, each.node)]
    if known is None:
        return []
    if not replicas:
        return await keep_layer_data(services, app, node=node) if successor is None else []
    current = services.scheduler.manifest_of(app)
    manifest = successor or current
    if manifest.discards_files:
        return []
    if not GATE.allows(KEEPING_LEVEL):
        return await _refuse_data(services, replicas)
    wanted = _new_volumes(manifest, current)
    if manifest.installation is not None and not wanted:  # a catalog entry states its volumes
        return []
    count = known.replicas if successor is None else replicas_at_first(known, successor, current)
    obstacle, notices = volume_obstacle(manifest, count), list[str]()
    if not obstacle:
        notices += (await _ask(services, replicas.pop(0), notices, wanted)).added
    for replica in replicas:
        found = await _ask(services, replica, notices, None)
        if found.count and obstacle:
            raise _refusal(app, replica, found, obstacle)
        if found.count:
            notices.append(
                f"replica {replica.replica_id} has also written {_names(found)}; see `freecloud volumes list`"
            )
    return notices


async def keep_layer_data(
    services: AppComponents,
    app: str,
    successor: Manifest | None = None,
    *,
    node: NodeId | None = None,
    may_detach: bool = False,
) -> list[str]:
    """Do the work of `keep_written_data` for an app's containers. It skips the paths that the successor mounts.

    Args:
        may_detach: The owner has agreed to leave behind what cannot get a volume.
    """
    everywhere = services.volumes.written.replicas_of(app, containers=True)
    replicas = [each for each in everywhere if node in (None, each.node)]
    if not replicas or not GATE.allows(KEEPING_LEVEL):
        return []
    current = services.scheduler.manifest_of(app)
    manifest, ignored = successor or current, list[str]()
    if manifest.discards_files or manifest.installation is not None:  # a catalog entry states its volumes
        return []
    if manifest.container is None:
        obstacle = "a process app cannot start with a container's files"
    elif gives_up_files(manifest):
        return []
    else:
        known, ignored = services.ledger.state.apps[app], mounted_paths(manifest)
        count = known.replicas if successor is None else replicas_at_first(known, successor, current)
        obstacle = own_volume_obstacle(manifest, max(count, len(everywhere))) or own_volume_obstacle(current, 1)
    notices = list[str]()
    if not obstacle:
        try:
            notices += (await _ask(services, replicas[0], notices, (), ignored)).added
        except FailedError as error:
            if not may_detach:
                raise
            notices.append(f"warning: {error.what}, so they are only set aside: {error.why}")
    elif not may_detach and not current.discards_files:
        for replica in replicas:
            if (found := await _ask(services, replica, notices, None, ignored)).count:
                if successor is None:  # a rollback or a drain has no option for consent
                    raise _refusal(app, replica, found, obstacle)
                raise _detaching(replica, found, obstacle)
    return notices


async def check_replicas_may_end(services: AppComponents, app: str) -> None:
    """Refuse to end the replicas of an app with data during an upgrade, when the nodes cannot keep it for the app."""
    if not GATE.allows(KEEPING_LEVEL):
        await _refuse_data(services, services.volumes.written.replicas_of(app))


async def _refuse_data(services: AppComponents, replicas: Sequence[Assignment]) -> list[str]:
    """Raise UpgradeNeeded if a replica has written data. Return a warning for each one that cannot be checked."""
    from daemon.apps.volumes.upgrade_look import find_data

    notices = []
    for replica in replicas:
        try:
            data = await find_data(services, services.runner, replica)
        except (MissingError, UnavailableError) as error:
            notices.append(_unchecked(services, replica, error))
            continue
        except (FailedError, OSError) as error:
            raise _unfinished(f"replica {replica.replica_id} may have data that no volume keeps: {error}") from error
        if data:
            names = tuple(ascii(path[:NAME_CHARACTERS_MAX]) for path in data[:NAMES_MAX])
            raise _unfinished(_has_written(replica, KeptFiles(names=names, count=len(data))))
    return notices


def _unfinished(what: str) -> UpgradeNeeded:
    return UpgradeNeeded(
        what,
        why="the nodes cannot keep it for the app until every trusted node is upgraded",
        hint="finish the upgrade; `freecloud status` names the nodes that hold it back",
    )


def _new_volumes(manifest: Manifest, current: Manifest) -> list[VolumeSpec]:
    if manifest.container is not None:
        return []
    return [each for each in manifest.volumes if each.name not in current.volume_names]


async def _ask(
    services: AppComponents,
    replica: Assignment,
    notices: list[str],
    wanted: Sequence[VolumeSpec] | None,
    ignored: Sequence[str] = (),
) -> KeptFiles:
    """Ask about one replica, and only look if `wanted` is None. A silent node keeps the files when the replica ends."""
    try:
        may_keep = wanted is not None
        return await services.volumes.written.ask(replica, may_keep=may_keep, wanted=wanted or (), ignored=ignored)
    except UnavailableError as error:
        notices.append(_unchecked(services, replica, error))
        return KeptFiles()
    except FreecloudError as error:
        raise by_name(services, error) from error


def _unchecked(services: AppComponents, replica: Assignment, error: FreecloudError) -> str:
    cause = by_name(services, error).what
    return f"warning: cannot check which files replica {replica.replica_id} has written: {cause}"


def _has_written(replica: Assignment, found: KeptFiles) -> str:
    return f"replica {replica.replica_id} has written data that no volume keeps: {_names(found)}"


def _refusal(app: str, replica: Assignment, found: KeptFiles, obstacle: str) -> RefusedError:
    return RefusedError(
        _has_written(replica, found),
        why=obstacle,
        hint=(
            f"to keep it, run {app} as one replica on a trusted node; "
            f"if the files may go, set `volumes: {{}}` in app.yaml or with `freecloud apps set {app} 'volumes={{}}'`"
        ),
        code="app.local-data",
    )


def _detaching(replica: Assignment, found: KeptFiles, obstacle: str) -> RefusedError:
    return RefusedError(
        "the release would leave data behind",
        why=f"{_has_written(replica, found)}; {obstacle}",
        hint="give the files a volume, or consent with --detach-data (API: detach_data) or `volumes: {}`",
        code=DETACHES_DATA,
    )


def _names(found: KeptFiles) -> str:
    names, more = ", ".join(found.names), found.count - len(found.names)
    return f"{names} and {more} more" if more else names
