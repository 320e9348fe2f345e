"""The daemon's child process for scheduled backups. It uses the messages of `daemon.base.child_job`:

daemon   {"job": "check" | "backup", "schedule": {...}, "previous": {"name", "last_complete"} | null, "home", "socket"}
child    {"progress": TEXT, "written": BYTES}                                                      at most once a second
         {"result": {"location", "size_bytes", "warnings", "last_complete", "marker"}} | {"error": {...}}           last

The job "list" has the mesh's id in "mesh", and its result is a `StoredArchives` document.
"""

from __future__ import annotations

import json
import os
import secrets
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO

from daemon.backup.archiving import catalog, disk_marker, operations
from daemon.backup.archiving.encryption import ArchiveKey
from daemon.backup.archiving.locations import S3, Directory, Folder, Location, Write
from daemon.backup.archiving.sections import Context
from daemon.base import child_job
from daemon.base.reporting import LineReporter
from daemon.client import Client
from daemon.documents.backup_schedule import StoredArchive, StoredArchives
from mesh.dataclass import dataclass
from mesh.errors import FailedError, FreecloudError

NAME = "the backup process"
NICENESS = 10
OOM_SCORE = 500
WARNINGS_MAX, WARNING_CHARS_MAX = 5, 300
LISTED_MAX, LISTING_BYTES_MAX = 200, 64 * 1024


@dataclass(frozen=True, slots=True)
class Previous:
    """The names of two earlier scheduled backups, used to decide which old archives to delete.

    `name` is the last successful backup, and `last_complete` is the last one that left no data out.
    """

    name: str = ""
    last_complete: str = ""


def previous_of(job: dict[str, Any]) -> Previous:
    """Read a job's earlier archives. A daemon from before an upgrade names only the last complete one."""
    if "previous" not in job:
        return Previous(name="~", last_complete=job["last_complete"])  # "~" sorts after every archive's name
    return Previous(**job["previous"] or {})


def run(job: dict[str, Any]) -> dict[str, Any]:
    schedule = job["schedule"]
    try:
        place = _directory(schedule)
        if job["job"] == "check":
            check(place)
            marker = disk_marker.mark(place) if isinstance(place, Folder) and schedule.get("should_mark") else ""
            return {"result": {"marker": marker}}
        if job["job"] == "list":
            return {"result": listing(place, job["mesh"], keep=schedule["keep"], marker=schedule["marker"])}
        memory_kib, passes, salt, secret = schedule["key"].split(":")
        key = ArchiveKey(bytes.fromhex(salt), int(memory_kib), int(passes), bytes.fromhex(secret))
        client, home = Client(Path(job["socket"])), Path(job["home"])
        previous, marker = previous_of(job), schedule.get("marker", "")
        return {"result": back_up(place, key, client, home, keep=schedule["keep"], previous=previous, marker=marker)}
    except OSError as error:
        action = "list" if job["job"] == "list" else "write to"
        raise FailedError(f"cannot {action} {schedule['location']}", why=_cause(error)) from error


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


def listing(place: Directory, mesh: str, *, keep: int, marker: str) -> StoredArchives:
    """Describe the newest archives, as many as fit into one message."""
    if isinstance(place, Folder) and marker:
        disk_marker.check(place, marker)
    found = catalog.archives(place.files())
    expiring = set(catalog.expiring(found, mesh, keep))
    listed: list[StoredArchive] = []
    room = LISTING_BYTES_MAX
    for each in reversed(found[-LISTED_MAX:]):
        entry: StoredArchive = {
            "name": each.name.encode(errors="replace").decode(),  # a file name need not be UTF-8
            "created_at": each.created_at or None,
            "size_bytes": each.size_bytes,
            "source": "other-mesh" if not mesh.startswith(each.mesh) else "schedule" if each.is_scheduled else "manual",
            "incomplete": each.is_incomplete,
            "expires_next": each.name in expiring,
        }
        if (room := room - len(json.dumps(entry))) < 0:
            break
        listed.append(entry)
    return {"archives": listed, "total": len(found), "expiring": len(expiring), "keep": keep}


