"""Stores what a compose file says and its manifests do not, so that a change of it restarts no service."""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import asdict, field

from daemon.apps.projects import RECORD_PREFIX
from daemon.apps.projects.members import all_projects
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.secrets.records import change_secret, read_secret
from mesh.dataclass import dataclass
from mesh.errors import DamagedError


@dataclass(frozen=True, slots=True)
class ProjectRecord:
    """The last deploy of a compose project."""

    after: Mapping[str, Sequence[str]] = field(default_factory=dict)  # by app, the apps that it waits for
    without: Sequence[str] = ()  # the optional keys that the user has chosen to leave out
    stopped: Sequence[str] = ()  # the apps that `projects stop` has stopped, which the next deploy starts


def read_record(services: AppComponents, project: str) -> ProjectRecord:
    """Return a project's record, which is empty if it has none. Raises DamagedError."""
    if (stored := read_secret(services.ledger, services.keys, RECORD_PREFIX + project)) is None:
        return ProjectRecord()
    return decode_record(project, stored)


def decode_record(project: str, stored: bytes) -> ProjectRecord:
    try:
        fields = json.loads(zlib.decompress(stored))
        return ProjectRecord(fields["after"], fields["without"], fields.get("stopped", ()))
    except (zlib.error, ValueError, TypeError, KeyError) as error:
        raise DamagedError(f"cannot read the record of the project {project}", why=type(error).__name__) from error


async def store_record(services: AppComponents, project: str, record: ProjectRecord) -> None:
    """Replace the record of a project that has an app. It is deleted with the last one."""
    state = services.ledger.state
    is_needed = (
        record.without or record.stopped or any(record.after.values()) or RECORD_PREFIX + project in state.secrets
    )
    if is_needed and project in all_projects(state):
        new = zlib.compress(json.dumps(asdict(record), sort_keys=True).encode())
        name, deadline = RECORD_PREFIX + project, change_deadline(services)
        await change_secret(
            services.ledger, services.keys, name, lambda old: None if old == new else new, deadline=deadline
        )
