"""The routes that read the cluster state for a backup, and write it back.

They carry secrets in plaintext, so the node serves them only on its unix socket.
"""

from __future__ import annotations

import json
from contextlib import aclosing
from importlib import import_module

import trio

from consensus.ledger.ledger_state import LedgerState
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.apps.images.retention import kept_images
from daemon.backup import MARKER, target
from daemon.backup.context import BackupContext
from daemon.backup.restoring import restore
from daemon.backup.saving import read_section
from daemon.base.clock import deadline_in
from daemon.documents.apps import Bundle
from daemon.documents.backup import BackupRecord, RecordRestored, RestoreTarget
from daemon.web.answers import CONTENT, LINES, Content, Emit, Give, Lines
from daemon.web.auth import OWNER
from daemon.web.validation import schema
from mesh.errors import RefusedError, UpgradeNeeded
from mesh.levels import MINIMUM_LEVEL

FETCH_S = 600.0
WRITTEN_DATA_S = 120.0
"""For the data that apps have written outside their volumes to get one. The command waits 180 s for a record."""

RECORD = schema(("kind", "fields"), kind="string", fields="string")
BEGIN = schema(("archive_id",), archive_id="string", finished="string")


def restore_warnings(state: LedgerState) -> list[str]:
    if MARKER not in state.secrets:
        return []
    return ["a restore has not finished; if it was interrupted, run `freecloud backup restore` with the same backup"]


def backup_context(services: Services) -> BackupContext:
    """Import the backup rules of all features, and put them together with the components that they use."""
    return BackupContext(
        services,
        services.app_databases,
        services.audit,
        services.bundle_exchange,
        services.bundles,
        services.cdn,
        services.files,
        services.instances,
        services.postgres,
        tuple(import_module(feature.backup).RULES for feature in services.features if feature.backup),
        {prefix: treatment for feature in services.features for prefix, treatment in feature.secret_kinds.items()},
    )


async def read_state(call: Call) -> Lines[BackupRecord]:
    require_local(call)
    if call.query("section") == "settings":  # the first one of a backup
        with trio.move_on_after(WRITTEN_DATA_S):
            await call.services.volumes.written.keep_all(call.services.ledger.state.apps)
    records = await read_section(backup_context(call.services), call.query("section"))
    _check_command(call.services.ledger.state, int(call.query("level", "0")))

    async def produce(emit: Emit[BackupRecord]) -> None:
        for kind, fields in records:
            await emit({"kind": kind, "fields": json.dumps(fields)})

    return Lines(produce)


def _check_command(state: LedgerState, command_level: int) -> None:
    """Refuse an outdated command if it could write an archive that silently lacks data."""
    if command_level < MINIMUM_LEVEL and (state.postgres.databases or kept_images(state)):
        why = "this version of the command would leave out PostgreSQL databases or container images"
        raise UpgradeNeeded("cannot back up this mesh", why=why, hint="upgrade the `freecloud` command")


async def read_bundle(call: Call) -> Content:
    require_local(call)

    async def read(give: Give) -> None:
        pieces = call.services.bundle_exchange.read(call.path("bundle"), deadline=deadline_in(FETCH_S))
        async with aclosing(pieces):
            async for piece in pieces:
                await give(piece)

    return Content(200, {"Cache-Control": "no-store"}, CONTENT, read)


async def restore_record(call: Call) -> RecordRestored:
    require_local(call)
    record = await json_of(call, RECORD)
    return {"warnings": await restore(backup_context(call.services), record["kind"], record["fields"])}


async def show_target(call: Call) -> RestoreTarget:
    require_local(call)
    return await target.describe(backup_context(call.services))


async def begin_restore(call: Call) -> RestoreTarget:
    require_local(call)
    wanted = await json_of(call, BEGIN)
    return await target.begin(backup_context(call.services), wanted["archive_id"], wanted.get("finished") or "")


async def finish_restore(call: Call) -> RestoreTarget:
    require_local(call)
    return await target.finish(backup_context(call.services))


def require_local(call: Call) -> None:
    if call.principal is not OWNER:
        why = "backups hold secrets, so the node serves them only to commands on its own machine"
        raise RefusedError("an API token cannot make or restore a backup", why=why, code="backup.local-only")


STATE, RESTORE = "/v1/backup/state", "/v1/backup/restore"

OPERATIONS = (
    Operation(
        "GET",
        STATE,
        "admin",
        "Read the records of one section of a backup over the local socket",
        read_state,
        BackupRecord,
        media_type=LINES,
        query=schema(section="string", level="integer"),
    ),
    Operation(
        "POST",
        STATE,
        "admin",
        "Restore an item over the local socket",
        restore_record,
        RecordRestored,
        RECORD,
        adds=True,
    ),
    Operation(
        "GET",
        "/v1/backup/bundles/{bundle}",
        "admin",
        "Download a release's source over the local socket",
        read_bundle,
        Bundle,
        media_type=CONTENT,
    ),
    Operation("GET", RESTORE, "admin", "Check a restore's target over the local socket", show_target, RestoreTarget),
    Operation(
        "PUT",
        RESTORE,
        "admin",
        "Record a restore's progress over the local socket",
        begin_restore,
        RestoreTarget,
        BEGIN,
    ),
    Operation("DELETE", RESTORE, "admin", "Finish a restore over the local socket", finish_restore, RestoreTarget),
)
