"""Objects of a backup's `files` section, written as local files."""

from __future__ import annotations

import errno
import hashlib
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from cli.storage import file_names
from cli.storage.attributes import Attributes, has_modes
from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.files_api import BUCKET, DIGEST_BYTES, MARKER, OBJECT
from daemon.backup.archiving.sections import NAMES_SHOWN, Counts, not_in_backup, unknown_entry
from mesh.errors import DamagedError, MissingError

BLOCK_BYTES = 1 << 20
METADATA = "x-amz-meta-"
BAD_NAME = (errno.EEXIST, errno.ENOTDIR, errno.EISDIR, errno.ENAMETOOLONG, errno.EINVAL, errno.EILSEQ)


@dataclass(frozen=True, slots=True)
class Wanted:
    bucket: str
    name: str  # a key, or a folder's prefix
    with_deleted: bool  # take the version before a delete marker


def write_file(entries: Iterator[Entry], wanted: Wanted, file: BinaryIO) -> Counts:
    search = _Search(wanted, is_folder=False)
    for entry in search.versions(entries):
        if _copy(entry, file):
            return {"files": 1, "bytes": entry.header["size_bytes"], "skipped": 0}
    raise search.missing()


def write_folder(entries: Iterator[Entry], wanted: Wanted, folder: Path, warn: Callable[[str], None]) -> Counts:
    """Fill an empty folder. A key that cannot be a path inside it is skipped with a warning."""
    search, done = _Search(wanted, is_folder=True), None
    counts = {"files": 0, "bytes": 0, "skipped": 0}
    for entry in search.versions(entries):
        key, size_bytes = entry.header["key"], entry.header["size_bytes"]
        if key == done:
            continue
        name = key.removeprefix(wanted.name)
        try:
            if key.endswith("/") and not size_bytes:
                if name:
                    _make_folder(entry, _inside(folder, name[:-1]))
            elif _make_file(entry, _inside(folder, name)):
                counts["files"] += 1
                counts["bytes"] += size_bytes
            else:
                continue
        except OSError as error:
            if error.errno not in BAD_NAME:
                raise
            counts["skipped"] += 1
            warn(f"skipped {key!r}: {error.strerror}; extract it with --file")
        done = key
    if done is None:
        raise search.missing()
    return counts


class _Search:
    """Finds a requested file or folder in a backup archive, and collects nearby names for a "not found" error."""

    def __init__(self, wanted: Wanted, *, is_folder: bool) -> None:
        self._wanted, self._is_folder = wanted, is_folder
        self._parent = wanted.name[: wanted.name.rstrip("/").rfind("/") + 1]
        self._neighbours: set[str] = set()
        self._deleted: str | None = None

    def versions(self, entries: Iterator[Entry]) -> Iterator[Entry]:
        """Yield the versions of each wanted key, newest first."""
        wanted, buckets = self._wanted, set[str]()
        for entry in entries:
            if entry.kind == BUCKET:
                if wanted.bucket in buckets:
                    return
                buckets.add(entry.header["name"])
            elif entry.kind not in (OBJECT, MARKER):
                raise unknown_entry(entry)
            elif entry.header["bucket"] == wanted.bucket and self._matches(key := entry.header["key"]):
                if entry.kind == MARKER and not wanted.with_deleted:
                    self._deleted = key
                elif entry.kind == OBJECT and key != self._deleted:
                    yield entry
        if wanted.bucket not in buckets:
            raise not_in_backup(f"bucket {wanted.bucket!r}", buckets)

    def missing(self) -> MissingError:
        name, bucket = self._wanted.name, self._wanted.bucket
        what = f"{'folder' if self._is_folder else 'file'} {name!r}" if name else "files"
        error = not_in_backup(f"{what} in the bucket {bucket}", self._neighbours)
        if self._deleted is not None:
            error.why, error.hint = "it had been deleted", "pass --deleted for the last version before that"
        return error

    def _matches(self, key: str) -> bool:
        if key.startswith(self._wanted.name) if self._is_folder else key == self._wanted.name:
            return True
        if key.startswith(self._parent) and len(self._neighbours) <= NAMES_SHOWN:
            self._neighbours.add(self._parent + "".join(key.removeprefix(self._parent).partition("/")[:2]))
        return False


def _inside(folder: Path, name: str) -> Path:
    parts = name.split("/")
    if not all(part not in ("", ".") and file_names.is_valid(part) for part in parts):
        raise OSError(errno.EINVAL, "its key is not a valid path")
    return folder.joinpath(*parts)


def _make_folder(entry: Entry, path: Path) -> None:
    mode = _attributes(entry, is_folder=True).mode
    path.mkdir(0o777 if mode is None else mode | stat.S_IRWXU, parents=True, exist_ok=True)


def _make_file(entry: Entry, path: Path) -> bool:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("xb") as file:
        is_whole = _copy(entry, file)
    if not is_whole:
        path.unlink()
    return is_whole


def _copy(entry: Entry, file: BinaryIO) -> bool:
    """Replace the file's content, mode and time. Return False for a version that was replaced while it was saved."""
    file.seek(0)
    file.truncate()
    digest, left = hashlib.md5(usedforsecurity=False), entry.header["size_bytes"]
    while piece := entry.body.read(min(left, BLOCK_BYTES)):
        digest.update(piece)
        file.write(piece)
        left -= len(piece)
    if len(saved := entry.body.read(DIGEST_BYTES)) < DIGEST_BYTES:
        return False
    if saved != digest.digest():
        raise DamagedError(f"cannot extract {entry.header['key']!r}", why="its content does not match its checksum")
    file.flush()
    attributes = _attributes(entry, is_folder=False)
    if has_modes():
        with suppress(PermissionError):  # FAT and some network file systems do not store these
            if attributes.mtime_ns is not None:
                os.utime(file.fileno(), ns=(attributes.mtime_ns, attributes.mtime_ns))
            if attributes.mode is not None:
                os.fchmod(file.fileno(), attributes.mode)
    return True


def _attributes(entry: Entry, *, is_folder: bool) -> Attributes:
    metadata = {name.removeprefix(METADATA): value for name, value in entry.header["headers"].items()}
    uploaded = Attributes(mtime_ns=entry.header["modified_ms"] * 1_000_000)
    return Attributes.parse(metadata, is_folder=is_folder).or_else(uploaded)
