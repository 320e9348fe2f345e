"""The part of a takeover that continues the lost node's volumes from their last complete snapshots."""

from __future__ import annotations

from collections.abc import Iterator

from consensus.ledger.features.volume_records import AppVolumes, DropSnapshots
from consensus.ledger.features.volumes import without_snapshots
from daemon.api.replacement.volumes import cancel_operation, plan_operation, propose_change, recover_volumes
from daemon.api.services import Services
from daemon.api.takeover.files import system_objects
from daemon.apps.volumes.repositories import BUCKET, REPOSITORIES
from daemon.apps.volumes.warnings import current_view
from daemon.base.clock import when
from daemon.documents.recovery import TakeoverData
from mesh.dataclass import dataclass
from mesh.errors import RefusedError
from mesh.levels import GATE
from scheduler.volumes.tools.worker.restic import EMPTY

DROP_LEVEL = 31


@dataclass(frozen=True, slots=True)
class Survey:
    """What this node has of one app's snapshots."""

    record: AppVolumes
    incomplete: tuple[int, ...]  # the numbers of the snapshots that cannot be restored
    unreadable: tuple[str, ...]  # the paths of the repository's objects whose chunks are missing

    @property
    def remaining(self) -> AppVolumes:
        return without_snapshots(self.record, self.incomplete)


async def survey(services: Services, record: AppVolumes) -> Survey:
    """Find the complete snapshots. restic writes a snapshot's own file last, and it can need any earlier file."""
    written: dict[str, int] = {}
    unreadable: dict[str, int] = {}
    async for path, stored, is_here in system_objects(services, BUCKET, f"{REPOSITORIES}{record.repository}/"):
        if not is_here:
            unreadable[path] = stored.modified_ms
        elif path.startswith("snapshots/"):
            written[path.removeprefix("snapshots/")] = stored.modified_ms
    complete = {id_ for id_, at_ms in written.items() if all(at_ms < lost_ms for lost_ms in unreadable.values())}
    complete.add(EMPTY)
    incomplete = (each.number for each in record.snapshots if any(p.restic_id not in complete for p in each.parts))
    return Survey(record, tuple(incomplete), tuple(unreadable))


def obstacle(services: Services, found: Survey) -> str:
    """Say why an app's volumes cannot continue on this node, or return ""."""
    for before, after in zip(found.record.volumes, found.remaining.volumes, strict=True):
        if before.snapshot and not after.snapshot:
            return f"no snapshot of {found.record.app}/{before.name} has arrived here completely"
    if found.incomplete and not GATE.allows(DROP_LEVEL):
        return "a snapshot has not arrived here completely, and the mesh's upgrade is not finished"
    try:
        plan_operation(current_view(services), found.remaining)
    except RefusedError as error:
        return error.why
    return ""


def describe(found: Survey, why_not: str) -> Iterator[TakeoverData]:
    remaining = found.remaining
    for before, after in zip(found.record.volumes, remaining.volumes, strict=True):
        text = f"continues from snapshot {after.snapshot}"
        if why_not:
            text = f"is not taken over, because {why_not}"
        elif not after.snapshot:
            text = "starts empty, because it has no snapshot"
        elif after.snapshot != before.snapshot:
            text += f", because snapshot {before.snapshot} has not arrived here completely"
        yield {
            "kind": "volume",
            "name": f"{remaining.app}/{after.name}",
            "in_sync_at": None if why_not else when(remaining.saved_ms(after)) or None,
            "taken_over": not why_not,
            "text": text,
        }


async def take_over(services: Services, found: Survey, *, is_resumed: bool) -> str:
    """Recover an app's volumes on this node, and return what was done."""
    await drop_incomplete(services, found, is_resumed=is_resumed)
    return await recover_volumes(services, found.record.app, found.record.node)


async def drop_incomplete(services: Services, found: Survey, *, is_resumed: bool) -> None:
    """Forget the snapshots that cannot be restored, and repair their repository.

    Args:
        is_resumed: An earlier attempt may have deleted the unreadable objects, without repairing the repository.
    """
    record = found.record
    if found.incomplete or found.unreadable:
        await cancel_operation(services, record.app, "its snapshot is incomplete")
    if found.incomplete:
        await propose_change(services, DropSnapshots(record.app, record.epoch, found.incomplete))
    if found.unreadable or (is_resumed and record.operation is None):
        await services.volumes.repair_repository(record, found.unreadable)
