"""Partial files, which hold a download until it is complete so that the next command can resume it.

A partial file is beside its target and is named `.freecloud-HASH-ETAG.part`. HASH stands for the target's name, which
may already be as long as a name can be. ETAG is the object's ETag without a multipart suffix. A command locks a partial
file before it writes, renames or removes it, and the kernel releases the lock however the command ends.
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
from cli.storage.etags import ETAG
from mesh.errors import ProtocolError

_NAME = re.compile(r"\.freecloud-[0-9a-f]{16}-[0-9a-f]{32}\.part")


def _flags(*names: str) -> int:
    """Combine those of these flags of `os.open` that this system has."""
    return sum(getattr(os, name, 0) for name in names)


def is_partial(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


def stem_of(target: Path) -> Path:
    """Return the common beginning of the paths of all partial files for a target."""
    return target.with_name(f".freecloud-{hashlib.sha256(os.fsencode(target.name)).hexdigest()[:16]}")


def stem_in(partial: Path) -> Path:
    """Return the same stem, given one of those partial files."""
    return partial.with_name(partial.name.rpartition("-")[0])


def found_in(folder: Path) -> list[Path]:
    try:
        return [path for path in folder.iterdir() if is_partial(path.name)]
    except PermissionError:  # a folder can be writable without being readable
        return []


def path_for(target: Path, etag: str) -> Path:
    found = ETAG.fullmatch(etag)
    if found is None:
        raise ProtocolError("the daemon returned an ETag that is not an MD5 checksum", why=repr(etag[:100]))
    return Path(f"{stem_of(target)}-{found[1]}.part")


@contextmanager
def held(target: Path, etag: str, mode: int) -> Iterator[tuple[Path, BinaryIO]]:
    """Open and lock the partial file for an object, creating it with `mode` if there is none.

    If another command holds it, or something else has its name, use a new file that no later command will resume.
    """
    path = path_for(target, etag)
    descriptor = _create(path, mode)
    if descriptor is None:
        descriptor = _open_existing(path)
    while descriptor is None:
        path = path_for(target, token_hex(16))
        descriptor = _create(path, mode)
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
    """Remove a partial file, unless a command holds it or it is something else with such a name."""
    if (descriptor := _open_existing(path)) is not None:
        with os.fdopen(descriptor, "r+b") as file, suppress(OSError):  # a file that stays only takes up space
            _close_on_windows(file)
            path.unlink()


def _create(path: Path, mode: int) -> int | None:
    """Create and lock a partial file. Returns None if it exists, or if another command locked it first."""
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | _flags("O_BINARY"), mode)
    except FileExistsError:
        return None
    try:
        _lock(descriptor)
        is_ours = _is_at(path, descriptor)
    except OSError as error:
        # On a file system without locks, no other command can lock the file and take it over either.
        is_ours = not isinstance(error, BlockingIOError)
    if is_ours:
        return descriptor
    os.close(descriptor)
    return None


def _open_existing(path: Path) -> int | None:
    """Open and lock a partial file. Returns None if it is in use, or if writing would change another file."""
    try:
        descriptor = os.open(path, os.O_RDWR | _flags("O_NOFOLLOW", "O_NONBLOCK", "O_BINARY"))
    except OSError:
        return None
    with suppress(OSError):
        facts = os.fstat(descriptor)
        is_own = not hasattr(os, "geteuid") or facts.st_uid == os.geteuid()
        if stat.S_ISREG(facts.st_mode) and facts.st_nlink == 1 and is_own:
            _lock(descriptor)
            if _is_at(path, descriptor):  # otherwise its holder renamed it between the open and the lock
                return descriptor
    os.close(descriptor)
    return None


def _is_at(path: Path, descriptor: int) -> bool:
    try:
        return os.path.samestat(path.lstat(), os.fstat(descriptor))
    except FileNotFoundError:
        return False
