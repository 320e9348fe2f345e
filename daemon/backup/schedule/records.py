"""The schedule and its results as the cluster state stores them. Times are in Unix milliseconds."""

from __future__ import annotations

import json
from dataclasses import asdict, field, fields
from typing import Any

from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Schedule:
    location: str  # an absolute folder, or s3://BUCKET/PREFIX/
    every_s: int  # 0 with `cron`
    cron: str
    keep: int
    node: str  # the id of the only node that may run it, or ""
    set_ms: int
    key: str = field(default="", repr=False)  # the archive key, as MEMORY_KIB:PASSES:SALT:KEY
    settings: dict[str, str] = field(default_factory=dict)
    credential: dict[str, str] = field(default_factory=dict, repr=False)
    ca_pem: str = ""
    marker: str = ""  # the file that identifies a folder; "" until the next success if an older node wrote the record
    incremental: bool = False
    keep_daily: int = 0
    keep_weekly: int = 0
    keep_monthly: int = 0
    timezone: str = ""  # of `cron`; "" is UTC

    @property
    def is_folder(self) -> bool:
        return self.location.startswith("/")


@dataclass(frozen=True, slots=True)
class Run:
    node: str
    started_ms: int


@dataclass(frozen=True, slots=True)
class Success:
    node: str
    started_ms: int
    ended_ms: int
    location: str
    size_bytes: int
    warnings: list[str]
    last_complete: str = ""  # the name of the newest archive without omissions
    added_bytes: int | None = None  # of an incremental backup

    @property
    def name(self) -> str:
        return self.location.rpartition("/")[2]

    @property
    def is_complete(self) -> bool:
        return not self.warnings or self.name == self.last_complete


@dataclass(frozen=True, slots=True)
class Failure:
    node: str
    at_ms: int
    message: str


@dataclass(frozen=True, slots=True)
class Verification:
    node: str
    at_ms: int
    location: str
    error: str  # "" if it passed
    is_partial: bool = False  # the backup is intact, but a database has objects that cannot be rebuilt
    is_unfinished: bool = False  # it found no damage, but could not try to load a database


@dataclass(frozen=True, slots=True)
class Record:
    schedule: Schedule
    due_ms: int  # of the next attempt
    failures: int = 0  # since the last success
    run: Run | None = None
    success: Success | None = None
    failure: Failure | None = None
    requested_ms: int = 0  # when a user asked for a run that no node has claimed yet
    verification: Verification | None = None
    is_paused: bool = False  # it was restored, and the original mesh may still use the destination
    folder_problem: str = ""  # why the schedule's node did not find its folder when it last looked
    node_folder: str = ""  # the state or data directory in which it found the folder; see `own_folders`


def encode(record: Record) -> bytes:
    return json.dumps(asdict(record), ensure_ascii=False).encode(errors="replace")


def decode(content: bytes) -> Record:
    found = json.loads(content)
    parts = {"schedule": Schedule, "run": Run, "success": Success, "failure": Failure, "verification": Verification}
    for name, kind in parts.items():
        found[name] = found.get(name) and _built(kind, found[name])
    return _built(Record, found)


def _built[T](kind: type[T], values: dict[str, Any]) -> T:
    """Ignore the fields that a newer version has added."""
    known = {each.name for each in fields(kind)}  # type: ignore[arg-type]
    return kind(**{name: value for name, value in values.items() if name in known})
