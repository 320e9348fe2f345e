"""The handlers of the routes in `daemon.api.backup.backup_schedule`."""

from __future__ import annotations

import re

from daemon.api.backup.backup import require_local
from daemon.api.backup.backup_schedule import CHANGE, SET
from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.backup.schedule import management
from daemon.documents.backup_schedule import BackupCoverage, StoredArchives
from daemon.documents.backup_schedule import BackupScheduleState as State
from daemon.web.auth import OWNER
from mesh.errors import RefusedError, UsageError


async def show_schedule(call: Call) -> State:
    return await management.show_schedule(call.services, call.services.backups)


async def set_schedule(call: Call) -> State:
    if call.principal is not OWNER:
        why = "the schedule sends all of the mesh's data to a place of the caller's choice"
        hint = "run `freecloud backup schedule set` on a trusted node's machine"
        raise RefusedError("an API token cannot set the backup schedule", why=why, hint=hint, code="backup.local-only")
    return await management.set_schedule(call.services, await json_of(call, SET))


async def change_schedule(call: Call) -> State:
    return await management.change_schedule(call.services, call.services.backups, await json_of(call, CHANGE))


async def remove_schedule(call: Call) -> State:
    return await management.remove_schedule(call.services)


async def resume_schedule(call: Call) -> State:
    return await management.resume_schedule(call.services)


async def run_schedule(call: Call) -> State:
    return await management.request_run(call.services, call.services.backups)


async def list_archives(call: Call) -> StoredArchives:
    assumed = {name: _count(call, name) for name in management.RETENTION if call.query(name)}
    return await management.list_archives(call.services, call.services.backups, assumed)


def _count(call: Call, name: str) -> int:
    if not re.fullmatch(r"-?[0-9]{1,15}", text := call.query(name)):
        raise UsageError(f"parameter {name!r} must be a whole number, not {text[:40]!r}")
    return int(text)


async def show_coverage(call: Call) -> BackupCoverage:
    return call.services.backups.coverage.describe(call.services.files, call.services.instances.store)


async def record_manual(call: Call) -> BackupCoverage:
    require_local(call)
    await call.services.backups.coverage.record_manual()
    return await show_coverage(call)
