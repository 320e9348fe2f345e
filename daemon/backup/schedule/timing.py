"""When a scheduled backup runs, and on which node. No I/O.

Every trusted node runs a `Timer`. A node runs a backup only after it has written its claim into the record with
compare-and-set, so nodes that disagree about the time or about who is alive still make one backup.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from daemon.backup.schedule.records import Failure, Record, Run, Schedule, Success, Verification
from mesh.dataclass import dataclass
from scheduler.manifest.schedule import next_slot

MINUTE_MS, HOUR_MS = 60_000, 3_600_000
RETRY_FIRST_MS, RETRY_MAX_MS = 30_000, HOUR_MS
TURN_MS = 30_000
"""Each node waits this much longer than the one before it in line."""
SETTLE_MS = 15_000
"""A node that has just started waits this long before it makes up a run, so that the other nodes can return."""
LOST_AFTER_MS = 15_000
"""A run counts as failed once its node has been seen down for this long."""
RUN_MS_MAX = 72 * HOUR_MS
SLOW_RUN_MS = 6 * HOUR_MS
OVERDUE_MS = 15 * MINUTE_MS
"""A run that no node has claimed for this long is overdue, and counts as failed if a user asked for it."""
LOOK_MS, WATCH_MS = MINUTE_MS, 3_000
"""The longest sleep, because the clock may jump, and the one while another node runs a backup."""
VERIFY_MS = 7 * 24 * HOUR_MS
NEVER_MS = 253_370_764_800_000
MESSAGE_CHARS_MAX = 600


@dataclass(frozen=True, slots=True)
class Step:
    again_ms: int
    change: Record | None = None  # replaces the record if that is unchanged; a `run` in it is this node's claim


class Timer:
    """Decides when this node starts a scheduled backup, and when it marks an unfinished backup as failed.

    `step` is not called while this node is making a backup.
    """

    def __init__(self, me: str, started_ms: int) -> None:
        self._me, self._started_ms = me, started_ms
        self._absent: tuple[Run, int] | None = None

    def step(self, now_ms: int, record: Record, living: Collection[str], candidates: Sequence[str]) -> Step:
        """Decide on the next change. `candidates` are the living nodes that can run a backup, the preferred first."""
        if record.is_paused:
            return Step(now_ms + LOOK_MS)
        if record.run is not None:
            return self._watch(now_ms, record, record.run, living)
        line = _line(record, living, candidates)
        if self._me not in line:
            if record.requested_ms and now_ms > record.requested_ms + OVERDUE_MS:
                cause = f"the requested backup did not start within {OVERDUE_MS // MINUTE_MS} minutes"
                return Step(now_ms, finished(record, Failure(record.schedule.node or self._me, now_ms, cause)))
            return Step(now_ms + LOOK_MS)
        turn_ms = TURN_MS * line.index(self._me)
        start_ms = record.due_ms + turn_ms
        if record.due_ms > slot_after(record.schedule, now_ms + HOUR_MS):  # a clock that was far ahead set it
            start_ms = now_ms
        elif record.due_ms < self._started_ms <= now_ms:
            start_ms = max(start_ms, self._started_ms + SETTLE_MS)
        if record.requested_ms:  # the first in line does not wait, even if its clock is behind
            start_ms = min(start_ms, record.requested_ms + turn_ms if turn_ms else now_ms)
        if now_ms < start_ms:
            return Step(min(start_ms, now_ms + LOOK_MS))
        return Step(now_ms, replace(record, run=Run(self._me, now_ms), requested_ms=0))

    def _watch(self, now_ms: int, record: Record, run: Run, living: Collection[str]) -> Step:
        if run.node in living:
            self._absent = None
        elif self._absent is None or self._absent[0] != run:
            self._absent = run, now_ms
        if run.node == self._me:
            cause = "the backup was interrupted, probably by a restart of the node"
        elif self._absent is not None and now_ms - self._absent[1] >= LOST_AFTER_MS:
            cause = "the node went down during the backup"
        elif now_ms - run.started_ms > RUN_MS_MAX + HOUR_MS:
            cause = "the node never reported a result"
        else:
            return Step(now_ms + WATCH_MS)
        return Step(now_ms, finished(record, Failure(run.node, now_ms, cause)))


def begun(schedule: Schedule, old: Record | None) -> Record:
    """Make the record of a new schedule. It keeps the last success if the destination is the same."""
    due_ms = slot_after(schedule, schedule.set_ms) if schedule.cron else schedule.set_ms
    is_same = old is not None and (old.schedule.location, old.schedule.settings) == (
        schedule.location,
        schedule.settings,
    )
    if old is None or not is_same:
        return Record(schedule, due_ms)
    is_same_repository = (schedule.incremental, schedule.key) == (old.schedule.incremental, old.schedule.key)
    return Record(schedule, due_ms, success=old.success, verification=old.verification if is_same_repository else None)


def retimed(record: Record, schedule: Schedule, now_ms: int) -> Record:
    """Give a record other times or another retention. It keeps its results, and a run that is due or in progress."""
    old = record.schedule
    if (schedule.every_s, schedule.cron, schedule.timezone) == (old.every_s, old.cron, old.timezone):
        return replace(record, schedule=schedule)
    last = record.run or record.success
    schedule = replace(schedule, set_ms=min(last.started_ms, now_ms) if last else now_ms)
    if schedule.cron:
        due_ms = slot_after(schedule, now_ms)
    else:  # an interval counts from the last backup
        due_ms = max(slot_after(schedule, schedule.set_ms), now_ms) if last else now_ms
    if record.failures or record.due_ms <= now_ms:
        due_ms = min(due_ms, record.due_ms)
    return replace(record, schedule=schedule, due_ms=due_ms)


def should_verify(record: Record, now_ms: int) -> bool:
    """Return whether a run must verify, because the last verification failed or the next run would be too late."""
    if (last := record.verification) is None or last.at_ms > now_ms:
        return True
    is_requested = now_ms < record.due_ms
    if last.error and (is_requested or not last.is_partial):  # a load stays partial until a user changes the database
        return True
    return slot_after(record.schedule, now_ms) > last.at_ms + VERIFY_MS


def requested(record: Record, now_ms: int) -> Record | None:
    """Ask for one run outside the schedule. Return None if a run is in progress or already requested."""
    return None if record.run or record.requested_ms else replace(record, requested_ms=now_ms)


def finished(
    record: Record, result: Success | Failure, marker: str = "", verification: Verification | None = None
) -> Record:
    """End the run. One success makes up for all missed slots, and a retry never comes after the next slot."""
    if isinstance(result, Success):
        due_ms = slot_after(record.schedule, max(result.ended_ms, result.started_ms))
        if result.started_ms < record.due_ms and not record.failures:  # a requested run takes no slot's place
            due_ms = min(due_ms, record.due_ms)
        record = replace(record, verification=verification or record.verification)
        schedule = replace(record.schedule, marker=record.schedule.marker or marker)
        return replace(record, schedule=schedule, due_ms=due_ms, failures=0, run=None, success=result)
    pause_ms = min(RETRY_FIRST_MS << min(record.failures, 20), RETRY_MAX_MS)
    due_ms = min(result.at_ms + pause_ms, slot_after(record.schedule, result.at_ms))
    failure = replace(result, message=result.message[:MESSAGE_CHARS_MAX])
    return replace(record, due_ms=due_ms, failures=record.failures + 1, run=None, failure=failure, requested_ms=0)


def slot_after(schedule: Schedule, at_ms: int) -> int:
    if schedule.cron:
        slot_s = next_slot(schedule.cron, at_ms / 1000, schedule.timezone)
        return NEVER_MS if slot_s is None else slot_s * 1000
    every_ms = schedule.every_s * 1000
    return at_ms + every_ms - (at_ms - schedule.set_ms) % every_ms


def is_overdue(record: Record, now_ms: int) -> bool:
    return record.run is None and now_ms > record.due_ms + OVERDUE_MS


def is_too_slow(record: Record, now_ms: int) -> bool:
    """Return whether the run in progress has lasted for hours, and has kept the next one from starting."""
    if record.run is None:
        return False
    started_ms = record.run.started_ms
    return now_ms > max(started_ms + SLOW_RUN_MS, slot_after(record.schedule, started_ms) + OVERDUE_MS)


def _line(record: Record, living: Collection[str], candidates: Sequence[str]) -> list[str]:
    """Order the nodes. The one that succeeded last is first, but after a failure the next one gets its turn."""
    if record.schedule.node:
        return [record.schedule.node] if record.schedule.node in living else []
    last = record.failure if record.failures else record.success
    if last is None or last.node not in candidates:
        return list(candidates)
    first = candidates.index(last.node) + (1 if record.failures else 0)
    return [*candidates[first:], *candidates[:first]]
