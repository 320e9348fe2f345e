"""The child process that inspects a store or exports a volume from it. It changes none of the store's data."""

from __future__ import annotations

import io
import re
import sqlite3
from collections.abc import Buffer
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

from daemon.base.child_job import run_job, send_bytes
from mesh.errors import ConflictError, DamagedError, DiskError, MissingError
from scheduler.volumes.folders import STORED_PREFIX
from scheduler.volumes.store import frames
from scheduler.volumes.store.changes import ROOT, Inode, RemoveName, SetName
from scheduler.volumes.store.inspection import inspect
from scheduler.volumes.store.log_file import LogFile
from scheduler.volumes.store.ring import Ring
from scheduler.volumes.store.store import LOG, META

FOLDER = re.compile(rb"[a-z0-9-]{1,40}\.[0-9a-f]{16}")
FOLDERS_MAX = 1024
READS_MAX = 20
PIECE_BYTES = 64 * 1024


class Contents(NamedTuple):
    folders: list[str]
    changed_ms: int
    has_run_folder: bool = False


def read_contents(store: Path) -> Contents:
    """List the volumes' folders, and find the last change, as they are after the frames in the ring.

    The log's own modification time would not do, because a start of the member writes it too.
    """
    names: dict[bytes, bool] = {}
    changed_ns = 0
    with closing(LogFile(store / LOG, is_writable=False)) as log:
        ring = Ring(log)
        for position in range(log.state.checkpoint_position + 1, ring.last.position + 1):
            for change in frames.changes_of(ring.read(position)):
                if type(change) is Inode:
                    changed_ns = max(changed_ns, change.changed)
                elif isinstance(change, SetName | RemoveName) and change.parent == ROOT:
                    names[change.name] = type(change) is SetName
    stored_names, stored_ns = _read_meta(store)
    names, changed_ns = dict.fromkeys(stored_names, True) | names, max(changed_ns, stored_ns)
    folders = sorted(name.decode() for name, exists in names.items() if exists and FOLDER.fullmatch(name))
    has_run_folder = any(exists and name.startswith(STORED_PREFIX.encode()) for name, exists in names.items())
    return Contents(folders[:FOLDERS_MAX], changed_ns // 1_000_000, has_run_folder)


def _read_meta(store: Path) -> tuple[list[bytes], int]:
    """Return the root's names and the last change. A running member locks meta.db, so this reads without a lock."""

    def versions() -> list[int]:
        return [each.stat().st_mtime_ns for each in sorted(store.glob(f"{META}*"))]

    why = "it keeps changing"
    for _ in range(READS_MAX):
        before = versions()
        try:
            with closing(sqlite3.connect(f"{(store / META).as_uri()}?mode=ro&vfs=unix-none", uri=True)) as meta:
                meta.setconfig(sqlite3.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE)  # or it could delete the member's WAL
                meta.execute("PRAGMA locking_mode = EXCLUSIVE")  # for an index of the WAL in memory
                names = [name for (name,) in meta.execute("SELECT name FROM names WHERE parent = ?", (ROOT,))]
                (changed_ns,) = meta.execute("SELECT max(changed) FROM inodes").fetchone()
        except sqlite3.Error as error:
            why = str(error)
        else:
            if versions() == before:
                return names, changed_ns or 0
    raise DamagedError(f"cannot read {store / META}", why=why)


def describe(store: Path, group: str) -> dict[str, Any]:
    summary = inspect(store)
    if summary.group != group:
        raise ConflictError(f"cannot use the store {store}", why="it belongs to earlier volumes of the app")
    contents = read_contents(store) if summary.is_complete else Contents([], 0)
    return {"is_complete": summary.is_complete, "end": summary.last, **contents._asdict()}


def _extract_hint(store: Path) -> str:
    return f"run `freecloud volumes extract {store} FOLDER` on its node"


def choose_folder(store: Path, name: str, current: str) -> str:
    """Find a volume's folder. A restore or an import that was interrupted leaves two of one name."""
    folders, _, has_run_folder = read_contents(store)
    if has_run_folder:
        raise ConflictError(
            "an export would lack the newest files, which are in the folder of the app's last run",
            hint=f"{_extract_hint(store)}, and look in FOLDER/{STORED_PREFIX}*/work too",
        )
    found = [each for each in folders if each.partition(".")[0] == name]
    if f"{name}.{current}" in found:
        return f"{name}.{current}"
    if not found:
        names = ", ".join(sorted({each.partition(".")[0] for each in folders})) or "none"
        raise MissingError(f"the store has no volume {name}", hint=f"its volumes are: {names}")
    if len(found) > 1:
        raise ConflictError(f"the store has {len(found)} folders of the volume {name}", hint=_extract_hint(store))
    return found[0]


class _Pieces(io.RawIOBase):
    """Sends what is written to the daemon."""

    def writable(self) -> bool:
        return True

    def write(self, content: Buffer) -> int:
        piece = bytes(memoryview(content)[:PIECE_BYTES])
        send_bytes(piece)
        return len(piece)


def export(store: Path, folder: str) -> None:
    from scheduler.volumes.store.extraction import write_tar

    scratch = store.with_name(f"{store.name}.export")  # the node deletes it with the store
    try:
        scratch.mkdir(mode=0o700, exist_ok=True)
    except OSError as error:
        raise DiskError(f"cannot create {scratch}", why=str(error.strerror)) from error
    with io.BufferedWriter(_Pieces(), PIECE_BYTES) as stream:
        report = write_tar(store, stream, folder, scratch=scratch)
    if report.problem_count:
        hint = f"{_extract_hint(store)}, which saves what is left"
        raise DamagedError("the store is damaged", why=report.problems[0], hint=hint)


def _work(job: dict[str, Any]) -> dict[str, Any]:
    store = Path(job["store"])
    if job["task"] == "inspect":
        return {"result": describe(store, job["group"])}
    export(store, choose_folder(store, job["name"], job["current"]))
    return {"result": {}}


if __name__ == "__main__":
    run_job(_work, "the process that reads a store")
