"""Keeps a download or `sync --down` from replacing or deleting work that may exist only in a local file.

A file that was edited since its last transfer is such work, and an unedited download is not. Any other file is work
if it is newer than the object that would replace it, or if it would be deleted and was never in a bucket.
"""

from __future__ import annotations

import argparse
import os
import stat
from collections.abc import Iterable, Mapping
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

from cli import confirmation, output
from cli.providers import prompts
from cli.storage.attributes import NS, Attributes
from cli.storage.etags import Checksum
from cli.storage.object_store import READ_BYTES, ObjectStore
from cli.storage.summary import Summary
from cli.storage.transfer_record import Transfer, stamp_of
from mesh.errors import ConflictError, RefusedError

if TYPE_CHECKING:
    from daemon.documents.files import StoredObject

LISTED_MAX = 20


class LocalWork:
    """Finds the local work that one command would destroy, asks about it, and remembers the answer."""

    def __init__(self, store: ObjectStore, options: argparse.Namespace) -> None:
        self._store, self._options = store, options
        self._released: dict[Path, str] = {}  # the files that may go, with their stamps at that decision
        self._kept: list[Path] = []

    def is_at(self, path: Path, stored: StoredObject | None) -> bool:
        """Return whether work is lost if this object replaces the file, or, without one, if the file is deleted."""
        status = _file_status(path)
        if status is None or self._released.get(path) == stamp_of(status):
            return False
        if self._is_work(path, status, stored) and not self._equals(path, stored):
            return True
        self._released[path] = stamp_of(status)
        return False

    def ask(self, *, replaced: Iterable[Path], deleted: Iterable[Path] = ()) -> set[Path]:
        """Ask whether these files with local work may go. Return those that must stay."""
        losses = {path: f"would replace the newer local file {path}" for path in replaced}
        losses |= {path: f"would delete the new or edited local file {path}" for path in deleted}
        if not losses or self._options.yes:
            return set()
        if self._store.record.failure:
            output.warn(self._store.record.failure)
        statuses = {path: _file_status(path) for path in losses}
        if not self._is_allowed(losses):
            self._kept += losses
            return set(losses)
        self._released |= {path: stamp_of(status) for path, status in statuses.items() if status}
        return set()

    def require_unchanged(self, path: Path, stored: StoredObject | None) -> None:
        """Raise ConflictError if work has appeared since the command began. Call it just before the file goes."""
        if not self._options.yes and self.is_at(path, stored):
            raise ConflictError(f"kept {path}", why="it was changed while the command ran", hint="run it again")

    def add_kept_to(self, summary: Summary) -> None:
        """Count the files that stayed. If nobody could be asked, they fail, or a script would take them as done."""
        why, hint = "it has local changes that the bucket lacks", "upload it, or add --yes to discard them"
        for path in self._kept:
            if prompts.can_ask():
                summary.add("newer")
            else:
                summary.errors.append(RefusedError(f"kept {path}", why=why, hint=hint))

    def _is_allowed(self, losses: Mapping[Path, str]) -> bool:
        is_required = confirmation.is_wanted(self._options)
        if not is_required and not prompts.can_ask():
            return False
        for loss in list(losses.values())[:LISTED_MAX]:
            output.note(loss)
        if len(losses) > LISTED_MAX:
            output.note(f"and {len(losses) - LISTED_MAX} more")
        question = f"Discard the local changes in {output.count(len(losses), 'file')}?"
        if is_required:
            confirmation.require(question)
            return True
        return prompts.confirm(question, default=False)

    def _is_work(self, path: Path, status: os.stat_result, stored: StoredObject | None) -> bool:
        known = self._store.record.find(path)
        if known is not None and _is_edited(path, status, known):
            return True
        if stored is None:
            return known is None
        if known is not None and known.is_download:
            return False
        return status.st_size > 0 and status.st_mtime_ns > _modified_ns(stored)

    def _equals(self, path: Path, stored: StoredObject | None) -> bool:
        return stored is not None and os.access(path, os.R_OK) and self._store.has_content_of(stored, path)


def _file_status(path: Path) -> os.stat_result | None:
    """Return the status of a regular file. A link has none, because its target is neither replaced nor deleted."""
    try:
        status = path.lstat()
    except OSError:  # a path that cannot be reached cannot be written either
        return None
    return status if stat.S_ISREG(status.st_mode) else None


def _is_edited(path: Path, status: os.stat_result, known: Transfer) -> bool:
    if stamp_of(status) == known.stamp:
        return False
    if status.st_size != known.size_bytes:
        return True
    checksum = Checksum(known.etag, known.size_bytes)
    try:
        with path.open("rb") as file:
            while data := file.read(READ_BYTES):
                checksum.update(data)
    except OSError:  # nothing proves that it is unedited
        return True
    return not checksum.matches()


def _modified_ns(stored: StoredObject) -> int:
    """Return the modification time that is stored in an object, or else the time of its upload."""
    mtime_ns = Attributes.of_object(stored).mtime_ns
    return int(datetime.fromisoformat(stored["modified_at"]).timestamp() * NS) if mtime_ns is None else mtime_ns
