"""Puts a file of one tree into another, where an app may change either. It blocks, and follows no link."""

from __future__ import annotations

import errno
import hashlib
import os
import secrets
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from mesh.errors import FailedError
from scheduler.agent.app_tree import UnlessGone, directory, entry, join

_READ = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


def share(source: Path, source_path: str, target: Path, target_path: str) -> None:
    """Give a file a second name in place of what is there. Across file systems it is copied."""
    with entry(source, source_path) as original, replacing(target, target_path) as fresh:
        try:
            os.link(original, fresh, follow_symlinks=False)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            _copy(original, fresh)


def share_new(source: Path, source_top: str, target: Path, target_top: str, paths: Iterable[str]) -> set[str]:
    """Give many files a second name, a directory at a time. Return those that have got one; the rest need `share`.

    Args:
        paths: Relative to both tops.
    """
    shared = set()
    for folder, names in _by_folder(paths).items():
        with (
            UnlessGone(),
            directory(source, join(source_top, folder)) as old,
            directory(target, join(target_top, folder), create=True) as new,
        ):
            for name in names:
                try:
                    os.link(f"{old}/{name}", f"{new}/{name}", follow_symlinks=False)
                except OSError as error:
                    if error.errno not in (errno.EEXIST, errno.ENOENT, errno.EXDEV):
                        raise
                else:
                    shared.add(join(folder, name))
    return shared


def remove_all(root: Path, paths: Iterable[str]) -> None:
    for folder, names in _by_folder(paths).items():
        with directory(root, folder) as place:
            for name in names:
                Path(f"{place}/{name}").unlink(missing_ok=True)


def _by_folder(paths: Iterable[str]) -> dict[str, list[str]]:
    folders: dict[str, list[str]] = {}
    for path in paths:
        folder, _, name = path.rpartition("/")
        folders.setdefault(folder or ".", []).append(name)
    return folders


def copy_checked(source: Path, source_path: str, target: Path, target_path: str) -> None:
    """Copy a file or a link that nothing writes to, and compare the copy with it."""
    with entry(source, source_path) as original, replacing(target, target_path) as fresh:
        _copy(original, fresh)
        if not fresh.is_symlink() and _digest(original) != _digest(fresh):
            raise FailedError(f"cannot copy {source_path}", why="the copy differs from the original")


@contextmanager
def replacing(root: Path, path: str) -> Iterator[Path]:
    """Yield a free name beside a path. What the block creates there then replaces the path atomically."""
    with entry(root, path, create=True) as place:
        fresh = place.with_name(f".{secrets.token_hex(8)}.tmp")
        try:
            yield fresh
            fresh.rename(place)
        finally:
            fresh.unlink(missing_ok=True)  # a rename keeps both names of one file


def remove(root: Path, path: str) -> None:
    with entry(root, path) as place:
        place.unlink(missing_ok=True)


def _copy(original: Path, copy: Path) -> None:
    status = original.lstat()
    if stat.S_ISLNK(status.st_mode):
        copy.symlink_to(original.readlink())
        os.chown(copy, status.st_uid, status.st_gid, follow_symlinks=False)
        return
    with os.fdopen(os.open(original, _READ), "rb") as reader, copy.open("xb") as writer:
        shutil.copyfileobj(reader, writer)
        writer.flush()
        os.fchown(writer.fileno(), status.st_uid, status.st_gid)
        os.fchmod(writer.fileno(), status.st_mode & 0o777)
        os.utime(writer.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))


def _digest(path: Path) -> bytes:
    with os.fdopen(os.open(path, _READ), "rb") as file:
        return hashlib.file_digest(file, "blake2b").digest()
