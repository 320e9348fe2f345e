"""Sets, changes, shows, runs, resumes and removes the mesh's backup schedule, and lists its archives, for the API."""

from __future__ import annotations

import json
import re
from dataclasses import asdict, replace
from typing import Any

from consensus.ledger.ledger_entries import RemoveSecret
from consensus.ledger.records import Member, MemberStatus
from daemon.backup.schedule.messages import CHECK, GET_PROGRESS, LIST_ARCHIVES, RECORD, Archives, Check, Progress
from daemon.backup.schedule.problems import RESUME, SEE, SET_AGAIN, Writer, advice_for
from daemon.backup.schedule.process import CHECK_S, LIST_S, check_destination
from daemon.backup.schedule.records import Record, Schedule
from daemon.backup.schedule.runner import node_name, writer_of
from daemon.backup.schedule.service import BackupScheduler
from daemon.backup.schedule.store import change_record, no_schedule, read_record, require_record
from daemon.backup.schedule.timing import begun, requested, retimed
from daemon.base.clock import deadline_in, when
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member
from daemon.documents.backup_schedule import BackupSchedule, BackupScheduleState, StoredArchives
from daemon.monitoring.alerts.findings import Finding
from daemon.web.validation import strings_of
from mesh.errors import ConflictError, FreecloudError, MissingError, UnavailableError, UsageError
from mesh.levels import GATE
from mesh.names import NodeId
from scheduler.manifest.schedule import ZONE_LEVEL, normalize_schedule, normalize_zone
from storage.backends.settings import check_credential, check_settings

RETENTION = ("keep", "keep_daily", "keep_weekly", "keep_monthly")
PROGRESS_S = 2.0
EVERY_S_MIN, EVERY_S_MAX = 60, 366 * 86_400
KEEP_MAX = 10_000
TEXT_CHARS_MAX = 900
SCHEDULE_BYTES_MAX = 32 * 1024
KEY = re.compile(r"[0-9]{1,7}:[0-9]{1,2}:[0-9a-f]{32}:[0-9a-f]{64}")


async def show_schedule(core: NodeCore, backups: BackupScheduler) -> BackupScheduleState:
    if (record := read_record(core)) is None:
        return {"schedule": None}
    report = None
    if record.run is not None or (record.schedule.is_folder and writer_of(core, record.schedule) is Writer.RUNNING):
        report = await _report(core, backups, record.run.node if record.run else record.schedule.node)
    document = _document(core, record, backups.problem(report))
    if record.run is not None and report is not None:
        document["progress"] = {"step": report.step, "written_bytes": report.written_bytes}
    return {"schedule": document}


async def request_run(core: NodeCore, backups: BackupScheduler) -> BackupScheduleState:
    """Record a request for one run. The node whose turn it is claims it, as it does a run that is due."""
    await core.ledger.read_barrier(deadline=change_deadline(core))
    current = require_record(core)
    if current.is_paused:
        raise ConflictError("the backup schedule is paused since a restore", hint=RESUME, code="backup.paused")
    _require_running(core, current.schedule, "cannot start a backup")
    now_ms = await core.leaders_clock.now_ms()

    def with_request(found: Record | None) -> Record:
        if found is None:
            raise no_schedule()
        if (changed := requested(found, now_ms)) is None:
            state = f"running on {node_name(core, found.run.node)}" if found.run else "about to start"
            hint = "wait until it ends; see `freecloud backup schedule show`"
            raise ConflictError(f"a backup is already {state}", hint=hint, code="backup.running")
        return changed

    record = await change_record(core, with_request)
    assert record is not None, "`with_request` changes the record or raises"
    core.events.add("backup.requested", f"a backup to {record.schedule.location} was requested")
    return {"schedule": _document(core, record, backups.problem())}


