"""Turns a store into plain folders or a tar archive. It needs no daemon and no FUSE, and leaves the store unchanged."""

from __future__ import annotations

import errno
import fcntl
import os
import sqlite3
import stat
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import IO, NamedTuple

from mesh.errors import ConflictError, MissingError
from mesh.loop.linux_calls import sync_file_system
from scheduler.volumes.store.changes import ROOT
from scheduler.volumes.store.checksums import BLOCK_BYTES, CHUNK_BYTES
from scheduler.volumes.store.data_files import write_all
from scheduler.volumes.store.failures import failure
from scheduler.volumes.store.salvage import Item, Reader, has_other_names
from scheduler.volumes.store.store import DATA, LOG, META

LOCK = "lock"
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_OF_ONE_FILE = (errno.EPERM, errno.EACCES, errno.ENOTSUP, errno.EINVAL, errno.EMLINK, errno.ENAMETOOLONG, errno.ENOENT)
"""The target cannot take this file, but may take others."""
_TAR_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
}


class Report(NamedTuple):
    files: int
    """All names except those of directories."""
    size_bytes: int
    problems: list[str]
    """What is damaged or missing in the output. The list is bounded."""
    problem_count: int


def extract(store: Path, target: Path, folder: str | None = None, *, first_id: int | None = None) -> Report:
    """Copy a store's files into a new folder, which gets its name only when it is finished and durable.

    Args:
        folder: Extract only this entry of the root.
        first_id: Give the files their owners, counted from this id. Without it they belong to the caller, and lose
            their set-user-id bits and capabilities, because an app chose those.

    Raises:
        MissingError: There is no such store or folder.
        ConflictError: A process has the store open, or the target exists and is not an empty folder.
        DiskError: The target cannot be written.
        UpgradeNeeded: A newer version wrote the store.
    """
    target = target.resolve()
    with _reading(store, target.parent) as (reader, scratch):
        if target.exists() and (not target.is_dir() or any(target.iterdir())):
            raise ConflictError(f"{target} already exists", hint="name a new or empty folder")
        if target.is_mount():
            raise ConflictError(f"{target} is a mount point", hint="name a new folder in it")
        with closing(_FolderWriter(reader, scratch, first_id)) as writer:
            for item in reader.walk(_top(reader, store, folder)):
                writer.add(item)
            writer.finish(target)
        return Report(writer.files, writer.size_bytes, reader.problems.texts, reader.problems.count)


