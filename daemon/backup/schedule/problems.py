"""Decides what is wrong with the scheduled backups, for `status`, `backup schedule show` and the alert. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum

from daemon.backup.schedule.records import Record, Verification
from daemon.backup.schedule.timing import is_overdue, is_too_slow
from daemon.base.clock import when
from daemon.monitoring.alerts.findings import (
    AT_ONCE,
    BACKUP_FAILED,
    INCOMPLETE,
    PATIENT,
    PAUSED_AFTER_RESTORE,
    UNVERIFIED,
    WARNING,
    Finding,
)

SEE = "see `freecloud backup schedule show`"
SET_AGAIN = "run `freecloud backup schedule set` on the machine that is to make the backups"
RESUME = "once the original mesh is gone, run `freecloud backup schedule resume`"
VERIFY_AGAIN = (
    "`freecloud backup schedule run` verifies again; if the backup is damaged again, check the disk "
    "and run `freecloud backup schedule set` with a new folder"
)
CORRECT_OBJECTS = (
    "the backup is intact; correct or drop these objects in the database, "
    "and run `freecloud backup schedule run` to verify again"
)
LOAD_AGAIN = "the next backup tries again, or run `freecloud backup schedule run`"

RETRY_PATIENCE = 180
"""The first retry, as after a reboot during a backup, gets hours to succeed."""


class Writer(Enum):
    """The state of the only node that may make the backups."""

    RUNNING = "running"  # also if any node may make them
    ABSENT = "absent"  # restarting, not heard of yet, or part-time and asleep
    DOWN = "down"
    REMOVED = "removed"


def advice_for(writer: Writer, name: str) -> str:
    """Say how backups can continue without their node."""
    return SET_AGAIN if writer is Writer.REMOVED else f"start {name}, or {SET_AGAIN}"


def find_problem(
    record: Record, now_ms: int, writer: Writer, name_of: Callable[[str], str], trouble: str = ""
) -> Finding | None:
    """Return the most serious problem. One that a reboot can cause, and that then ends by itself, is patient.

    Args:
        trouble: Why this node cannot claim a run or record its result.
    """
    if record.is_paused:
        summary = "the scheduled backup is paused, because this mesh was restored"
        return Finding(PAUSED_AFTER_RESTORE, "backups", WARNING, summary, RESUME, AT_ONCE)
    node = name_of(record.schedule.node)
    if writer is Writer.REMOVED:
        return problem(f"the scheduled backup cannot run: its node {node} was removed", advice_for(writer, node))
    hint, absent = (SEE, "") if writer is Writer.RUNNING else (advice_for(writer, node), node)
    if is_overdue(record, now_ms):
        cause = trouble if writer is Writer.RUNNING else f"its node {node} is not running"
        summary = f"the scheduled backup is overdue since {when(record.due_ms)}"
        return problem(f"{summary}: {cause}" if cause else summary, hint, PATIENT, absent)
    if record.failures and (failure := record.failure) is not None:
        summary = f"the scheduled backup failed on {name_of(failure.node)}: {failure.message}"
        patience = 1 if record.failures > 1 else PATIENT if record.run is None else RETRY_PATIENCE
        return problem(summary, hint, patience, absent)
    if record.folder_problem and writer is Writer.RUNNING:
        summary = f"the scheduled backup cannot find {record.schedule.location} on {node}: {record.folder_problem}"
        return problem(summary, f"mount its disk, or {SET_AGAIN}", PATIENT)
    if record.node_folder:
        summary = (
            f"the scheduled backup would be lost with {node}: {record.schedule.location} is in {record.node_folder}"
        )
        return problem(summary, "run `freecloud backup schedule set` with a folder on another disk, or an S3 bucket")
    if (checked := record.verification) is not None and checked.error and not checked.is_unfinished:
        advice = CORRECT_OBJECTS if checked.is_partial else VERIFY_AGAIN
        return problem(verification_summary(checked), advice)
    if writer is Writer.DOWN:
        return problem(f"the scheduled backup cannot run: its node {node} is not running", hint, PATIENT, absent)
    if record.run is not None and is_too_slow(record, now_ms):
        began = f"the last one began on {name_of(record.run.node)} at {when(record.run.started_ms)}"
        return problem(f"the scheduled backup is overdue: {began}, and has not ended", hint, PATIENT, absent)
    if (success := record.success) is not None and not success.is_complete:
        return Finding(
            BACKUP_FAILED, INCOMPLETE, WARNING, f"the scheduled backup is incomplete: {success.warnings[0]}", SEE
        )
    if checked is not None and checked.is_unfinished:
        return Finding(BACKUP_FAILED, UNVERIFIED, WARNING, verification_summary(checked), LOAD_AGAIN)
    return None


def verification_summary(checked: Verification) -> str:
    """Describe a verification that did not pass."""
    result = "is not verified" if checked.is_unfinished else "failed its verification"
    return f"the scheduled backup {result}: {checked.error}"


def problem(summary: str, hint: str = SEE, patience: int = 1, absent_node: str = "") -> Finding:
    return Finding(BACKUP_FAILED, "", WARNING, summary, hint, patience, absent_node)
