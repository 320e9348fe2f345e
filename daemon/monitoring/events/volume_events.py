"""Describes a change of the volumes in the cluster state as an event."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from consensus.ledger.features.volume_records import AppVolumes, Leftover, OperationKind, Reason, VolumeOperation
from consensus.ledger.features.volumes import VolumesState
from daemon.base.clock import when
from mesh.names import NodeId

ROUTINE = (Reason.SCHEDULE, Reason.CHANGE, Reason.CHECKPOINT)
"""Snapshots for these reasons get no event."""

WORDS = {
    OperationKind.MOVE: ("moving", "moved", "to"),
    OperationKind.RESTORE: ("restoring", "restored", "on"),
    OperationKind.IMPORT: ("importing", "imported", "on"),
    OperationKind.RECOVER: ("recovering", "recovered", "on"),
    OperationKind.CONVERT: ("converting", "converted", "on"),
}


def volume_event(
    before: Mapping[str, AppVolumes], after: VolumesState, name_of: Callable[[NodeId], str]
) -> tuple[str, str] | None:
    """Return the kind and the text for one applied entry. Scheduled snapshots and reports of sizes have none."""
    app = next((app for app in {*before, *after.apps} if before.get(app) is not after.apps.get(app)), None)
    if app is None:
        return None
    old, new = before.get(app), after.apps.get(app)
    was, now = (None if each is None else each.operation or _requested_move(each) for each in (old, new))
    if was is None and now is not None:
        return f"volume.{WORDS[now.kind][0]}", _describe(app, now, name_of) + " (automatic)" * now.is_automatic
    outcome = None if was is None else after.outcome(was.id)
    if (outcome is None or outcome.error) and old and new and (event := _members_event(old, new, name_of)):
        return event
    if was is not None and outcome is not None:
        if outcome.error:
            return "volume.failed", f"{WORDS[was.kind][0]} {_describe(app, was, name_of)}: {outcome.error}"
        return f"volume.{WORDS[was.kind][1]}", _describe(app, was, name_of)
    had, has = ({f"{app}/{volume.name}" for volume in each.volumes} if each else set() for each in (old, new))
    if had - has:
        return "volume.removed", ", ".join(sorted(had - has))
    assert new is not None
    if old is None or has - had:
        return "volume.created", f"{', '.join(sorted(has - had))} on {name_of(new.node)}"
    if new.next_snapshot > old.next_snapshot and (last := new.snapshots[-1]).reason not in ROUTINE:
        return "volume.snapshot", f"{app}: snapshot {last.number} ({last.reason.value})"
    if new.problem and new.problem != old.problem:
        return "volume.problem", f"{app}: {new.problem}"
    return None


def _requested_move(record: AppVolumes) -> VolumeOperation | None:
    return None if record.replication is None else record.replication.move


def _members_event(old: AppVolumes, new: AppVolumes, name_of: Callable[[NodeId], str]) -> tuple[str, str] | None:
    """Describe a new primary, or a change of the standbys."""
    before, after = old.replication, new.replication
    if before is None or after is None or [each.id for each in before.chain] == [each.id for each in after.chain]:
        return None
    reason = f" ({after.reason})" if after.reason else ""
    if before.primary.id != after.primary.id:
        return "volume.promoted", f"{new.app}: the store on {name_of(new.node)} is the primary{reason}"
    standbys = ", ".join(name_of(each.node) for each in after.replicas) or "none"
    return "volume.standbys", f"{new.app}: {standbys}{reason}"


def set_aside_events(
    before: Sequence[Leftover], after: VolumesState, name_of: Callable[[NodeId], str]
) -> Iterator[tuple[str, str]]:
    """Yield an event for each replica whose files one applied entry has set aside."""
    if after.leftovers is before:
        return
    known = {each.folder for each in before}
    for each in after.leftovers:
        if each.expires_ms and each.folder not in known:
            what = f"{name_of(each.node)} keeps files that {each.app} wrote outside its volumes"
            export = f"freecloud volumes export {each.app}/{each.name} --set-aside {each.folder}"
            yield "volume.set-aside", f"{what} until {when(each.expires_ms)}; save them with `{export}`"


def _describe(app: str, operation: VolumeOperation, name_of: Callable[[NodeId], str]) -> str:
    names = ", ".join(f"{app}/{name}" for name in operation.names)
    if operation.kind is OperationKind.MOVE and operation.is_replicated:
        return f"{names} into the store on {name_of(operation.target)}"
    source = f" from snapshot {operation.snapshot}" if operation.snapshot else ""
    return f"{names}{source} {WORDS[operation.kind][2]} {name_of(operation.target)}"
