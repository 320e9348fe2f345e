"""The checkpoints of a project: its releases, variables, snapshots and dumps from just before each change. No I/O.

All checkpoints of a project share one internal secret, because they hold the values of its variables.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import asdict, field, replace
from itertools import pairwise
from typing import Literal

from mesh.dataclass import dataclass
from mesh.errors import DamagedError, MissingError

KEPT = 10
BYTES_MAX = 60 * 1024
"""With the cipher's overhead, the record stays below the ledger's limit for one secret."""

DUMPS_KEPT = 2
"""This many of the newest checkpoints keep their dumps, each of which is a whole copy of a database."""

RETRY_MS = 3600 * 1000
"""A deploy this soon after a failed one is taken for another attempt at the same update."""


@dataclass(frozen=True, slots=True)
class SavedApp:
    """The state of one service."""

    release: int
    created_ms: int  # of the release; an app that is removed and deployed again reuses the numbers
    replicas: int
    is_running: bool
    after: list[str]  # the apps that start before it
    variables: Mapping[str, str] | None = field(repr=False)  # those from the compose file; None if they were not saved


@dataclass(frozen=True, slots=True)
class SavedVolumes:
    """The snapshot of one app's volumes."""

    repository: str  # volumes that are deleted and created again reuse the numbers
    snapshot: int  # 0 if none was taken


@dataclass(frozen=True, slots=True)
class SavedDatabase:
    """The dump of one managed PostgreSQL database."""

    dump: str  # the id of its object; "" once it has been given up
    settings: Mapping[str, str] = field(repr=False)  # from ALTER DATABASE and ALTER ROLE, which a dump lacks


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The state of a project before one deploy or rollback."""

    before: Literal["deploy", "rollback"]
    created_ms: int
    was_healthy: bool
    apps: Mapping[str, SavedApp]
    volumes: Mapping[str, SavedVolumes]  # by app
    number: int = 0
    first: int = 0  # the checkpoint before the first attempt at the same update
    has_succeeded: bool = False  # the change that followed it
    databases: Mapping[str, SavedDatabase] = field(default_factory=dict)  # by name


def appended(history: Sequence[Checkpoint], new: Checkpoint, keep: int = 0) -> list[Checkpoint]:
    """Number a checkpoint and add it, and drop the oldest ones that do not fit, apart from number `keep`.

    A failed deploy may have changed the data, so the attempts that follow it keep pointing to its checkpoint.
    """
    last = history[-1] if history else None
    number = first = 1 if last is None else last.number + 1
    if last is not None and last.before == new.before == "deploy" and not last.has_succeeded:
        is_retry = not new.was_healthy or new.created_ms - last.created_ms < RETRY_MS
        first = last.first if is_retry else number
    kept = _with_fewer_dumps([*history, replace(new, number=number, first=first)], keep)
    needed = {number, default_of(kept), keep}
    while len(kept) > KEPT or len(encode(kept)) > BYTES_MAX:
        if (oldest := next((each for each in kept if each.number not in needed), None)) is None:
            bare = {name: replace(app, variables=None) for name, app in new.apps.items()}
            return [*kept[:-1], replace(kept[-1], apps=bare)]
        kept.remove(oldest)
    return kept


def _with_fewer_dumps(history: list[Checkpoint], keep: int) -> list[Checkpoint]:
    """Give up the dumps of all but the newest checkpoints, the default one, number `keep` and the undo of a rollback.

    Of several rollbacks in a row, the first has saved the data that all of them replaced.
    """
    undo = [later.number for each, later in pairwise(history) if (each.before, later.before) == ("deploy", "rollback")]
    needed = {*(each.number for each in history[-DUMPS_KEPT:]), default_of(history), keep, *undo[-1:]}
    gone = SavedDatabase("", {})
    return [
        each if each.number in needed else replace(each, databases=dict.fromkeys(each.databases, gone))
        for each in history
    ]


def default_of(history: Sequence[Checkpoint]) -> int:
    """Return the number of the checkpoint from before the last update, or 0."""
    return next((each.first for each in reversed(history) if each.before == "deploy"), 0)


def choose(project: str, history: Sequence[Checkpoint], number: int | None) -> Checkpoint:
    """Return the checkpoint with this number, or the default one. Raises MissingError."""
    wanted = default_of(history) if number is None else number
    if found := next((each for each in history if each.number == wanted), None):
        return found
    if not history:
        what, why = f"project {project} has no checkpoint", "each deploy that changes a running project makes one"
        raise MissingError(what, why=why, hint="roll back one service with `freecloud apps rollback APP`")
    hint = f"choose one of {', '.join(str(each.number) for each in history)} with --to"
    raise MissingError(f"checkpoint {wanted} of project {project} not found", hint=hint)


def encode(history: Sequence[Checkpoint]) -> bytes:
    return zlib.compress(json.dumps([asdict(each) for each in history], separators=(",", ":")).encode())


def decode(record: bytes | None) -> list[Checkpoint]:
    """Raises DamagedError."""
    try:
        history = []
        for each in json.loads(zlib.decompress(record)) if record else ():
            apps = {name: SavedApp(**app) for name, app in each["apps"].items()}
            volumes = {name: SavedVolumes(**saved) for name, saved in each["volumes"].items()}
            databases = {name: SavedDatabase(**saved) for name, saved in each.get("databases", {}).items()}
            history.append(Checkpoint(**each | {"apps": apps, "volumes": volumes, "databases": databases}))
    except (zlib.error, ValueError, TypeError, KeyError) as error:
        raise DamagedError("cannot read the project's checkpoints", why=type(error).__name__) from error
    return history
