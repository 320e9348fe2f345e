"""The API routes for scheduled backups. The code behind them is imported at the first request."""

from __future__ import annotations

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.documents.backup_schedule import BackupCoverage, StoredArchives
from daemon.documents.backup_schedule import BackupScheduleState as State
from daemon.web.auth import OWNER
from daemon.web.validation import schema
from mesh.errors import RefusedError

SET = schema(
    ("location", "keep"),
    location="string",
    every_s="integer",
    cron="string",
    keep="integer",
    node="string",
    key="string",
    settings="object",
    credential="object",
    ca_pem="string",
    dry_run="boolean",
)


async def show_schedule(call: Call) -> State:
    from daemon.backup.schedule import management

    return await management.show_schedule(call.services, call.services.backups)


async def set_schedule(call: Call) -> State:
    if call.principal is not OWNER:
        why = "the schedule sends all of the mesh's data to a place of the caller's choice"
        hint = "run `freecloud backup schedule set` on a trusted node's machine"
        raise RefusedError("an API token cannot set the backup schedule", why=why, hint=hint, code="backup.local-only")
    from daemon.backup.schedule import management

    return await management.set_schedule(call.services, await json_of(call, SET))


async def remove_schedule(call: Call) -> State:
    from daemon.backup.schedule import management

    return await management.remove_schedule(call.services)


async def run_schedule(call: Call) -> State:
    from daemon.backup.schedule import management

    return await management.request_run(call.services, call.services.backups)


async def list_archives(call: Call) -> StoredArchives:
    from daemon.backup.schedule import management

    return await management.list_archives(call.services, call.services.backups)


async def show_coverage(call: Call) -> BackupCoverage:
    from daemon.backup.coverage import describe_coverage

    return describe_coverage(call.services, call.services.files, call.services.instances.store)


PATH = "/v1/backup/schedule"

OPERATIONS = (
    Operation("GET", PATH, "read", "Show the backup schedule", show_schedule, State),
    Operation("PUT", PATH, "admin", "Set the backup schedule (unix socket only)", set_schedule, State, SET, adds=True),
    Operation("DELETE", PATH, "admin", "Remove the backup schedule", remove_schedule, State),
    Operation("POST", f"{PATH}/run", "admin", "Start a backup to the schedule's destination", run_schedule, State),
    Operation("GET", f"{PATH}/archives", "read", "List the schedule's archives", list_archives, StoredArchives),
    Operation("GET", "/v1/backup/coverage", "read", "Show whether data lacks a backup", show_coverage, BackupCoverage),
)
