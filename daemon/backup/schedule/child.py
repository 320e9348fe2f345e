"""The daemon's child process for scheduled backups. It uses the messages of `daemon.base.child_job`:

daemon   {"job": "check" | "backup", "schedule": {...}, "previous": {"name", "last_complete"} | null, "home", "socket"}
child    {"progress": TEXT, "written": BYTES}                                                      at most once a second
         {"result": {"location", "size_bytes", "warnings", "last_complete", "marker"}} | {"error": {...}}           last

A job also has the node's package mirror in "mirror", its "limits", and "verify" if the backup is to be read back and
loaded. Its result has "added_bytes", "verification_error", "is_partial" and "may_be_damaged". The job "list" has the
mesh's id in "mesh", and its result is a `StoredArchives` document.
"""

from __future__ import annotations

import json
import os
import secrets
import signal
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, BinaryIO

from daemon.backup.archiving import catalog, disk_marker, operations, postgres, repository
from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.encryption import ArchiveKey
from daemon.backup.archiving.locations import S3, Directory, Folder, Location, Write
from daemon.backup.archiving.repository import Repository, Snapshot
from daemon.backup.archiving.restic import find_restic
from daemon.backup.archiving.sections import Context
from daemon.backup.own_folders import refuse_node_folder
from daemon.base import child_job
from daemon.base.reporting import LineReporter
from daemon.client import Client
from daemon.config.limits import NodeLimits, limits_of
from daemon.documents.backup_schedule import StoredArchive, StoredArchives
from daemon.sql.dump.syntax import PARTIAL
from mesh.dataclass import dataclass
from mesh.errors import DeadlineError, FailedError, FreecloudError, Kind, MissingError, UpgradeNeeded

NAME = "the backup process"
NICENESS = 10
OOM_SCORE = 500
WARNINGS_MAX, WARNING_CHARS_MAX = 5, 300
ERROR_CHARS_MAX = 600
NOT_TRIED = (MissingError.code, UpgradeNeeded.code, "limit.disk-mark", "limit.postgres-dumps", "backup.not-tried")
"""The errors of a trial load that say nothing about the backup: a dropped database, an upgrade, or a limit."""

INSTALL_S = 30.0
LISTED_MAX, LISTING_BYTES_MAX = 200, 64 * 1024


@dataclass(frozen=True, slots=True)
class Previous:
    """The names of two earlier scheduled backups, used to decide which old archives to delete.

    `name` is the last successful backup, and `last_complete` is the last one that left no data out.
    """

    name: str = ""
    last_complete: str = ""


@dataclass(frozen=True, slots=True)
class Incremental:
    """What a run needs to write to a restic repository."""

    find_restic: Callable[[Callable[[str], None]], Path]  # takes a function that reports a download


def run(job: dict[str, Any]) -> dict[str, Any]:
    schedule = job["schedule"]
    periods = catalog.Periods(*(schedule[f"keep_{name}"] for name in ("daily", "weekly", "monthly")))
    keep, marker, is_incremental = schedule["keep"], schedule["marker"], schedule["incremental"]
    try:
        place = _directory(schedule)
        if job["job"] == "check":
            if isinstance(place, Folder):
                refuse_node_folder(place.path, Path(job["home"]))
            check(place)
            salt = _check_repository(place, job) if is_incremental else ""
            marker = disk_marker.mark(place) if isinstance(place, Folder) and schedule.get("should_mark") else ""
            return {"result": {"marker": marker, "salt": salt}}
        if job["job"] == "list":
            found = listing(place, job["mesh"], keep=keep, marker=marker, periods=periods, incremental=is_incremental)
            return {"result": found}
        key, client, home = _key_of(schedule), Client(Path(job["socket"])), Path(job["home"])
        form = Incremental(partial(_restic, job)) if is_incremental else None
        options = {"keep": keep, "periods": periods, "previous": Previous(**job["previous"] or {}), "marker": marker}
        trial_limits = limits_of(job.get("limits")) if job["verify"] else None
        return {"result": back_up(place, key, client, home, incremental=form, verify_with=trial_limits, **options)}
    except OSError as error:
        action = "list" if job["job"] == "list" else "write to"
        raise FailedError(f"cannot {action} {schedule['location']}", why=_cause(error)) from error


def _key_of(schedule: dict[str, Any]) -> ArchiveKey:
    memory_kib, passes, salt, secret = schedule["key"].split(":")
    return ArchiveKey(bytes.fromhex(salt), int(memory_kib), int(passes), bytes.fromhex(secret))


def _restic(job: dict[str, Any], progress: Callable[[str], None], limit_s: float = inf) -> Path:
    return find_restic(Path(job["home"], "packages"), job["mirror"], progress, limit_s)


def _check_repository(place: Directory, job: dict[str, Any]) -> str:
    """Raise unless restic can be had, and can use the place with the schedule's key. Return a repository's salt."""
    with place.for_restic():
        if job["schedule"]["key"]:
            repository.check_key(place, _key_of(job["schedule"]))
        else:
            with suppress(DeadlineError):  # the download is slow, and the first run has time for it
                _restic(job, lambda text: None, INSTALL_S)
    return repository.stored_key(place)


