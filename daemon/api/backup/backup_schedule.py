"""The API routes for scheduled backups. The code behind them is imported at the first request."""

from __future__ import annotations

from functools import partial

from daemon.api.operations import LazyHandler, Operation
from daemon.api.services import Services
from daemon.documents.backup_schedule import BackupCoverage, StoredArchives
from daemon.documents.backup_schedule import BackupScheduleState as State
from daemon.documents.status import Status
from daemon.web.validation import schema
from mesh.errors import FreecloudError

RETENTION = schema(keep="integer", keep_daily="integer", keep_weekly="integer", keep_monthly="integer")
CHANGE = schema(
    every_s="integer",
    cron="string",
    timezone="string",
    keep="integer",
    keep_daily="integer",
    keep_weekly="integer",
    keep_monthly="integer",
)
SET = schema(
    ("location", "keep"),
    location="string",
    every_s="integer",
    cron="string",
    timezone="string",
    keep="integer",
    keep_daily="integer",
    keep_weekly="integer",
    keep_monthly="integer",
    incremental="boolean",
    node="string",
    key="string",
    settings="object",
    credential="object",
    ca_pem="string",
    dry_run="boolean",
)

PATH = "/v1/backup/schedule"

_handler = partial(LazyHandler, "daemon.api.backup.backup_schedule_handlers")


def extend_status(services: Services, status: Status) -> None:
    try:
        missing = services.backups.coverage.missing_backup(services.files, services.instances.store)
    except FreecloudError as error:  # a full or damaged disk, or a missing key, which have warnings of their own
        summary = f"cannot tell whether this mesh has a backup: {error.what}"
        missing = {"summary": summary, "hint": "see `freecloud backup schedule show`", "scheduled": False}
    if missing is not None:
        status["missing_backup"] = missing


OPERATIONS = (
    Operation("GET", PATH, "read", "Show the backup schedule", _handler("show_schedule"), State),
    Operation(
        "PUT",
        PATH,
        "admin",
        "Set the backup schedule (unix socket only)",
        _handler("set_schedule"),
        State,
        SET,
        adds=True,
    ),
    Operation(
        "PATCH",
        PATH,
        "admin",
        "Change the backup schedule's times or retention",
        _handler("change_schedule"),
        State,
        CHANGE,
    ),
    Operation("DELETE", PATH, "admin", "Remove the backup schedule", _handler("remove_schedule"), State),
    Operation(
        "POST", f"{PATH}/run", "admin", "Start a backup to the schedule's destination", _handler("run_schedule"), State
    ),
    Operation("POST", f"{PATH}/resume", "admin", "Resume a restored schedule", _handler("resume_schedule"), State),
    Operation(
        "GET",
        f"{PATH}/archives",
        "read",
        "List the schedule's archives",
        _handler("list_archives"),
        StoredArchives,
        query=RETENTION,
    ),
    Operation(
        "GET",
        "/v1/backup/coverage",
        "read",
        "Show whether data lacks a backup",
        _handler("show_coverage"),
        BackupCoverage,
    ),
    Operation(
        "POST",
        "/v1/backup/manual",
        "admin",
        "Record a manual backup over the local socket",
        _handler("record_manual"),
        BackupCoverage,
    ),
)