async def list_archives(core: NodeCore, backups: BackupScheduler, assumed: dict[str, int]) -> StoredArchives:
    """List the destination from the schedule's node, or from this one if any node may write to it.

    Args:
        assumed: The `keep` fields that decide what expires, instead of the schedule's.
    """
    schedule, retention = require_record(core).schedule, _retention_of(assumed)
    request = Archives(retention=json.dumps(retention) if retention else "")
    if schedule.node in ("", core.identity.node_id):
        reply = await backups.archives(request)
    else:
        _require_running(core, schedule, "cannot list the archives")
        deadline = deadline_in(LIST_S + 5)
        reply = await core.peers.call(NodeId(schedule.node), LIST_ARCHIVES, request, deadline=deadline)
    listing: StoredArchives = json.loads(reply.listing)
    return listing


async def set_schedule(core: NodeCore, request: dict[str, Any]) -> BackupScheduleState:
    """Test the destination from the node that will use it, and replace the schedule unless this is a dry run."""
    await core.ledger.read_barrier(deadline=change_deadline(core))
    schedule, is_dry = _schedule_of(core, request), bool(request.get("dry_run"))
    if not is_dry and not KEY.fullmatch(schedule.key):
        raise UsageError("field 'key' is not an archive key", hint="use `freecloud backup schedule set`")
    marker, _, salt = (await _check(core, schedule, is_dry=is_dry)).partition(" ")
    schedule = replace(schedule, marker=marker, set_ms=await core.leaders_clock.now_ms())
    record = begun(schedule, None)
    if not is_dry:
        record = await change_record(core, lambda old: begun(schedule, old)) or record
        core.events.add("backup.scheduled", f"backups to {schedule.location} are scheduled")
    document = _document(core, record, None)
    document["repository_salt"] = salt if salt and is_dry else None
    return {"schedule": document}


async def change_schedule(core: NodeCore, backups: BackupScheduler, request: dict[str, Any]) -> BackupScheduleState:
    """Change the times or the retention. The destination, the key and the results stay."""
    if all(value is None for value in request.values()):
        raise UsageError("nothing to change", hint="give an interval, a cron expression, a time zone or a retention")
    retention, now_ms = _retention_of(request), await core.leaders_clock.now_ms()

    def changed(found: Record | None) -> Record:
        if found is None:
            raise no_schedule()
        return retimed(found, replace(_with_times(found.schedule, request), **retention), now_ms)

    record = await change_record(core, changed)
    assert record is not None, "`changed` changes the record or raises"
    core.events.add("backup.scheduled", f"the schedule of the backups to {record.schedule.location} was changed")
    return {"schedule": _document(core, record, backups.problem())}


def _with_times(schedule: Schedule, request: dict[str, Any]) -> Schedule:
    """Apply the times that a request has. A new cron expression keeps the zone, and a new zone the expression."""
    times = {name: request[name] for name in ("every_s", "cron", "timezone") if request.get(name) is not None}
    if not times:
        return schedule
    if "every_s" not in times and schedule.cron:
        times = {"cron": schedule.cron, "timezone": schedule.timezone or None} | times
    zone = _zone_of(times)
    every_s, cron = _timing_of(times)
    return replace(schedule, every_s=every_s, cron=cron, timezone=zone)


async def resume_schedule(core: NodeCore) -> BackupScheduleState:
    """Test the destination of a restored schedule, and start it. One that is not paused stays as it is."""
    await core.ledger.read_barrier(deadline=change_deadline(core))
    paused = require_record(core)
    if paused.is_paused:
        _require_running(core, paused.schedule, "cannot resume the backup schedule")
        marker = (await _check(core, paused.schedule, is_dry=False)).partition(" ")[0]
        schedule = replace(paused.schedule, marker=marker, set_ms=await core.leaders_clock.now_ms())
        if await change_record(core, lambda found: begun(schedule, None) if found == paused else None):
            core.events.add("backup.scheduled", f"backups to {schedule.location} are resumed")
    return {"schedule": _document(core, require_record(core), None)}


