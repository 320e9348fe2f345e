"""The record of a restore that has begun. If its node dies, the leader finishes the restore from this record."""

from __future__ import annotations

import json
from dataclasses import asdict, field

from daemon.apps.projects import RESTORE_PREFIX
from daemon.apps.projects.checkpoints import LEVEL
from daemon.apps.projects.ownership import all_groups
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.secrets.records import change_secret, delete_secret, read_secret
from mesh.dataclass import dataclass
from mesh.errors import ConflictError
from mesh.levels import GATE


@dataclass(frozen=True, slots=True)
class RestoreRequest:
    """A request to return a group to one of its checkpoints."""

    group: str
    to: int | None = None  # by default the latest, or for a rollback the one before the last update
    keep_data: bool = False
    keep_secrets: bool = False  # apart from the variables of a compose file, which belong to the release
    is_rollback: bool = False  # it comes from `projects rollback`
    original: str = ""  # for a clone or a rename, the group that it copies
    is_rename: bool = False
    running: list[str] = field(default_factory=list)  # the original's apps that a rename has stopped

    @property
    def noun(self) -> str:
        if self.is_rename:
            return "rename"
        return "clone" if self.original else "restore"


@dataclass(frozen=True, slots=True)
class Pending:
    """A stored format."""

    request: RestoreRequest
    is_applied: bool = False  # only the start of the apps is left, so the data must not be restored again
    attempts: int = 0  # of the leader
    error: str = ""  # why it was given up; the apps stay stopped


def read_pending(services: AppComponents, group: str) -> Pending | None:
    if (record := read_secret(services.ledger, services.keys, RESTORE_PREFIX + group)) is None:
        return None
    stored = json.loads(record)
    return Pending(**stored | {"request": RestoreRequest(**stored["request"])})


def pending_groups(services: AppComponents) -> list[str]:
    names = services.ledger.state.secrets
    return [name.removeprefix(RESTORE_PREFIX) for name in names if name.startswith(RESTORE_PREFIX)]


async def write_pending(services: AppComponents, group: str, pending: Pending | None) -> None:
    """Replace the record, or delete it."""
    name, deadline = RESTORE_PREFIX + group, change_deadline(services)
    if not GATE.allows(LEVEL):
        return
    if pending is None:
        await delete_secret(services.ledger, name, deadline=deadline)
    else:
        encoded = json.dumps(asdict(pending)).encode()
        await change_secret(services.ledger, services.keys, name, lambda _: encoded, deadline=deadline)


def check_not_restoring(services: AppComponents, app: str, action: str) -> None:
    """Refuse to run or change an app whose release and data may be of different times."""
    for group in pending_groups(services):
        if (pending := read_pending(services, group)) is None or pending.error:
            continue
        request, groups = pending.request, all_groups(services.ledger.state)
        held = [] if pending.is_applied else [group]
        held += [request.original] if request.is_rename else []
        if any(app == each or app in groups.get(each, {}) for each in held):
            why = f"a {request.noun} of {request.original or group} is in progress"
            hint = "wait until it ends; the mesh finishes it within minutes if its node has died"
            raise ConflictError(f"cannot {action} {app}", why=why, hint=hint, code="app.restoring")
