"""The local files of uploads and downloads."""

from __future__ import annotations

import os
import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from freecloud.errors import UsageError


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


@contextmanager
def replacement(path: Path) -> Iterator[BinaryIO]:
    """Open a temporary file that takes the place of `path` if the block succeeds."""
    path = path.resolve()
    partial = path.with_name(f".freecloud-{secrets.token_hex(8)}.part")
    try:
        with partial.open("xb") as file:
            if path.exists():
                shutil.copymode(path, partial)
            yield file
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
