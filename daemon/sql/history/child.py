"""The child process in which a node saves a point of the SQL history, or restores from one.

    daemon   {"job": "save" | "table" | "app" | "stream", "home": PATH, ...}
    child    {"get": NAME}, which the daemon answers with {"chunk": BASE64}; for a stream, with its next piece
             {"put": NAME}, followed by the chunk's bytes
             {"progress": TEXT} | {"warning": TEXT}
             {"result": {...}} | {"error": {...}}

To save, the child first sends {"ready": true}. It takes the snapshot at the daemon's next message and sends that again.
The message after it names the base point, the key and the epoch.
"""

from __future__ import annotations

import base64
import time
from pathlib import Path
from typing import Any

from daemon.base import child_job
from daemon.sql.dump.session import BUSY, LOST_SNAPSHOT, explained, sqlstate
from daemon.sql.history.chunks import ChunkReader
from daemon.sql.history.manifest import opened, read_manifest
from daemon.sql.history.saving import Snapshot
from mesh.errors import FailedError, FreecloudError

ATTEMPTS = 3
CONFLICTS = ("40001", "40P01")

PROGRESS_EVERY_S = 3.0
WARNINGS_MAX = 50


class _Messages:
    """Passes progress and warnings to the daemon."""

    def __init__(self) -> None:
        self._next_progress = time.monotonic() + PROGRESS_EVERY_S
        self._warnings = 0

    def progress(self, text: str) -> None:
        if time.monotonic() >= self._next_progress:
            self._next_progress = time.monotonic() + PROGRESS_EVERY_S
            child_job.progress(text)

    def warn(self, text: str) -> None:
        self._warnings += 1
        if self._warnings <= WARNINGS_MAX:
            child_job.send(warning=text[: child_job.TEXT_CHARS_MAX])
        elif self._warnings == WARNINGS_MAX + 1:
            child_job.send(warning="further warnings are not shown")

    def warn_of_omission(self, text: str) -> None:
        self.warn(text)

    def warn_of_partial(self, database: str, text: str) -> None:
        child_job.send(warning=text[: child_job.TEXT_CHARS_MAX])


def _get(name: str) -> bytes:
    child_job.send(get=name)
    return base64.b64decode(next(child_job.messages())["chunk"])


def _put(name: str, content: bytes) -> None:
    child_job.send(put=name)
    child_job.send_bytes(content)


def _save(home: Path, job: dict[str, Any]) -> dict[str, Any]:
    with explained("cannot save a point of the SQL history", {"40001": BUSY}):
        snapshot = Snapshot(home, job["database"])
        child_job.send(ready=True)
        next(child_job.messages())
        snapshot.fix()
        child_job.send(ready=True)
        base = next(child_job.messages())
        try:
            return snapshot.save(ChunkReader(_get), _put, bytes.fromhex(base["key"]), base["epoch"], base["root"])
        except FreecloudError as error:
            if sqlstate(error) not in LOST_SNAPSHOT:
                raise
            return {"lost": {"why": error.what, "hint": BUSY}}


def _restore_table(home: Path, job: dict[str, Any]) -> dict[str, Any]:
    from daemon.sql.history.table_restore import Wanted, restore_table

    return restore_table(home, ChunkReader(_get), job["points"], Wanted(**job["wanted"]), _Messages())


def _restore_app(home: Path, job: dict[str, Any]) -> dict[str, Any]:
    from daemon.sql.history.app_restore import restore_app

    reader = ChunkReader(_get)
    records = [record for each in read_manifest(reader, job["root"]).values() for record in each]
    for _ in range(ATTEMPTS - 1):
        try:
            return restore_app(home, opened(reader, records), job["app"], job["into"], _Messages())
        except FailedError as error:
            if not isinstance(error.__cause__, FreecloudError) or sqlstate(error.__cause__) not in CONFLICTS:
                raise
    return restore_app(home, opened(reader, records), job["app"], job["into"], _Messages())


def _load_app(home: Path, job: dict[str, Any]) -> dict[str, Any]:
    from daemon.sql.dump.record_stream import read_records
    from daemon.sql.history.app_restore import restore_app

    return restore_app(home, read_records(iter(lambda: _get(""), b"")), job["app"], job["into"], _Messages())


JOBS = {"save": _save, "table": _restore_table, "app": _restore_app, "stream": _load_app}


def main() -> None:
    child_job.run_job(lambda job: {"result": JOBS[job["job"]](Path(job["home"]), job)}, "the SQL history's process")


if __name__ == "__main__":
    main()
