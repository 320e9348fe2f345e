"""Partial files: where a download lies until it is whole, so that the next command can go on with it.

One lies beside the file that it will be, and its name says which that is and of which object it holds the beginning:
`.freecloud-HASH-ETAG.part`. By a hash, for the file's own name may be as long as a name can be. Whoever writes, renames
or removes one holds its lock, which the kernel gives back however a command ends.
"""

from __future__ import annotations

import errno
import hashlib
import importlib
import os
import re
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from secrets import token_hex
from typing import BinaryIO

from cli.storage import file_names
from mesh.errors import ProtocolError

_NAME = re.compile(r"\.freecloud-[0-9a-f]{16}-[0-9a-f]{32}\.part")


def _flags(*names: str) -> int:
    """Combine those of these flags of `os.open` that this system has."""
    return sum(getattr(os, name, 0) for name in names)


def is_partial(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


def stem_of(target: Path) -> Path:
    """What the paths of all partial files for this file begin with."""
    return target.with_name(f".freecloud-{hashlib.sha256(os.fsencode(target.name)).hexdigest()[:16]}")


def stem_in(partial: Path) -> Path:
    """The same, by one of them."""
    return partial.with_name(partial.name.rpartition("-")[0])


def found_in(folder: Path) -> list[Path]:
    try:
        return [path for path in folder.iterdir() if is_partial(path.name)]
    except PermissionError:  # a folder may take files without showing any
        return []


def path_for(target: Path, etag: str) -> Path:
    path = Path(f"{stem_of(target)}-{etag}.part")
    if path.parent != target.parent or not is_partial(path.name):
        raise ProtocolError("the daemon returned an ETag that is not an MD5 checksum", why=repr(etag[:100]))
    return path


@contextmanager
def held(target: Path, etag: str) -> Iterator[tuple[Path, BinaryIO]]:
    """The partial file for this object, with what it holds already; nobody else touches it meanwhile.

    If another command has it, or something else has its name, it is a new one that nobody will go on with.
    """
    path = path_for(target, etag)
    descriptor = _made(path)
    if descriptor is None:
        descriptor = _taken(path)
    while descriptor is None:
        path = path_for(target, token_hex(16))
        descriptor = _made(path)
    with os.fdopen(descriptor, "r+b") as file:
        try:
            yield path, file
        finally:
            if not file.closed and _is_at(path, descriptor) and not os.fstat(descriptor).st_size:
                _close_on_windows(file)
                path.unlink()


def finish(partial: Path, file: BinaryIO, target: Path) -> None:
    """Give a complete partial file its final name."""
    _close_on_windows(file)
    partial.replace(target)


def _close_on_windows(file: BinaryIO) -> None:
    """Release a file before it is renamed or deleted, which Windows refuses while any process has it open."""
    if file_names.SYSTEM == "win32":
        file.close()


def _lock(descriptor: int) -> None:
    """Lock a newly opened file until it is closed.

    Raises:
        BlockingIOError: Another process holds the lock.
        OSError: Locks are not available.
    """
    try:
        import fcntl
    except ImportError:
        _lock_on_windows(descriptor)
    else:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def _lock_on_windows(descriptor: int) -> None:
    try:
        msvcrt = importlib.import_module("msvcrt")
        msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
    except ImportError as error:
        raise OSError(errno.ENOLCK, "this system has no file locks") from error
    except PermissionError as error:
        raise BlockingIOError(errno.EAGAIN, "the file is locked") from error


def remove_unused(path: Path) -> None:
    """Unless a command writes to it, or it only has such a name."""
    if (descriptor := _taken(path)) is not None:
        with os.fdopen(descriptor, "r+b") as file, suppress(OSError):  # it takes room, and does no other harm
            _close_on_windows(file)
            path.unlink()


def _made(path: Path) -> int | None:
    """A new one, locked; None if there is one, or somebody was quicker to lock it."""
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | _flags("O_BINARY"), 0o666)
    except FileExistsError:
        return None
    try:
        _lock(descriptor)
        is_ours = _is_at(path, descriptor)
    except OSError as error:
        # On a file system without locks nobody else gets one either, and so nobody takes it.
        is_ours = not isinstance(error, BlockingIOError)
    if is_ours:
        return descriptor
    os.close(descriptor)
    return None


def _taken(path: Path) -> int | None:
    """One that is there, locked; None if it is in use, or if to write to it would change somebody else's file."""
    try:
        descriptor = os.open(path, os.O_RDWR | _flags("O_NOFOLLOW", "O_NONBLOCK", "O_BINARY"))
    except OSError:
        return None
    with suppress(OSError):
        facts = os.fstat(descriptor)
        is_own = not hasattr(os, "geteuid") or facts.st_uid == os.geteuid()
        if stat.S_ISREG(facts.st_mode) and facts.st_nlink == 1 and is_own:
            _lock(descriptor)
            if _is_at(path, descriptor):  # else its holder has finished it between the opening and the lock
                return descriptor
    os.close(descriptor)
    return None


def _is_at(path: Path, descriptor: int) -> bool:
    try:
        return os.path.samestat(path.lstat(), os.fstat(descriptor))
    except FileNotFoundError:
        return False
