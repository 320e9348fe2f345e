"""Takes a snapshot of an app's volumes before a release or a rollback."""

from __future__ import annotations

import trio

from consensus.ledger.features.volume_records import AppVolumes, Reason
from daemon.apps.volumes.warnings import absence, current_view, is_up, specs_of
from daemon.base.clock import deadline_in
from daemon.cluster.remote_errors import by_name
from daemon.deploys.components import AppComponents
from mesh.errors import DeadlineError, FreecloudError, UnavailableError
from scheduler.manifest.manifest import Manifest

RELEASE_SNAPSHOT_S = 120.0
REQUIRED_SNAPSHOT_S = 3600.0
"""For a change that does not start without its snapshot, and would otherwise be impossible with a large volume."""


def require_volume_node(services: AppComponents, record: AppVolumes) -> None:
    view = current_view(services)
    if not is_up(view, record.node):
        raise UnavailableError(f"{view.name_of(record.node)} {absence(view, record.node) or 'is not reachable'}")


async def take_snapshot(services: AppComponents, record: AppVolumes, reason: Reason, limit_s: float) -> int:
    require_volume_node(services, record)
    with trio.move_on_after(limit_s):
        try:
            return await services.volumes.snapshot(record.app, reason, deadline=deadline_in(limit_s + 1))
        except FreecloudError as error:
            raise by_name(services, error) from error
    raise DeadlineError(f"it took longer than {limit_s:g} s")


def needs_snapshot(services: AppComponents, app: str) -> bool:
    """Check whether a new release should be preceded by a snapshot. It may use volumes that are unused now."""
    record, specs = services.ledger.state.volumes.apps.get(app), specs_of(current_view(services), app)
    return record is not None and any(each.name not in specs or specs[each.name].snapshot_s for each in record.volumes)


async def snapshot_before_release(services: AppComponents, app: str) -> tuple[int, str]:
    """Return the number of a new snapshot, or 0 and a warning. A failure must not keep a user from deploying a fix."""
    if (record := services.ledger.state.volumes.apps.get(app)) is None:
        return 0, ""
    try:
        return await take_snapshot(services, record, Reason.DEPLOY, RELEASE_SNAPSHOT_S), ""
    except FreecloudError as error:
        return 0, snapshot_warning(app, error, is_required=False)


def snapshot_warning(app: str, error: FreecloudError, *, is_required: bool) -> str:
    cause = f"{error.what}: {error.why}" if error.why else error.what
    if is_required:
        return f"cannot take a snapshot of the volumes of {app}: {cause}"
    return f"continuing without a new snapshot of the volumes: {cause}"


async def snapshot_before_rollback(services: AppComponents, manifest: Manifest) -> tuple[int, list[str]]:
    """Take a snapshot before a rollback to this manifest. Return its number or 0, and warnings."""
    owner = manifest.volume_app or manifest.name
    if not needs_snapshot(services, owner):
        return 0, []
    number, warning = await snapshot_before_release(services, owner)
    return number, [warning] if warning else []