async def remove_schedule(core: NodeCore) -> BackupScheduleState:
    ledger, deadline = core.ledger, change_deadline(core)
    await ledger.read_barrier(deadline=deadline)
    if RECORD not in ledger.state.secrets:
        raise MissingError("this mesh has no backup schedule")
    committed = await ledger.propose(RemoveSecret(RECORD), deadline=deadline)
    await ledger.wait_index(committed.index, deadline=deadline)
    core.events.add("backup.unscheduled", "the backup schedule was removed")
    return {"schedule": None}


def removal_notices(core: NodeCore, member: Member) -> list[str]:
    try:
        record = read_record(core)
    except FreecloudError as error:  # which must not prevent the removal
        return [f"cannot tell whether {member.name} makes the scheduled backups: {error}; {SEE}"]
    if record is None or record.schedule.node != member.node_id:
        return []
    return [f"only {member.name} makes the scheduled backups to {record.schedule.location}, so they stop; {SET_AGAIN}"]


def _require_running(core: NodeCore, schedule: Schedule, what: str) -> None:
    if (writer := writer_of(core, schedule)) is not Writer.RUNNING:
        name, state = node_name(core, schedule.node), "was removed" if writer is Writer.REMOVED else "is not running"
        why = f"only {name} writes to {schedule.location}, and it {state}"
        raise UnavailableError(what, why=why, hint=advice_for(writer, name))


async def _report(core: NodeCore, backups: BackupScheduler, node: str) -> Progress | None:
    """Ask a node about its run and its folder. Return None if it cannot answer: the schedule is shown all the same."""
    if node == core.identity.node_id:
        return await backups.progress()
    try:
        return await core.peers.call(NodeId(node), GET_PROGRESS, Progress(), deadline=deadline_in(PROGRESS_S))
    except FreecloudError:
        return None


def _schedule_of(core: NodeCore, request: dict[str, Any]) -> Schedule:
    location = request["location"]
    is_bucket = location.startswith("s3://")
    if not (is_bucket or location.startswith("/")) or not location.isprintable() or len(location) > TEXT_CHARS_MAX:
        why = f"it must be an absolute path or s3://BUCKET/PREFIX/, of at most {TEXT_CHARS_MAX} printable characters"
        raise UsageError("invalid location for backups", why=why)
    retention = _retention_of(request)
    node = "" if is_bucket else core.identity.node_id
    if request.get("node") is not None:
        member = find_member(core, request["node"])
        if not member.trusted or member.status is MemberStatus.REMOVED:
            raise UsageError(f"{member.name} cannot make backups", why="it is not a trusted node of this mesh")
        node = member.node_id
    schedule = Schedule(location, *_timing_of(request), request["keep"], node, 0, request.get("key") or "")
    schedule = replace(schedule, incremental=bool(request.get("incremental")), timezone=_zone_of(request), **retention)
    if not is_bucket:
        return schedule
    settings = check_settings("s3", strings_of(request, "settings") | {"bucket": location.split("/")[2]})
    credential = check_credential("s3", strings_of(request, "credential"))
    return replace(schedule, settings=settings, credential=credential, ca_pem=request.get("ca_pem") or "")


def _retention_of(request: dict[str, Any]) -> dict[str, Any]:
    """Return the `keep` fields that a request has."""
    retention = {name: request[name] for name in RETENTION if request.get(name) is not None}
    for name, count in retention.items():
        least, kind = (1, "archives") if name == "keep" else (0, f"{name.removeprefix('keep_')} backups")
        if not least <= count <= KEEP_MAX:
            raise UsageError(f"cannot keep {count} {kind}", why=f"the number must be between {least} and {KEEP_MAX}")
    return retention


