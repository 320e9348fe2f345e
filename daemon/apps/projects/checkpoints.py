"""The checkpoints of an app or a project, and the rules for which of them are kept. No I/O.

A checkpoint only names its parts: an object with the releases and secrets, the snapshots of volumes, and positions in
the histories of databases and buckets. All checkpoints of one app or project share one internal secret.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import MISSING, field, fields, replace
from itertools import pairwise
from typing import Any

from daemon.documents.projects import CheckpointReason
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, MissingError

LEVEL = 31
"""Below this feature level, only projects have checkpoints, and those have none of the fields that default to empty."""

Reason = CheckpointReason
"""A `copy` describes the data of a backup or of another app, and exists only until it has been restored."""

CHANGES: tuple[Reason, ...] = ("deploy", "rollback")

KEPT = 10
KEPT_BY_REASONS: Mapping[tuple[Reason, ...], int] = {
    CHANGES: KEPT,
    ("settings",): 20,
    ("removal",): 5,
    ("daily",): 7,
    ("manual",): 10,
}
"""Each kind is counted apart, so that a busy day of deploys displaces no daily checkpoint."""

BYTES_MAX = 60 * 1024
"""With the cipher's overhead, the record stays below the ledger's limit for one secret."""

DUMPS_KEPT = 2
"""This many of the newest checkpoints keep their dumps, each of which is a whole copy of a database."""

HOUR_MS = 3600 * 1000
DAY_MS = 24 * HOUR_MS
WEEK_MS = 7 * DAY_MS

RETRY_MS = HOUR_MS
"""A deploy or a rollback this soon after one that did not end well is taken for another attempt at the same."""


@dataclass(frozen=True, slots=True)
class SavedApp:
    """The state of one app."""

    release: int
    created_ms: int  # of the release; an app that is removed and deployed again reuses the numbers
    replicas: int
    is_running: bool
    after: list[str]  # the apps that start before it
    variables: Mapping[str, str] | None = field(repr=False)  # from the compose file, if the checkpoint has no `state`
    bundle: str = ""  # the release's source and images, which the nodes keep for the checkpoint
    images: Sequence[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class SavedVolumes:
    """The snapshot of one app's volumes."""

    repository: str  # volumes that are deleted and created again reuse the numbers
    snapshot: int  # 0 if none was taken
    source: str = ""  # in a copy, the app that has the snapshot
    uploads: Mapping[str, str] = field(default_factory=dict)  # in a copy, the archive of each volume


