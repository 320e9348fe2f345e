"""The local files of uploads and downloads."""

from __future__ import annotations

import filecmp
import os
import re
import secrets
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import BinaryIO

from freecloud.errors import ConflictError, UsageError

NS = 10**9
DOWNLOADED_NS = 15_625_000
"""A downloaded file's modification time has this fraction of a second, 1/64, until something writes to the file."""


@contextmanager
def file_errors(verb: str, path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UsageError(f"cannot {verb} {path}", why=error.strerror or str(error)) from error


def local_name(key: str, to: str | os.PathLike[str] | None) -> Path:
    """Return the file to download to. In a folder it gets the last part of the key, which cannot lead elsewhere."""
    path = Path() if to is None else Path(to)
    if path.is_dir() or os.fspath(to or "").endswith(("/", os.sep)):
        name = key.rpartition("/")[2]
        if name in ("", "..") or "\0" in name or Path(name).name != name:
            raise UsageError(f"the key {key!r} gives no file name", hint="pass the path of a file")
        path /= name
    if path.exists() and not path.is_file():
        raise UsageError(f"cannot write {path}", why="it is not a regular file", hint="use `open` to get the bytes")
    return path


def modified_time(stored: str, last_modified: str) -> float:
    """Return the Unix time that an upload has stored in an object, or else that of the upload, or else 0."""
    if re.fullmatch(r"-?[0-9]{1,10}(\.[0-9]+)?", stored):
        return float(stored)
    return parsedate_to_datetime(last_modified).timestamp() if last_modified else 0.0


def _has_newer_work(path: Path, download: Path, modified_s: float) -> bool:
    if not path.exists():
        return False
    status = path.stat()
    if not status.st_size or status.st_mtime_ns % NS == DOWNLOADED_NS:
        return False
    return status.st_mtime > modified_s and not filecmp.cmp(path, download, shallow=False)


@contextmanager
def replacement(path: Path, modified_s: float, *, overwrite: bool) -> Iterator[BinaryIO]:
    """Open a temporary file that takes the place of `path` if the block succeeds, unless `path` is newer work."""
    path = path.resolve()
    partial = path.with_name(f".freecloud-{secrets.token_hex(8)}.part")
    try:
        with partial.open("xb") as file:
            if path.exists():
                shutil.copymode(path, partial)
            yield file
        if not overwrite and _has_newer_work(path, partial, modified_s):
            why, hint = "it is newer than the object", "pass overwrite=True to replace it"
            raise ConflictError(f"kept {path}", why=why, hint=hint, code="download.newer-file")
        with suppress(OSError):  # a file system that cannot set times; the file then counts as edited
            os.utime(partial, ns=(time.time_ns(), int(time.time()) * NS + DOWNLOADED_NS))
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
