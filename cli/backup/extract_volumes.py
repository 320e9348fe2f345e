"""A volume of a backup, written as local files or as a tar archive.

An app chose the names and links in its volume. Nothing is written through a link, and links that could lead out of the
folder are skipped, as are devices and set-user-id bits.
"""

from __future__ import annotations

import errno
import os
import shutil
import stat
import tarfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import dropwhile
from pathlib import Path
from typing import BinaryIO

from cli.backup.extract_files import BAD_NAME
from cli.storage import file_names
from cli.storage.attributes import has_modes
from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.sections import Counts, not_in_backup, unknown_entry
from daemon.backup.archiving.volumes_format import BLOCK_BYTES, MISSING, VOLUME, BrokenOff, label_of, tar_of
from mesh.errors import DamagedError, MissingError

Warn = Callable[[str], None]


def write_tar(entries: Iterator[Entry], wanted: str, file: BinaryIO) -> Counts:
    def write(tar: BinaryIO) -> Counts:
        file.seek(0)
        file.truncate()
        shutil.copyfileobj(tar, file, BLOCK_BYTES)
        return {"files": 1, "bytes": file.tell(), "skipped": 0}

    return _first_whole(entries, wanted, write)


def write_folder(entries: Iterator[Entry], wanted: str, folder: Path, warn: Warn) -> Counts:
    """Fill an empty folder. A file or link that cannot be inside it is skipped with a warning."""

    def write(tar: BinaryIO) -> Counts:
        shutil.rmtree(folder)  # it may hold an attempt that broke off
        folder.mkdir(0o700)
        try:
            counts = unpack(tar, folder, warn)
        except tarfile.TarError as error:
            _read_to_end(tar)
            raise DamagedError(f"cannot extract volume {wanted}", why=f"its tar archive is invalid: {error}") from error
        _read_to_end(tar)
        return counts

    return _first_whole(entries, wanted, write)


def _first_whole(entries: Iterator[Entry], wanted: str, write: Callable[[BinaryIO], Counts]) -> Counts:
    others = set()
    for entry in entries:
        if entry.kind not in (VOLUME, MISSING):
            raise unknown_entry(entry)
        if label_of(entry) != wanted:
            others.add(label_of(entry))
        elif entry.kind == MISSING:
            raise MissingError(f"the backup has no volume {wanted!r}", why=entry.header["why"])
        else:
            with suppress(BrokenOff):
                return write(tar_of(entry))
    raise not_in_backup(f"volume {wanted!r}", others)


def _read_to_end(tar: BinaryIO) -> None:
    while tar.read(BLOCK_BYTES):
        pass


def unpack(source: BinaryIO, folder: Path, warn: Warn) -> Counts:
    """Write a tar archive from a buffered reader into an empty folder."""
    counts = {"files": 0, "bytes": 0, "skipped": 0}
    if not source.peek(1):  # type: ignore[attr-defined]
        return counts
    with tarfile.open(fileobj=source, mode="r|") as tar:
        while (member := tar.next()) is not None:
            tar.members.clear()  # type: ignore[attr-defined]  # it would keep every header in memory
            try:
                _write_member(tar, member, folder)
            except OSError as error:
                if error.errno not in (*BAD_NAME, errno.EMLINK, errno.EPERM):
                    raise
                counts["skipped"] += 1
                warn(f"skipped {member.name!r}: {error.strerror}; it is in the archive that `-o NAME.tar` writes")
            else:
                counts["files"] += not member.isdir()
                counts["bytes"] += member.size
    return counts


def _write_member(tar: tarfile.TarFile, member: tarfile.TarInfo, folder: Path) -> None:
    parts = _parts_of(member.name)
    if member.isdir() and not parts:
        return
    path = _inside(folder, parts)
    if member.isdir():
        _make_folder(path, member.mode & 0o777 | stat.S_IRWXU)
    elif member.isreg():
        _write_file(tar, member, path)
    elif member.issym():
        _check_link(member.linkname, depth=len(parts) - 1)
        path.symlink_to(member.linkname)
    elif member.islnk():
        original = _inside(folder, _parts_of(member.linkname))
        if original.is_symlink() or not original.is_file():
            raise OSError(errno.EINVAL, "it is a hard link to something other than a file of the volume")
        os.link(original, path)
    else:
        raise OSError(errno.EINVAL, "it is not a file, a folder or a link")


def _parts_of(name: str) -> list[str]:
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if name.startswith("/") or not all(map(file_names.is_valid, parts)):
        raise OSError(errno.EINVAL, "it names a path that cannot be inside the folder")
    return parts


def _inside(folder: Path, parts: list[str]) -> Path:
    """Return a path below `folder`, and make sure that all its parents are real folders."""
    for part in parts[:-1]:
        _make_folder(folder := folder / part, 0o777)
    return folder.joinpath(*parts[-1:])


def _make_folder(path: Path, mode: int) -> None:
    if path.is_symlink():
        raise OSError(errno.ENOTDIR, "its path leads through a link")
    if not path.is_dir():
        path.mkdir(mode)


def _check_link(target: str, *, depth: int) -> None:
    """Allow `..` only at the start of a link's target. After a name, which may be a link, it could lead anywhere."""
    parts = [part for part in target.split("/") if part not in ("", ".")]
    names = list(dropwhile(lambda part: part == "..", parts))
    if not target or target[0] == "/" or len(parts) - len(names) > depth or not all(map(file_names.is_valid, names)):
        raise OSError(errno.EINVAL, f"it is a link to {target!r}, which may be outside the folder")


def _write_file(tar: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
    content = tar.extractfile(member)
    assert content is not None, "it is a regular file"
    if os.path.lexists(path):  # Windows would follow a dangling link
        raise OSError(errno.EEXIST, "the folder has this name already")
    with path.open("xb") as file:
        shutil.copyfileobj(content, file, BLOCK_BYTES)
        file.flush()
        if has_modes():
            with suppress(PermissionError, OverflowError):  # FAT and some network file systems do not store these
                os.fchmod(file.fileno(), member.mode & 0o777)
                os.utime(file.fileno(), (member.mtime, member.mtime))
