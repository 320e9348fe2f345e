"""Chooses the snapshots of an app's volumes that are kept."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.volume_records import AppVolumes, Reason

DAY_MS = 24 * 3600 * 1000
RECENT, DAYS = 8, 7
PROTECTED = {Reason.MANUAL: DAYS, Reason.DEPLOY: DAYS, Reason.RESTORE: DAYS, Reason.CHECKPOINT: DAYS + 1}
"""The days for which a snapshot with one of these reasons is kept."""

PROTECTED_MAX = 30
"""For each of these reasons, so that frequent deploys cannot displace the snapshots that a user took."""

CHANGES = 5
"""Snapshots after a change can come every minute. They are counted apart, so that they displace no other."""


def outlives(reason: Reason, earlier: Reason) -> bool:
    """Return whether a snapshot for this reason can be kept longer than an equal one for the earlier reason."""
    return reason in PROTECTED or (earlier is Reason.CHANGE and reason is not Reason.CHANGE)


def with_retention(record: AppVolumes, now_ms: int) -> AppVolumes:
    """Keep the latest snapshots, the last one of each of several days, recent protected ones, and those in use."""
    snapshots = record.snapshots
    kept = {volume.snapshot for volume in record.volumes}
    kept.update([each.number for each in snapshots if each.reason is not Reason.CHANGE][-RECENT:])
    kept.update([each.number for each in snapshots if each.reason is Reason.CHANGE][-CHANGES:])
    for volume in record.volumes:
        daily = {each.created_ms // DAY_MS: each.number for each in snapshots if each.part(volume.name)}
        kept.update(list(daily.values())[-DAYS:])
    for reason, days in PROTECTED.items():
        recent = [each for each in snapshots if each.reason is reason and now_ms - each.created_ms < days * DAY_MS]
        kept.update(each.number for each in recent[-PROTECTED_MAX:])
    if record.operation is not None:
        kept.add(record.operation.snapshot)
    return replace(record, snapshots=tuple(each for each in snapshots if each.number in kept))


def outlasts(record: AppVolumes, number: int, more: int, now_ms: int) -> bool:
    """Check whether a snapshot is still kept after this many more have been taken."""
    last = record.snapshots[-1]
    if last.reason is Reason.CHANGE:
        last = replace(last, reason=Reason.SCHEDULE)
    taken = (replace(last, number=last.number + count, created_ms=now_ms) for count in range(1, more + 1))
    return with_retention(replace(record, snapshots=(*record.snapshots, *taken)), now_ms).snapshot(number) is not None