@dataclass(frozen=True, slots=True)
class SavedDatabase:
    """One managed PostgreSQL database: a position in the server's archive, a dump, or both."""

    dump: str  # the id of its object; "" if there is none
    settings: Mapping[str, str] = field(repr=False)  # from ALTER DATABASE and ALTER ROLE, which a dump lacks
    server: str = ""
    lsn: str = ""  # the end of the WAL at the time of the checkpoint
    at_ms: int = 0  # that time, by the server's clock
    source: str = ""  # in a copy, the name that the database had
    owner: str | None = None  # only from a backup: its app or "", with which it is created if it is missing
    locale: str = ""
    extensions: Sequence[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class SavedTables:
    """One app's tables in the built-in engine."""

    point: str  # in the engine's history
    source: str = ""  # in a copy, the app that had them
    records: str = ""  # from a backup, the id of the object that takes the place of the point


@dataclass(frozen=True, slots=True)
class SavedBucket:
    """The files of one bucket."""

    position: Mapping[str, Any]  # the fields of a `BucketPosition`
    source: str = ""  # in a copy, the bucket that has them
    files: str = ""  # from a backup, the id of the object that takes the place of the position


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The state of an app or a project at one moment."""

    reason: Reason
    created_ms: int
    was_healthy: bool
    apps: Mapping[str, SavedApp]
    volumes: Mapping[str, SavedVolumes]  # by app
    number: int = 0
    first: int = 0  # the checkpoint before the first attempt at the same change; 0 in a draft, see `with_draft`
    has_succeeded: bool = False  # the change that followed it
    databases: Mapping[str, SavedDatabase] = field(default_factory=dict)  # by name
    tables: Mapping[str, SavedTables] = field(default_factory=dict)  # by app
    buckets: Mapping[str, SavedBucket] = field(default_factory=dict)  # by name
    state: str = ""  # the id of the object with the releases and secrets
    has_data: bool = True  # false if it holds only releases and secrets, so that a restore leaves all data alone
    gaps: Sequence[str] = field(default_factory=list)  # why it is incomplete, one sentence each
    backup: str = ""  # of a copy from a backup, the archive's id
    backup_ms: int = 0  # and its time; the copy's age counts from `created_ms`
    awaited: Sequence[str] = field(default_factory=list)  # the parts of the backup that are not uploaded yet
    original: str = ""  # the group in the backup, while the copy waits under the name of a clone

    @property
    def moment_ms(self) -> int:
        """The time of the state that it holds."""
        return self.backup_ms or self.created_ms

    @property
    def uploads(self) -> set[str]:
        """The ids of its archives of volumes."""
        return {upload for each in self.volumes.values() for upload in each.uploads.values()} - {""}

    @property
    def objects(self) -> set[str]:
        """The ids of its objects in the file store."""
        ids = {self.state, *(each.dump for each in self.databases.values())}
        ids |= {each.records for each in self.tables.values()} | {each.files for each in self.buckets.values()}
        return ids - {""}


def appended(history: Sequence[Checkpoint], new: Checkpoint, keep: int = 0) -> list[Checkpoint]:
    """Number a checkpoint and add it, and drop the oldest ones that do not fit, apart from number `keep`.

    A failed deploy or rollback may have changed the data, so the attempts that follow it point to its checkpoint.
    """
    history = without_draft(history)
    number = _next_number(history)
    if new.reason == "copy":  # it may be only for a preview, which must displace nothing
        return [*(each for each in history if each.reason != "copy"), replace(new, number=number, first=number)]
    changes = _latest_changes(history)
    first = changes[-1].first if changes and _is_retry(changes[-1], history, new, keep) else number
    if new.reason == "daily":  # an incomplete one is tried again every hour
        history = [each for each in history if not _is_superseded(each, new)]
    kept = _with_fewer_dumps([*history, replace(new, number=number, first=first)], keep)
    needed = {number, first, default_of(kept), keep}
    for reasons, limit in KEPT_BY_REASONS.items():
        alike = [each for each in kept if each.reason in reasons]
        spare = [each for each in alike if each.number not in needed]
        for each in spare[: max(0, len(alike) - limit)]:
            kept.remove(each)
    while len(encode(kept)) > BYTES_MAX:
        if (oldest := next((each for each in kept if each.number not in needed), None)) is None:
            bare = {name: replace(app, variables=None) for name, app in new.apps.items()}
            return [*kept[:-1], replace(kept[-1], apps=bare)]
        kept.remove(oldest)
    return kept


def _next_number(history: Sequence[Checkpoint]) -> int:
    return history[-1].number + 1 if history else 1


def _latest_changes(history: Sequence[Checkpoint]) -> list[Checkpoint]:
    """Return the checkpoints before deploys and rollbacks, unless all apps were removed after them."""
    changes: list[Checkpoint] = []
    for each in history:
        if each.reason in CHANGES:
            changes.append(each)
        elif each.reason == "removal" and each.has_succeeded:
            changes = []
    return changes


def _is_retry(last: Checkpoint, history: Sequence[Checkpoint], new: Checkpoint, target: int) -> bool:
    if last.reason != new.reason or last.has_succeeded:
        return False
    is_soon = new.created_ms - last.created_ms < RETRY_MS
    if new.reason == "deploy":
        return is_soon or not new.was_healthy
    if target == last.first:  # this is the undo of the unfinished rollback
        return False
    if not any(app.is_running for app in new.apps.values()):
        return True
    # Either the last attempt was interrupted while it started the apps, or the user has gone on with them as they were.
    wanted = next((each.apps for each in history if each.number == target), {})
    has_returned = all(app.release == wanted[name].release for name, app in new.apps.items() if name in wanted)
    return is_soon and has_returned


def _is_superseded(earlier: Checkpoint, new: Checkpoint) -> bool:
    """Check whether a daily checkpoint is an incomplete attempt of the same day, which has no part that is better."""
    is_same_day = earlier.created_ms // DAY_MS == new.created_ms // DAY_MS
    return earlier.reason == "daily" and is_same_day and len(earlier.gaps) >= max(1, len(new.gaps))


def with_draft(history: Sequence[Checkpoint], present: Checkpoint) -> list[Checkpoint]:
    """Record which apps run before a rollback stops them. The next checkpoint replaces this draft.

    The draft of an interrupted attempt knows the apps that were stopped by that attempt, and not by the user.
    """
    kept = without_draft(history)
    drafts = [present, *history[len(kept) :]]
    running = {name for each in drafts for name, app in each.apps.items() if app.is_running}
    apps = {name: replace(app, is_running=name in running, variables=None) for name, app in present.apps.items()}
    return [*kept, Checkpoint("rollback", present.created_ms, present.was_healthy, apps, {}, _next_number(kept))]


def without_draft(history: Sequence[Checkpoint]) -> list[Checkpoint]:
    return [each for each in history if each.first]


def _with_fewer_dumps(history: list[Checkpoint], keep: int) -> list[Checkpoint]:
    """Give up the dumps of all but the newest checkpoints, the default one, number `keep` and the undo of a rollback.

    Of several rollbacks in a row, the first has saved the data that all of them replaced.
    """
    changes = _latest_changes(history)
    undo = [later.number for each, later in pairwise(changes) if (each.reason, later.reason) == CHANGES]
    newest = [each.number for each in history if each.databases and each.reason != "copy"][-DUMPS_KEPT:]
    newest += [each.number for each in history if each.reason == "copy"]
    needed = {*newest, history[-1].first, default_of(history), keep, *undo[-1:]}
    return [each if each.number in needed else without_dumps(each) for each in history]


def without_dumps(checkpoint: Checkpoint, names: Collection[str] | None = None) -> Checkpoint:
    """Give up the dumps of these databases, or of all. Their positions stay."""
    databases = dict(checkpoint.databases)
    for name in databases if names is None else names:
        databases[name] = replace(databases[name], dump="", settings={})
    return replace(checkpoint, databases=databases)


def without_apps(history: Sequence[Checkpoint], apps: Collection[str]) -> list[Checkpoint]:
    """Take apps out of all checkpoints, because their data was deleted."""

    def others[T](parts: Mapping[str, T]) -> dict[str, T]:
        return {name: part for name, part in parts.items() if name not in apps}

    return [
        replace(each, apps=others(each.apps), volumes=others(each.volumes), tables=others(each.tables))
        for each in history
        if others(each.apps)
    ]


def unexpired(
    history: Sequence[Checkpoint], now_ms: int, *, lasting: Collection[Reason], with_data: Collection[str]
) -> list[Checkpoint]:
    """Drop the checkpoints that are older than a week, and a copy that no restore has used within a day.

    Args:
        lasting: The reasons whose checkpoints are only displaced by newer ones.
        with_data: The removed apps that still hold data. The checkpoint of their last removal stays as long.
    """
    removals = {app: each.number for each in history if each.reason == "removal" for app in each.apps}
    needed = {number for app, number in removals.items() if app in with_data}
    return [
        each
        for each in history
        if now_ms - each.created_ms < (DAY_MS if each.reason == "copy" else WEEK_MS)
        or each.reason in lasting
        or each.number in needed
    ]


def is_daily_due(history: Sequence[Checkpoint], now_ms: int) -> bool:
    """Check whether the last daily checkpoint is a day old, or is incomplete and an hour old."""
    last = next((each for each in reversed(history) if each.reason == "daily"), None)
    if last is None or last.created_ms > now_ms + HOUR_MS:  # the clock was ahead
        return True
    return now_ms - last.created_ms >= (HOUR_MS if last.gaps else DAY_MS)


def default_of(history: Sequence[Checkpoint]) -> int:
    """Return the number of the checkpoint from before the last update, or 0."""
    return next((each.first for each in reversed(_latest_changes(history)) if each.reason == "deploy"), 0)


def latest_of(history: Sequence[Checkpoint]) -> int:
    """Return the number of the newest checkpoint that no restore has taken, or 0. Repeated deploys count as one."""
    numbers = {each.number for each in history}
    for each in reversed(history):
        if each.reason not in ("rollback", "copy"):
            return each.first if each.first in numbers else each.number
    return 0


def choose(name: str, history: Sequence[Checkpoint], number: int) -> Checkpoint:
    """Return the checkpoint with this number. Raises MissingError."""
    if found := next((each for each in history if each.number == number), None):
        return found
    if not history or not number:
        why = "an app gets one each day if it has data, and one before a change"
        hint = (
            f"see `freecloud apps history {name}`, or return to an earlier release with `freecloud apps rollback APP`"
        )
        raise MissingError(f"{name} has no checkpoint to return to", why=why, hint=hint, code="checkpoint.none")
    hint = f"choose one of {', '.join(str(each.number) for each in history)} with --to"
    raise MissingError(f"checkpoint {number} of {name} not found", hint=hint)


def encode(history: Sequence[Checkpoint]) -> bytes:
    """Encode the record. This is a stored format."""
    return zlib.compress(json.dumps(history, default=_stored_fields, separators=(",", ":")).encode())


def _stored_fields(part: Any) -> dict[str, Any]:
    """Leave out the fields that have their defaults, so that the previous release can read what it could write."""
    stored = {}
    for each in fields(part):
        default = each.default if each.default_factory is MISSING else each.default_factory()
        if (value := getattr(part, each.name)) != default:
            stored["before" if each.name == "reason" else each.name] = value
    return stored


def decode(record: bytes | None) -> list[Checkpoint]:
    """Raises DamagedError."""
    if not record:
        return []
    kinds = {
        "apps": SavedApp,
        "volumes": SavedVolumes,
        "databases": SavedDatabase,
        "tables": SavedTables,
        "buckets": SavedBucket,
    }
    try:
        history = []
        for stored in json.loads(zlib.decompress(record)):
            for key, kind in kinds.items():
                stored[key] = {name: kind(**part) for name, part in stored.get(key, {}).items()}
            history.append(Checkpoint(stored.pop("before"), **stored))
    except (zlib.error, ValueError, TypeError, KeyError) as error:
        raise DamagedError("cannot read the checkpoints", why=type(error).__name__) from error
    return history