def _timing_of(request: dict[str, Any]) -> tuple[int, str]:
    every_s, cron = request.get("every_s"), request.get("cron")
    if every_s is not None and cron is None:
        if not EVERY_S_MIN <= every_s <= EVERY_S_MAX:
            raise UsageError("invalid interval for backups", why="it must be between 1m and 366d")
        return every_s, ""
    if cron is None or every_s is not None:
        raise UsageError("a backup schedule needs either an interval or a cron expression")
    try:
        if len(cron) > TEXT_CHARS_MAX:
            raise ValueError(f"it has more than {TEXT_CHARS_MAX} characters")
        return 0, normalize_schedule(cron)
    except ValueError as error:
        raise UsageError("invalid cron expression", why=str(error), hint='example: "0 3 * * *"') from error


def _zone_of(request: dict[str, Any]) -> str:
    if request.get("timezone") is None:
        return ""
    if request.get("cron") is None:
        raise UsageError("a time zone needs a cron expression", why="an interval is the same in every zone")
    GATE.require(ZONE_LEVEL)  # the record bypasses the codec
    try:
        return normalize_zone(request["timezone"])
    except ValueError as error:
        raise UsageError("invalid time zone", why=str(error)) from error


async def _check(core: NodeCore, schedule: Schedule, *, is_dry: bool) -> str:
    """Test the destination. Unless this is a dry run, mark a folder. Return what `check_destination` does."""
    key = schedule.key if schedule.incremental and not is_dry else ""  # it must open an existing repository
    text = json.dumps(asdict(replace(schedule, key=key)) | {"should_mark": not is_dry})
    node = NodeId(schedule.node or core.identity.node_id)
    if len(text) > SCHEDULE_BYTES_MAX:
        raise UsageError("the backup schedule is too large", why=f"the limit is {SCHEDULE_BYTES_MAX} bytes")
    try:
        if node == core.identity.node_id:
            return await check_destination(core, text)
        return (await core.peers.call(node, CHECK, Check(text), deadline=deadline_in(CHECK_S + 5))).schedule
    except FreecloudError as error:
        tested = f"{node_name(core, node)} ran this test, and the schedule is unchanged"
        error.hint = "; ".join(filter(None, (error.hint, tested)))
        raise


def _document(core: NodeCore, record: Record, found: Finding | None) -> BackupSchedule:
    schedule = record.schedule
    document: BackupSchedule = {
        "location": schedule.location,
        "endpoint": schedule.settings.get("endpoint"),
        "every_s": schedule.every_s or None,
        "cron": schedule.cron or None,
        "timezone": schedule.timezone or "UTC",
        "keep": schedule.keep,
        "keep_daily": schedule.keep_daily,
        "keep_weekly": schedule.keep_weekly,
        "keep_monthly": schedule.keep_monthly,
        "incremental": schedule.incremental,
        "repository_salt": None,
        "node": node_name(core, schedule.node) if schedule.node else None,
        "node_removed": writer_of(core, schedule) is Writer.REMOVED,
        "paused": record.is_paused,
        "next_at": when(record.due_ms),
        "failures": record.failures,
        "problem": found.summary if found else None,
        "hint": found.hint if found and found.hint != SEE else None,
        "requested_at": when(record.requested_ms) if record.requested_ms else None,
        "running": None,
        "progress": None,
        "last_success": None,
        "last_error": None,
        "last_verification": None,
    }
    if run := record.run:
        document["running"] = {"node": node_name(core, run.node), "started_at": when(run.started_ms)}
    if success := record.success:
        document["last_success"] = {
            "node": node_name(core, success.node),
            "started_at": when(success.started_ms),
            "ended_at": when(success.ended_ms),
            "location": success.location,
            "size_bytes": success.size_bytes,
            "added_bytes": success.added_bytes,
            "warnings": success.warnings,
            "complete": success.is_complete,
        }
    if failure := record.failure:
        name = node_name(core, failure.node)
        document["last_error"] = {"node": name, "at": when(failure.at_ms), "message": failure.message}
    if checked := record.verification:
        document["last_verification"] = {
            "node": node_name(core, checked.node),
            "at": when(checked.at_ms),
            "location": checked.location,
            "error": checked.error or None,
            "unfinished": checked.is_unfinished,
        }
    return document