def write_tar(store: Path, stream: IO[bytes], folder: str | None = None, *, scratch: Path | None = None) -> Report:
    """Write a store, or one folder of its root, as a tar archive with the stored owners. Raises as `extract` does.

    Args:
        scratch: A folder with room for a copy of meta.db; by default the one for temporary files.
    """
    files = size_bytes = 0
    with _reading(store, scratch) as (reader, _):
        for item in reader.walk(_top(reader, store, folder)):
            if (member := _tar_member(reader, item)) is None:
                continue
            stream.write(member.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape"))
            written = 0
            if member.size:
                for offset, data in reader.content(item):
                    _write_zeros(stream, offset - written)
                    stream.write(data)
                    written = offset + len(data)
            _write_zeros(stream, member.size - written + -member.size % tarfile.BLOCKSIZE)
            files += not member.isdir()
            size_bytes += member.size
        stream.write(bytes(2 * tarfile.BLOCKSIZE))
        return Report(files, size_bytes, reader.problems.texts, reader.problems.count)


@contextmanager
def _reading(store: Path, scratch_parent: Path | None) -> Iterator[tuple[Reader, Path]]:
    what = f"cannot extract the store {store}"
    try:
        if sum((store / name).exists() for name in (DATA, META, LOG)) < 2:
            os.listdir(store)  # noqa: PTH208 (it tells a closed folder from an empty one)
            raise MissingError(what, why=f"a store has {DATA}, {META} and {LOG} in it")
        with ExitStack() as cleanup:
            if (store / LOCK).exists():
                _share_lock(cleanup.enter_context((store / LOCK).open("rb")), what)
            scratch = Path(cleanup.enter_context(tempfile.TemporaryDirectory(".part", ".extract-", scratch_parent)))
            yield cleanup.enter_context(closing(Reader(store, scratch))), scratch
    except FileNotFoundError as error:
        raise MissingError(what, why=f"{error.filename} does not exist") from error
    except (OSError, sqlite3.Error) as error:
        raise failure(what, error) from error


def _share_lock(file: IO[bytes], what: str) -> None:
    try:
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        hint = "use `freecloud volumes export`, or first stop the node with `freecloud down`"
        raise ConflictError(what, why="a process is using it", hint=hint) from None


def _top(reader: Reader, store: Path, folder: str | None) -> int:
    top = ROOT if folder is None else reader.lookup(os.fsencode(folder))
    if top is None:
        raise MissingError(f"the store {store} has no folder {folder!r}", why="; ".join(reader.problems.texts[:3]))
    return top


def _is_device(reader: Reader, item: Item) -> bool:
    """Report a device, which an app could not use either. A whiteout of overlayfs is device 0, and harmless."""
    if not (stat.S_ISCHR(item.inode.mode) or stat.S_ISBLK(item.inode.mode)) or not item.inode.device:
        return False
    reader.problems.add(item.path, "it is a device, and was skipped")
    return True


class _FolderWriter:
    """Builds the tree in a private folder. It holds only one directory open, so the tree may have any depth."""

    def __init__(self, reader: Reader, scratch: Path, first_id: int | None) -> None:
        self.files = self.size_bytes = 0
        self._reader = reader
        self._scratch = scratch
        self._first_id = first_id
        self._directory = os.open(scratch, _DIRECTORY_FLAGS)
        self._entered: list[Item] = []
        self._skipped_depth: int | None = None

    def close(self) -> None:
        os.close(self._directory)

    def add(self, item: Item) -> None:
        if self._skipped_depth is not None and item.depth > self._skipped_depth:
            self._reader.problems.add(item.path, "its folder could not be created")
            return
        self._skipped_depth = None
        while len(self._entered) > item.depth:
            self._leave()
        if _is_device(self._reader, item):
            return
        try:
            self._create(item, _name_of(item))
        except OSError as error:
            if error.errno not in (*_OF_ONE_FILE, errno.EEXIST) or not item.depth:
                raise
            self._reader.problems.add(item.path, f"it could not be created: {error.strerror}")
            self._skipped_depth = item.depth

    def finish(self, target: Path) -> None:
        while len(self._entered) > 1:
            self._leave()
        sync_file_system(self._scratch)
        os.rename(self._scratch / "top", target)  # noqa: PTH104
        if self._entered:  # only now, because its mode may forbid moving it
            self._set_attributes(self._entered[0], os.fsencode(target))
        sync_file_system(self._scratch)

    def _create(self, item: Item, name: bytes) -> None:
        inode, here = item.inode, self._directory
        first_name = self._scratch / str(inode.number)  # a short path for the further names
        if stat.S_ISDIR(inode.mode):
            os.mkdir(name, 0o700, dir_fd=here)
            self._change_directory(name)
            self._entered.append(item)
            return
        if item.first_path is not None:
            os.link(first_name, name, dst_dir_fd=here, follow_symlinks=False)
        else:
            if stat.S_ISREG(inode.mode):
                self._write_file(item, name)
            elif stat.S_ISLNK(inode.mode):
                os.symlink(inode.target, name, dir_fd=here)
            else:
                os.mknod(name, stat.S_IFMT(inode.mode) | 0o600, dir_fd=here)
            self._set_attributes(item, name)
            if has_other_names(inode):
                os.link(name, first_name, src_dir_fd=here, follow_symlinks=False)
        self.files += 1

    def _write_file(self, item: Item, name: bytes) -> None:
        descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600, dir_fd=self._directory)
        try:
            for offset, data in self._reader.content(item):
                leading_zeros = len(data) - len(data.lstrip(b"\0"))
                if leading_zeros < len(data):
                    start = leading_zeros - leading_zeros % BLOCK_BYTES
                    write_all(descriptor, data[start:], offset + start)
            os.ftruncate(descriptor, item.inode.size)
        finally:
            os.close(descriptor)
        self.size_bytes += item.inode.size

    def _change_directory(self, name: bytes) -> None:
        left, self._directory = self._directory, os.open(name, _DIRECTORY_FLAGS, dir_fd=self._directory)
        os.close(left)

    def _leave(self) -> None:
        item = self._entered.pop()
        self._change_directory(b"..")
        self._set_attributes(item, _name_of(item))

    def _set_attributes(self, item: Item, name: bytes) -> None:
        inode, here, mode = item.inode, self._directory, stat.S_IMODE(item.inode.mode)
        if self._first_id is not None:
            os.chown(name, self._first_id + inode.uid, self._first_id + inode.gid, dir_fd=here, follow_symlinks=False)
        elif not stat.S_ISDIR(inode.mode):
            mode &= ~(stat.S_ISUID | stat.S_ISGID)
        path = name if name.startswith(b"/") else b"/proc/self/fd/%d/%s" % (here, name)
        for key, value in self._reader.xattrs(item):
            if self._first_id is not None or key.startswith(b"user."):
                try:
                    os.setxattr(path, key, value, follow_symlinks=False)
                except OSError as error:  # ext4 reports a large value as a full disk
                    self._reader.problems.add(item.path, f"its attribute {key!r} could not be set: {error.strerror}")
        try:
            if not stat.S_ISLNK(inode.mode):
                os.chmod(name, mode, dir_fd=here)
            os.utime(name, ns=(inode.accessed, inode.modified), dir_fd=here, follow_symlinks=False)
        except OSError as error:
            if error.errno not in _OF_ONE_FILE:
                raise
            self._reader.problems.add(item.path, f"its mode and times could not be set: {error.strerror}")


def _name_of(item: Item) -> bytes:
    return item.path.rpartition(b"/")[2] if item.depth else b"top"


def _tar_member(reader: Reader, item: Item) -> tarfile.TarInfo | None:
    inode = item.inode
    if _is_device(reader, item) or stat.S_IFMT(inode.mode) not in _TAR_TYPES:
        return None
    member = tarfile.TarInfo(_text(item.path) or ".")
    member.mode, member.uid, member.gid = stat.S_IMODE(inode.mode), inode.uid, inode.gid
    member.mtime = inode.modified // 10**9
    if item.first_path is not None:
        member.type, member.linkname = tarfile.LNKTYPE, _text(item.first_path)
        return member
    member.type, member.linkname = _TAR_TYPES[stat.S_IFMT(inode.mode)], _text(inode.target)
    member.size = inode.size if member.isreg() else 0
    member.pax_headers = {f"SCHILY.xattr.{_text(key)}": _text(value) for key, value in reader.xattrs(item)}
    return member


def _text(data: bytes) -> str:
    return data.decode(errors="surrogateescape")


def _write_zeros(stream: IO[bytes], count: int) -> None:
    for done in range(0, count, CHUNK_BYTES):
        stream.write(bytes(min(CHUNK_BYTES, count - done)))