def check(place: Directory) -> None:
    """Do to a small file what a backup and its retention do."""
    name = f".freecloud-probe-{secrets.token_hex(8)}"
    with place.at(name).create() as write:
        write(b"freecloud")
    try:
        if name not in place.files():
            raise FailedError(f"{place.name} does not list a file that was just written")
    finally:
        place.delete(name)


def listing(
    place: Directory,
    mesh: str,
    *,
    keep: int,
    marker: str,
    periods: catalog.Periods = catalog.NO_PERIODS,
    incremental: bool = False,
) -> StoredArchives:
    """Describe the newest archives, as many as fit into one message."""
    if isinstance(place, Folder) and marker:
        disk_marker.check(place, marker)
    found = catalog.archives(place.files())
    subject, now = _subject_to_retention(found, incremental=incremental), datetime.now(UTC).isoformat()
    expiring = set(catalog.expiring(subject, mesh, keep, periods, now))
    listed: list[StoredArchive] = []
    room = LISTING_BYTES_MAX
    for each in reversed(repository.with_sizes(place, found[-LISTED_MAX:])):
        entry: StoredArchive = {
            "name": each.name.encode(errors="replace").decode(),  # a file name need not be UTF-8
            "created_at": each.created_at or None,
            "size_bytes": each.size_bytes,
            "added_bytes": each.added_bytes,
            "source": "other-mesh" if not mesh.startswith(each.mesh) else "schedule" if each.is_scheduled else "manual",
            "incomplete": each.is_incomplete,
            "expires_next": each.name in expiring,
        }
        if (room := room - len(json.dumps(entry))) < 0:
            break
        listed.append(entry)
    return {
        "archives": listed,
        "total": len(found),
        "expiring": len(expiring),
        "keep": keep,
        "keep_daily": periods.daily,
        "keep_weekly": periods.weekly,
        "keep_monthly": periods.monthly,
        "incremental": incremental,
    }


def back_up(
    place: Directory,
    key: ArchiveKey,
    client: Client,
    home: Path,
    *,
    keep: int,
    previous: Previous,
    marker: str,
    periods: catalog.Periods = catalog.NO_PERIODS,
    incremental: Incremental | None = None,
    verify_with: NodeLimits | None = None,
) -> dict[str, Any]:
    """Make a backup, verify it if `verify_with` has the node's limits, and only then delete the expired ones."""
    mesh, reporter = operations.mesh_id(client), _Reporter()
    if isinstance(place, Folder):
        marker = marker or disk_marker.adopt(place, mesh, home, has_run=bool(previous.name))
        disk_marker.require(place, marker)
    context, warnings = Context(client, home, reporter.progress, lambda text: None), list[str]()
    with _as_warning("cannot remove unfinished archives", warnings):
        place.discard_unfinished(lambda each: catalog.describe(each).is_scheduled_by(mesh))

    def before_finishing() -> None:
        if isinstance(place, Folder):
            disk_marker.require(place, marker)
        if context.omissions:
            _flag(place, name)

    writer = None
    if incremental is not None:
        writer = Repository(place, key, incremental.find_restic(reporter.progress), reporter.progress)
    with writer.writing() if writer else nullcontext():
        name = scheduled_name(mesh, time.time(), catalog.POINTER if writer else catalog.SUFFIX, place.files())
        location = writer.at(name) if writer else place.at(name)
        report = operations.create(_Watched(location, reporter, before_finishing), None if writer else key, context)
        limits = verify_with if report["counts"].get("tables") else None
        faults = _verify(location, key, writer, context, limits) if verify_with else []
        may_be_damaged = any(map(_may_be_damage, faults))
        if not may_be_damaged:  # an older backup may be the last one that can be restored
            with _as_warning("cannot delete old archives", warnings):
                prune(place, mesh, name, keep, previous, periods)
                if writer:
                    writer.forget(lambda each: catalog.describe(each).is_scheduled_by(mesh))
    return {
        "location": report["location"],
        "size_bytes": report["size_bytes"],
        "added_bytes": location.pointer.added_bytes if isinstance(location, Snapshot) else None,
        "warnings": _shortened([*context.omissions, *warnings, place.deletion_warning(), *report["warnings"]]),
        "last_complete": previous.last_complete if context.omissions else name,
        "marker": marker,
        "verification_error": _described(faults) if verify_with else None,
        "is_partial": {each.stable_code for each in faults} == {PARTIAL},
        "may_be_damaged": may_be_damaged,
    }


def _verify(
    location: Location, key: ArchiveKey, writer: Repository | None, context: Context, limits: NodeLimits | None
) -> list[FreecloudError]:
    """Read a backup back, load its databases, and check the structure of a repository. Return the errors.

    Args:
        limits: Those of the scratch node for the built-in databases, or None if they have no tables.
    """
    faults: list[FreecloudError] = []

    def load(section: str, entries: Iterator[Entry]) -> None:
        if section == "databases" and limits is not None:
            from daemon.backup.schedule import trial

            faults.extend(trial.try_loading(entries, context, limits))
        else:
            faults.extend(filter(None, (postgres.try_loading(entry, context) for entry in entries)))

    try:
        operations.verify(location, key, context.progress, load)
        if writer:
            writer.check()
    except FreecloudError as error:
        faults.insert(0, error)
    except OSError as error:
        faults.insert(0, FailedError(f"cannot read {location.name}", why=_cause(error)))
    return faults


