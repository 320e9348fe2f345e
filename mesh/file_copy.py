# ruff: noqa: PTH101, PTH102, PTH105, PTH108, PTH112, PTH113, PTH114, PTH116, PTH118, PTH120, PTH123, PTH211
# `pathlib` would drop a trailing slash or dot, which decides where a copy goes.
"""Packs and unpacks the tar streams of `apps cp`, in a replica and on the user's machine.

It needs only the standard library, because it also runs as `python -c` in the sandbox of a process app. In a container
it runs under the container's root directory, where it must load no code: no module, and no NSS library for user names.
"""

from __future__ import annotations

import contextlib
import errno
import os
import posixpath
import shutil
import stat
import sys
import tarfile
from collections.abc import Iterator
from typing import IO, Any

GET, PUT = "get", "put"
INVALID, MISSING = 2, 3
"""Exit statuses. The cause of a failure is the last line on stderr; after a success, each line is a warning."""

PIECE_BYTES = 64 * 1024
HEADER_BYTES_MAX = 1 << 20


class CopyError(Exception):
    """The archive or a path does not allow the copy."""


class _Header(tarfile.TarInfo):
    def _proc_member(self, archive: tarfile.TarFile) -> Any:
        """Refuse a huge extended header, which `tarfile` would read into memory."""
        if self.size < 0 or (self.size > HEADER_BYTES_MAX and not self.isfile()):
            raise CopyError("the archive has a header of an invalid size")
        return super()._proc_member(archive)  # type: ignore[misc]


def top_name(path: str) -> str:
    """Return the name of a path in its archive: "." for the content of a folder, as in `data/.`."""
    name = posixpath.basename(path.rstrip("/"))
    return "." if name in ("", "..") else name


def pack(path: str, into: IO[bytes]) -> None:
    """Write a file or a folder. Links inside a folder stay links, and special files are left out."""
    if not (stat.S_ISDIR(mode := os.stat(path).st_mode) or stat.S_ISREG(mode)):
        raise CopyError(f"{path} is neither a file nor a folder")
    with tarfile.open(fileobj=into, mode="w|", bufsize=PIECE_BYTES, encoding="utf-8") as archive:
        archive.add(os.path.realpath(path), top_name(path), filter=lambda each: None if each.isdev() else each)


def unpack(source: IO[bytes], destination: str, *, only: str = "", adopts_owner: bool = False) -> tuple[int, int]:
    """Unpack into a folder, or else give the archive's top entry this path. Return the number of files and bytes.

    Nothing is written outside the destination or through a link in it. A file is replaced only once it is complete.

    Args:
        only: The name that the top entry must have, unless it is "" or ".".
        adopts_owner: A new entry gets the owner of its folder, and a replaced file keeps its own.
    """
    is_inside, root = os.path.isdir(destination), os.path.realpath(destination)
    folders, files, size_bytes = {root} if is_inside else {os.path.dirname(root)}, 0, 0

    def place_of(name: str) -> str:
        nonlocal only
        parts = [each for each in name.split("/") if each not in ("", ".")]
        if ".." in parts or (os.name == "nt" and any(each in name for each in "\\:")):
            raise CopyError(f"the archive has the invalid name {name[:200]!r}")
        only = only or ("." if is_inside or not parts else parts[0])
        if only != "." and parts[:1] != [only]:
            raise CopyError(f"the archive has {name[:200]!r} besides {only[:200]!r}")
        path = os.path.join(root, *parts[not is_inside and only != "." :])
        if path != root and os.path.dirname(path) not in folders:
            raise CopyError(f"the archive has {name[:200]!r} before its folder")
        return path

    with tarfile.open(fileobj=source, mode="r|", bufsize=PIECE_BYTES, encoding="utf-8", tarinfo=_Header) as archive:
        while (member := archive.next()) is not None:
            archive.members.clear()  # type: ignore[attr-defined]
            if archive.offset - member.offset_data > member.size + tarfile.BLOCKSIZE:  # skipping that may never end
                raise CopyError(f"the archive has two different sizes for {member.name[:200]!r}")
            path = place_of(member.name)
            if member.isdir():
                _make_folder(path, member, adopts_owner)
                folders.add(path)
            elif path == root and destination.endswith(("/", os.sep)) and not is_inside:
                raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), destination)
            else:
                _write(archive, member, path, place_of(member.linkname) if member.islnk() else "", adopts_owner)
                files, size_bytes = files + 1, size_bytes + member.size
    return files, size_bytes


