"""Decides what the cluster state asks of a member process, and describes the process to the leader. No I/O."""

from __future__ import annotations

from consensus.ledger.features.volume_records import Replication
from scheduler.replication.model import UNKNOWN_END, State
from scheduler.replication.volume_model import StoreReport
from scheduler.volumes.member.control import PRIMARY, Duty, Status

STALLED_S = 1.0
"""A standby that leaves a frame unacknowledged for this long is reported."""

HANGS_S = 10.0
"""A primary whose disk takes this long for one sync has failed."""


def duty_of(replication: Replication, member_id: str) -> Duty:
    """Return a member's duty, without a lease."""
    if replication.primary.id != member_id:
        return Duty(replication.epoch, is_cut_off=replication.is_cut_off)
    return Duty(
        replication.epoch,
        standbys=tuple(each.id for each in replication.replicas),
        joiners=() if replication.joiner is None else (replication.joiner.id,),
        is_alone=replication.is_alone,
        is_cut_off=replication.is_cut_off,
    )


def stalled_followers(status: Status, previous: Status) -> tuple[str, ...]:
    """Return the followers that do not stream, or have acknowledged nothing since a primary's previous status."""
    before = {each.id: each.synced for each in previous.followers}
    waited_for = status.last[1] if status.waiting_s >= STALLED_S else previous.last[1]
    stuck = {each.id for each in status.followers if each.synced == before.get(each.id) and each.synced < waited_for}
    return tuple(each.id for each in status.followers if each.id in stuck or not each.is_streaming)


def report_of(app: str, status: Status, previous: Status) -> StoreReport:
    """Describe a process that answers, from its last two statuses."""
    is_primary = status.role == PRIMARY
    is_final = status.is_cut_off and status.is_complete and not is_primary
    return StoreReport(
        app,
        status.member_id,
        State.RUNNING,
        status.epoch,
        is_primary=is_primary,
        is_streaming=status.is_streaming and status.is_complete,
        position=status.last[1],
        end=status.last if is_final else UNKNOWN_END,
        is_incomplete=not status.is_complete,
        is_newer=status.is_newer,
        has_failed=is_primary and status.stalled_s >= HANGS_S,
        stalled=stalled_followers(status, previous),
        damaged=(status.member_id,) if status.damage else (),
        problem=status.damage,
        outrun=tuple(each.id for each in status.followers if each.is_outrun),
    )