def _may_be_damage(error: FreecloudError) -> bool:
    """Return False if a trial load was partial, found no server, or was not tried."""
    return error.kind is not Kind.UNAVAILABLE and error.stable_code not in (PARTIAL, *NOT_TRIED)


def _described(errors: list[FreecloudError]) -> str:
    return "; ".join(": ".join(filter(None, (each.what, each.why))) for each in errors)[:ERROR_CHARS_MAX]


def _shortened(warnings: list[str]) -> list[str]:
    warnings = list(dict.fromkeys(filter(None, warnings)))
    shown = [each[:WARNING_CHARS_MAX] for each in warnings[:WARNINGS_MAX]]
    if len(warnings) > WARNINGS_MAX:
        shown.append(f"{len(warnings) - WARNINGS_MAX} more warnings, which `freecloud backup verify` shows")
    return shown


def prune(
    place: Directory,
    mesh: str,
    latest: str,
    keep: int,
    previous: Previous,
    periods: catalog.Periods = catalog.NO_PERIODS,
) -> None:
    """Delete the expired archives. First flag the incomplete ones that a version without flags has made."""
    if previous.last_complete:
        for each in catalog.archives(place.files()):
            is_between = previous.last_complete < each.name <= previous.name and each.name != latest
            if is_between and each.is_scheduled_by(mesh) and not each.is_incomplete:
                _flag(place, each.name)
    found = _subject_to_retention(catalog.archives(place.files()), incremental=latest.endswith(catalog.POINTER))
    for name in catalog.expired(found, mesh, latest, keep, periods):
        place.delete(name)
    for name in catalog.unused_flags(place.files(), mesh):
        place.delete(name)


def _subject_to_retention(found: list[catalog.Archive], *, incremental: bool) -> list[catalog.Archive]:
    """Leave snapshots alone in a schedule of archives, whose key cannot free their space."""
    return [each for each in found if incremental or not each.is_incremental]


def _flag(place: Directory, name: str) -> None:
    with place.at(catalog.flag_of(name)).create() as write:
        write(b"`freecloud backup verify` shows what this archive lacks.\n")


def scheduled_name(mesh: str, now: float, suffix: str = catalog.SUFFIX, files: Iterable[str] = ()) -> str:
    return catalog.file_name(mesh, now, catalog.SCHEDULED + suffix, files)


def _directory(schedule: dict[str, Any]) -> Directory:
    if not schedule["location"].startswith(S3):
        return Folder(Path(schedule["location"]))
    from daemon.backup.archiving.s3_locations import Access, Prefix, split_url

    _, prefix, _ = split_url(schedule["location"], is_prefix=True)
    log = LineReporter(partial(print, file=sys.stderr))
    return Prefix(Access(schedule["settings"], schedule["credential"], schedule["ca_pem"]), prefix, log.warn)


@contextmanager
def _as_warning(what: str, warnings: list[str]) -> Iterator[None]:
    try:
        yield
    except (FreecloudError, OSError) as error:
        warnings.append(f"{what}: {_cause(error)}")


def _cause(error: Exception) -> str:
    return (error.strerror if isinstance(error, OSError) else None) or str(error)


class _Reporter:
    """Reports progress to the daemon, which stops a backup that stalls."""

    def __init__(self) -> None:
        self._text, self._written, self._sent_at = "", 0, 0.0

    def progress(self, text: str) -> None:
        self._text = text
        if (now := time.monotonic()) - self._sent_at >= 1.0:
            self._sent_at = now
            child_job.send(progress=text[:WARNING_CHARS_MAX], written=self._written)

    def wrote(self, size_bytes: int) -> None:
        self._written += size_bytes
        self.progress(self._text)


class _Watched:
    """Wraps a scheduled backup's destination, to count the bytes and to act before the backup gets its name."""

    def __init__(self, location: Location, reporter: _Reporter, before_finishing: Callable[[], None]) -> None:
        self.name = location.name
        self._location, self._reporter, self._before_finishing = location, reporter, before_finishing

    @contextmanager
    def create(self) -> Iterator[Write]:
        with self._location.create() as write:
            yield self._counting(write)
            self._before_finishing()

    def open(self) -> AbstractContextManager[BinaryIO]:
        return self._location.open()

    def _counting(self, write: Write) -> Callable[[bytes], None]:
        def counted(data: bytes) -> None:
            write(data)
            self._reporter.wrote(len(data))

        return counted


def main() -> None:
    os.nice(NICENESS)  # the I/O priority follows it
    with suppress(OSError):  # /proc may be read-only
        Path("/proc/self/oom_score_adj").write_text(str(OOM_SCORE))
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding removes the unfinished archive
    child_job.run_job(run, NAME)


if __name__ == "__main__":
    main()
