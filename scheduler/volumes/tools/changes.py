"""Tells whether a volume has changed since its last snapshot, without starting a process. Every function blocks.

STATE/saved.json   the daemon's record of the last snapshot from this directory
STATE/work/        the worker's mirror and notes; it belongs to the app's user, so the daemon never reads it
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import astuple
from pathlib import Path

from mesh.dataclass import dataclass
from scheduler.runtimes.procfs import boot_id
from scheduler.volumes.tools.model import Source
from scheduler.volumes.tools.worker.settling import flush_mappings
from scheduler.volumes.tools.worker.tree import fingerprint, ownership_of, walk

RECORD = "saved.json"


@dataclass(frozen=True, slots=True)
class Record:
    """The last snapshot that was taken of a directory."""

    snapshot: str
    size_bytes: int
    fingerprint: str  # of the directory; "" if a change could leave it the same
    ownership: Sequence[int] | None = None  # of a container's directory, as the container sees it
    outside: Sequence[int] | None = None  # the same as the daemon saw it, before the snapshot


def has_changed(source: Source) -> bool:
    """Return False only if the directory certainly equals its parent snapshot. It reads no file's content."""
    return unchanged_record(source) is None


def unchanged_record(source: Source) -> Record | None:
    """Return the record of the parent snapshot if the directory certainly equals it."""
    record = read_record(source)
    try:
        if record and record.outside and tuple(record.outside) != ownership_of(str(source.folder)):
            return None
        if record and record.fingerprint and source.mount is not None:
            flush_mappings(str(source.folder))
        if record and record.fingerprint and record.fingerprint == fingerprint(walk(str(source.folder))):
            return record
    except OSError:
        return None  # a container's files may be closed to the daemon; otherwise the snapshot reports the cause
    return None


def read_record(source: Source) -> Record | None:
    """Return the record if it describes the parent snapshot. A power cut may lose ctimes, so it lasts for one boot."""
    try:
        boot, *fields = json.loads((source.state / RECORD).read_bytes())
        record = Record(*fields)
    except OSError, ValueError, TypeError:
        return None
    return record if (boot, record.snapshot) == (boot_id() + mount_key(source), source.parent) else None


def mount_key(source: Source) -> str:
    """Identify the primary that serves a source. The next one may have lost changes, as after a power cut."""
    return "" if source.mount is None else f" {source.mount.pid} {source.mount.start_time}"


def write_record(source: Source, record: Record) -> None:
    (source.state / RECORD).write_text(json.dumps([boot_id() + mount_key(source), *astuple(record)]))


def remove_record(state: Path) -> None:
    (state / RECORD).unlink(missing_ok=True)


def unchanged_records(sources: Sequence[Source]) -> dict[str, Record | None]:
    return {source.name: unchanged_record(source) for source in sources}