def _make_folder(path: str, member: tarfile.TarInfo, adopts_owner: bool) -> None:
    if not os.path.lexists(path):
        os.mkdir(path, 0o700)
        os.chmod(path, member.mode & 0o777 | 0o700)
        if adopts_owner:
            _own(path, os.stat(os.path.dirname(path)))
    elif not stat.S_ISDIR(os.lstat(path).st_mode):
        raise CopyError(f"cannot replace the file or link {path} by a folder")


def _write(archive: tarfile.TarFile, member: tarfile.TarInfo, path: str, original: str, adopts_owner: bool) -> None:
    old = os.lstat(path) if os.path.lexists(path) else None
    if old is not None and not (stat.S_ISREG(old.st_mode) or stat.S_ISLNK(old.st_mode)):
        raise CopyError(f"cannot replace the folder or special file {path} by a file")
    kept = old if old is not None and stat.S_ISREG(old.st_mode) else None
    with _replacing(path) as partial:
        if member.issym():
            os.symlink(member.linkname, partial)
        elif member.isfile() or (original and stat.S_ISREG(os.lstat(original).st_mode)):
            content = open(original, "rb") if original else archive.extractfile(member)  # noqa: SIM115
            assert content is not None
            with content, open(partial, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
                shutil.copyfileobj(content, file, PIECE_BYTES)
                file.flush()
                os.fsync(file.fileno())
            os.chmod(partial, (member.mode if kept is None else kept.st_mode) & 0o777)
            os.utime(partial, (member.mtime, member.mtime))
        else:
            raise CopyError(f"{member.name[:200]!r} is not a file, a folder or a link")
        if adopts_owner:
            _own(partial, kept or os.stat(os.path.dirname(path)))


@contextlib.contextmanager
def _replacing(path: str) -> Iterator[str]:
    """Yield a temporary path, and move it into place if the block succeeds."""
    partial = os.path.join(os.path.dirname(path), f".freecloud-{os.urandom(8).hex()}.part")
    try:
        yield partial
        try:
            os.replace(partial, path)
        except OSError as error:
            if error.errno != errno.EBUSY or os.path.islink(partial):
                raise
            shutil.copyfile(partial, path)  # the file is a mount point
    except OSError as error:
        raise OSError(error.errno, error.strerror, path) from error
    finally:
        if os.path.lexists(partial):
            os.unlink(partial)


def _own(path: str, like: os.stat_result) -> None:
    present = os.lstat(path)
    if (present.st_uid, present.st_gid) != (like.st_uid, like.st_gid):
        os.lchown(path, like.st_uid, like.st_gid)


def cause_of(error: BaseException) -> str:
    """Describe one of `FAILURES`."""
    if isinstance(error, OSError) and error.strerror:
        return f"{error.filename}: {error.strerror}" if error.filename else error.strerror
    return str(error) if isinstance(error, (CopyError, OSError)) else f"the tar archive is not valid: {error}"


FAILURES = (CopyError, OSError, tarfile.TarError, OverflowError, ValueError, IndexError, RecursionError)


def serve(action: str, path: str, *, is_container: bool = False) -> int:
    """Copy between a path and stdin or stdout, and return the exit status."""
    vars(tarfile).update(pwd=None, grp=None)
    try:
        if action == GET:
            pack(path, sys.stdout.buffer)
            sys.stdout.buffer.flush()
            return 0
        old = os.stat(path) if os.path.isfile(path) else None
        files, size_bytes = unpack(sys.stdin.buffer, path, adopts_owner=is_container)
        while sys.stdin.buffer.read(PIECE_BYTES):  # the padding
            pass
        if is_container and _is_in_image(path, old):
            os.write(2, b"the path is not in a volume, so the next release will not have the copy\n")
        os.write(1, b"%d %d" % (files, size_bytes))
    except FAILURES as error:
        os.write(2, os.fsencode(" ".join(cause_of(error).split("\n"))) + b"\n")
        return MISSING if isinstance(error, FileNotFoundError) else 1 if isinstance(error, OSError) else INVALID
    return 0


def _is_in_image(path: str, old: os.stat_result | None) -> bool:
    """Check whether a copy went to the container's own layer. Only a mounted file is the same one afterwards."""
    if old is not None and os.path.samestat(old, os.lstat(path)):
        return False
    return os.stat(path if os.path.isdir(path) else os.path.dirname(path) or ".").st_dev == os.stat("/").st_dev


if __name__ == "__main__":
    sys.exit(serve(*sys.argv[1:]))
