# ruff: noqa: PTH101, PTH102, PTH115, PTH123, PTH211, S103
# A copy uses strings as paths, because `pathlib` takes too much CPU for each file.
"""Makes the daemon the owner of an app build's output files, and copies them for each replica.

No function follows a symbolic link, and every one blocks.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
import shutil
import stat
from pathlib import Path

from mesh.loop.linux_calls import copy_range
from scheduler.agent.closed_folders import open_up

CHUNK_BYTES = 1 << 30
NO_RANGE_COPY = (errno.EXDEV, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL, errno.EPERM)


def seal(root: Path, builder: int | None, *, seen_at: Path | None = None) -> None:
    """Make a tree the daemon's and writable by nobody else, after the build's last process has ended.

    Sockets, pipes and hard links to other users' files are removed. Absolute links into the tree become relative, so
    that they work in a copy.

    Args:
        builder: The build's user; None if that is the daemon's.
        seen_at: The path at which the build saw the tree, if that is another.
    """
    uid, gid = os.getuid(), os.getgid()
    waiting = [str(root)]
    taken: set[int] = set()  # files with several names, which have the daemon as owner after the first
    while waiting:
        folder = waiting.pop()
        open_up(folder)
        os.chown(folder, uid, gid)
        with os.scandir(folder) as listing:
            entries = [(Path(entry.path), entry.stat(follow_symlinks=False)) for entry in listing]
        for path, status in entries:
            if stat.S_ISDIR(status.st_mode):
                waiting.append(str(path))
            elif stat.S_ISLNK(status.st_mode):
                target = path.readlink()
                if seen_at is not None and target.is_relative_to(seen_at):
                    target = root / target.relative_to(seen_at)
                if target.is_relative_to(root):
                    path.unlink()
                    path.symlink_to(os.path.relpath(target, folder))
                os.chown(path, uid, gid, follow_symlinks=False)
            elif stat.S_ISREG(status.st_mode) and (builder in (None, status.st_uid) or status.st_ino in taken):
                if status.st_nlink > 1:
                    taken.add(status.st_ino)
                path.chmod(0o755 if status.st_mode & stat.S_IXUSR else 0o644)
                os.chown(path, uid, gid)
            else:
                path.unlink()
        Path(folder).chmod(0o755)


def copy_tree(source: Path, target: Path, owner: int | None, *, without: Path | None = None) -> None:
    """Copy a sealed tree for one replica. Files share their blocks on file systems with reflinks (Btrfs, XFS).

    Args:
        target: Created here, with mode 0700.
        owner: The replica's user; None if that is the daemon's.
        without: A directory of `source` to leave out.
    """
    target.mkdir(mode=0o700)
    waiting, skipped = [(str(source), str(target))], str(without)
    while waiting:
        folder, into = waiting.pop()
        with os.scandir(folder) as listing:
            for entry in listing:
                if entry.path == skipped:
                    continue
                copy = f"{into}/{entry.name}"
                if entry.is_symlink():
                    os.symlink(os.readlink(entry.path), copy)
                elif entry.is_dir():
                    os.mkdir(copy)
                    os.chmod(copy, 0o755)
                    waiting.append((entry.path, copy))
                else:
                    _copy_file(entry.path, copy)
                if owner is not None:
                    os.chown(copy, owner, owner, follow_symlinks=False)
    if owner is not None:
        os.chown(target, owner, owner)


def copy_entry(source: Path, target: Path, owner: int | None) -> None:
    """Copy a file, link or directory of a sealed tree."""
    if source.is_symlink():
        target.symlink_to(source.readlink())
    elif source.is_dir():
        copy_tree(source, target, owner)
        target.chmod(0o755)
    else:
        _copy_file(str(source), str(target))
    if owner is not None:
        os.chown(target, owner, owner, follow_symlinks=False)


def _copy_file(source: str, target: str) -> None:
    with open(source, "rb", buffering=0) as reader, open(target, "xb") as writer:
        status = os.fstat(reader.fileno())
        try:
            while copy_range(reader.fileno(), writer.fileno(), CHUNK_BYTES):
                continue
        except OSError as error:
            if error.errno not in NO_RANGE_COPY:
                raise
            shutil.copyfileobj(reader, writer)
            writer.flush()
        os.fchmod(writer.fileno(), stat.S_IMODE(status.st_mode))
        os.utime(writer.fileno(), ns=(status.st_atime_ns, status.st_mtime_ns))  # bytecode caches compare these


def file_hash(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def hash_files(source: Path, pattern: re.Pattern[str]) -> dict[str, str]:
    """Hash the regular files outside node_modules whose paths in the source contain a pattern, in order of path."""
    hashes = {}
    for folder, folders, files in os.walk(source):
        folders[:] = [name for name in folders if name != "node_modules"]
        for path in (Path(folder, name) for name in files):
            name = str(path.relative_to(source))
            if pattern.search(name) and stat.S_ISREG(path.lstat().st_mode):
                hashes[name] = file_hash(path)
    return dict(sorted(hashes.items()))