def back_up(
    place: Directory, key: ArchiveKey, client: Client, home: Path, *, keep: int, previous: Previous, marker: str
) -> dict[str, Any]:
    """Make an archive, and only then delete the expired ones."""
    mesh, taken, now = operations.mesh_id(client), place.files(), time.time()
    if isinstance(place, Folder):
        marker = marker or disk_marker.adopt(place, mesh, home, has_run=bool(previous.name))
        disk_marker.require(place, marker)
    while (name := scheduled_name(mesh, now)) in taken:
        now += 1
    warnings: list[str] = []
    with _as_warning("cannot remove unfinished archives", warnings):
        place.discard_unfinished(lambda each: catalog.describe(each).is_scheduled_by(mesh))

    def before_finishing() -> None:
        if isinstance(place, Folder):
            disk_marker.require(place, marker)
        if context.omissions:
            _flag(place, name)

    watched = _Watched(place.at(name), before_finishing)
    context = Context(client, home, watched.progress, lambda text: None)
    report = operations.create(watched, key, context)
    with _as_warning("cannot delete old archives", warnings):
        prune(place, mesh, name, keep, previous)
    warnings = [*context.omissions, *warnings, place.deletion_warning(), *report["warnings"]]
    warnings = list(dict.fromkeys(filter(None, warnings)))
    shown = [each[:WARNING_CHARS_MAX] for each in warnings[:WARNINGS_MAX]]
    if len(warnings) > WARNINGS_MAX:
        shown.append(f"{len(warnings) - WARNINGS_MAX} more warnings, which `freecloud backup verify` shows")
    return {
        "location": report["location"],
        "size_bytes": report["size_bytes"],
        "warnings": shown,
        "last_complete": previous.last_complete if context.omissions else name,
        "marker": marker,
    }


def prune(place: Directory, mesh: str, latest: str, keep: int, previous: Previous) -> None:
    """Delete the expired archives. First flag the incomplete ones that a version without flags has made."""
    if previous.last_complete:
        for each in catalog.archives(place.files()):
            is_between = previous.last_complete < each.name <= previous.name and each.name != latest
            if is_between and each.is_scheduled_by(mesh) and not each.is_incomplete:
                _flag(place, each.name)
    for name in catalog.expired(catalog.archives(place.files()), mesh, latest, keep):
        place.delete(name)
    for name in catalog.unused_flags(place.files(), mesh):
        place.delete(name)


def _flag(place: Directory, name: str) -> None:
    with place.at(catalog.flag_of(name)).create() as write:
        write(b"`freecloud backup verify` shows what this archive lacks.\n")


def scheduled_name(mesh: str, now: float) -> str:
    return operations.file_name(mesh, now).removesuffix(catalog.SUFFIX) + catalog.SCHEDULED + catalog.SUFFIX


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


class _Watched:
    """Wraps a scheduled backup's destination to report progress to the daemon, which stops a backup that stalls."""

    def __init__(self, location: Location, before_finishing: Callable[[], None]) -> None:
        self.name = location.name
        self._location, self._before_finishing = location, before_finishing
        self._text, self._written, self._sent_at = "", 0, 0.0

    def progress(self, text: str) -> None:
        self._text = text
        if (now := time.monotonic()) - self._sent_at >= 1.0:
            self._sent_at = now
            child_job.send(progress=text[:WARNING_CHARS_MAX], written=self._written)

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
            self._written += len(data)
            self.progress(self._text)

        return counted


def main() -> None:
    os.nice(NICENESS)  # the I/O priority follows it
    with suppress(OSError):  # /proc may be read-only
        Path("/proc/self/oom_score_adj").write_text(str(OOM_SCORE))
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding removes the unfinished archive
    child_job.run_job(run, NAME)


if __name__ == "__main__":
    main()
