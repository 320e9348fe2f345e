"""The name of the schedule's record, and the RPCs of scheduled backups and restores."""

from __future__ import annotations

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits

RECORD = "backup:schedule"
"""The secret that holds the schedule and its results. Its colon keeps it from apps and from the API for secrets."""


BACKUP = Codec(Limits(total_bytes_max=128 * 1024, text_bytes_max=96 * 1024))


@BACKUP.message("backup.check")
@dataclass(frozen=True, slots=True)
class Check:
    """An RPC that asks a node to check that it can write to the destination of scheduled backups.

    The reply has the same type. Its `schedule` field then names the marker file, if any, that identifies the
    destination folder; see `process.check_destination`.
    """

    schedule: str  # in JSON


@BACKUP.message("backup.archives")
@dataclass(frozen=True, slots=True)
class Archives:
    """An RPC that asks a node to list the archives at the destination. The reply has the same type."""

    listing: str = ""  # in the reply, a `StoredArchives` document in JSON
    retention: str = added(31, "")  # in the request, the `keep` fields to assume instead of the schedule's, in JSON


@BACKUP.message("backup.progress")
@dataclass(frozen=True, slots=True)
class Progress:
    """An RPC that asks a node how far its run has come, and about its folder. The reply has the same type."""

    step: str = ""
    written_bytes: int = 0
    folder_problem: str = added(31, "")  # why the schedule's folder is not there now


@BACKUP.message("backup.restoring", level=31)
@dataclass(frozen=True, slots=True)
class Restoring:
    """An RPC that asks a node whether `backup restore` runs beside it. The reply has the same type."""

    is_running: bool = False


CHECK = Method("backup.check", Check, Check, BACKUP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
LIST_ARCHIVES = Method("backup.archives", Archives, Archives, BACKUP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
GET_PROGRESS = Method("backup.progress", Progress, Progress, BACKUP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
IS_RESTORING = Method("backup.restoring", Restoring, Restoring, BACKUP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
