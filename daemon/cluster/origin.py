"""Maintains the `origin` file, so that chmod, chown or touch is not mistaken for copying the state directory.

A copy is detected by the ctime of `place`, a file written once. chmod, chown and touch change it too, so each start
also records it in `origin`, which stays valid for as long as these facts hold:

- The directory, `place` and `origin` have the same birth times. No program can set those, so every copy has others.
- `origin` has disk blocks reserved past its end. A restore that overwrites files in place (`cp -a backup/. home`) keeps
  their birth times, but truncation frees these blocks.
- The boot counter has not gone back. This detects the restore of a backup that has no `origin` file.

Without a valid `origin` the change time alone decides. That is also the case on a file system that has no birth times
or cannot reserve blocks.
"""

from __future__ import annotations

import ctypes
import errno
import os
import re
import struct
import zlib
from pathlib import Path

from consensus.log.disk import disk_failure
from daemon.config.home import Home, place_of

RESERVED_BYTES = 256 * 1024
"""The space reserved past the end of the `origin` file. It is well above what a one-line file takes by itself."""

_RECORD = re.compile(rb"([0-9]{1,20}) ([0-9]{1,20}) [0-9a-f]{8}\n")
_RECORD_BYTES_MAX = 64

_FALLOC_FL_KEEP_SIZE = 1
_AT_FDCWD = -100
_STATX_BTIME = 0x800
_STATX = struct.Struct("=I76xqI164x")
"""`struct statx`: stx_mask, and the seconds and nanoseconds of stx_btime."""

_libc = ctypes.CDLL(None)


def original_place(home: Home, boot_counter: int) -> int:
    """Return the state directory's fingerprint: the one in `origin` if valid, else the ctime of the `place` file.

    Raises:
        DiskError, NoSpace: A file cannot be read, or `place` cannot be created.
    """
    changed_at = place_of(home)
    try:
        with home.origin.open("rb") as file:
            content, is_reserved = file.read(_RECORD_BYTES_MAX), _is_reserved(file.fileno())
    except FileNotFoundError:
        return changed_at
    except OSError as error:
        raise disk_failure(error, "read", str(home.origin)) from error
    found = _RECORD.fullmatch(content)
    if found is None or not is_reserved:
        return changed_at
    place, counter = int(found[1]), int(found[2])
    return place if counter <= boot_counter and content == _record(home, home.origin, place, counter) else changed_at


def record_origin(home: Home, place: int, boot_counter: int) -> None:
    """Save the state directory's fingerprint in `origin` for the next boot, unless the disk is full or unsuitable.

    Raises:
        DiskError: The write failed for another reason.
    """
    temporary = home.origin.with_suffix(".new")
    try:
        temporary.unlink(missing_ok=True)
        with open(temporary, "xb", buffering=0, opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            record = _record(home, temporary, place, boot_counter)
            is_complete = record is not None and file.write(record) == len(record) and _reserve(file.fileno())
        if is_complete:
            temporary.rename(home.origin)
        else:
            temporary.unlink()
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise disk_failure(error, "write", str(home.origin)) from error


def _record(home: Home, origin: Path, place: int, boot_counter: int) -> bytes | None:
    """Build the content of the file `origin`; return None if birth times are not available."""
    births = [_birth_time_ns(path) for path in (home.root, home.place, origin)]
    if None in births:
        return None
    return b"%d %d %08x\n" % (place, boot_counter, zlib.crc32(repr((place, boot_counter, births)).encode()))


def _birth_time_ns(path: Path) -> int | None:
    status = ctypes.create_string_buffer(_STATX.size)
    if not hasattr(_libc, "statx") or _libc.statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, status) != 0:
        return None
    mask, seconds, nanoseconds = _STATX.unpack(status.raw)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else None


def _reserve(descriptor: int) -> bool:
    """Reserve blocks past the end of the file and sync it; return whether the reservation shows in its block count."""
    fallocate = getattr(_libc, "fallocate64", None) or _libc.fallocate  # musl has only the second, with 64-bit offsets
    if _is_reserved(descriptor):  # the file system's blocks are so large that a truncation would not show
        return False
    if fallocate(descriptor, _FALLOC_FL_KEEP_SIZE, ctypes.c_int64(0), ctypes.c_int64(RESERVED_BYTES)) != 0:
        return False
    os.fsync(descriptor)
    return _is_reserved(descriptor)


def _is_reserved(descriptor: int) -> bool:
    return os.fstat(descriptor).st_blocks * 512 >= RESERVED_BYTES
