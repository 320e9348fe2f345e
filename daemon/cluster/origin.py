"""Maintains the `origin` file, so that chmod, chown or touch is not mistaken for copying the state directory.

A copy is detected by the ctime of `place`, a file written once. chmod, chown and touch change it too, so each start
also records it in `origin`, which stays valid for as long as these facts hold:

- The directory, `place` and `origin` have the same birth times, or else file handles. No program can set those, so
  every copy has others.
- `origin` has disk blocks reserved past its end. A restore that overwrites files in place (`cp -a backup/. home`) keeps
  their birth times, but truncation frees these blocks.
- Instead, without birth times or reserved blocks (ZFS, NFS): the symbolic link `origin.link` is the same one, and
  `place` has the same mtime. A link cannot be overwritten, so a restore creates a new one. In case a tool skips links,
  a stopping node replaces `origin`, which invalidates the one in every earlier backup.
- The boot counter has not gone back. This detects the restore of a backup that has no `origin` file.

Without a valid `origin` the change time alone decides. That is also the case on a file system that has neither birth
times nor lasting file handles.

`rsync` replaces only the files that differ, so restoring a copy made since the last start leaves all of those alone.
`check_log_files` detects that from the Raft log.
"""

from __future__ import annotations

import ctypes
import errno
import os
import re
import struct
import zlib
from pathlib import Path

from consensus.fsm.encrypted_sqlite import sync
from consensus.ledger import boot
from consensus.log.disk import RealDisk, disk_failure
from consensus.log.log_store import SUFFIX
from daemon.config.home import Home, place_of, sync_folder

RESERVED_BYTES = 256 * 1024
"""The space reserved past the end of the `origin` file. It is well above what a one-line file takes by itself."""

_RECORD = re.compile(rb"([0-9]{1,20}) ([0-9]{1,20}) [0-9a-f]{8}\n")
_RECORD_BYTES_MAX = 64

_FALLOC_FL_KEEP_SIZE = 1
_AT_FDCWD = -100
_AT_SYMLINK_NOFOLLOW = 0x100
_STATX_BTIME = 0x800
_STATX = struct.Struct("=I76xqI164x")
"""`struct statx`: stx_mask, and the seconds and nanoseconds of stx_btime."""

_HANDLE_BYTES_MAX = 128
_HANDLE = struct.Struct(f"=Ii{_HANDLE_BYTES_MAX}s")
"""`struct file_handle`: the size, the type and the content."""
_FILEID_INO64_GEN = 0x81

_libc = ctypes.CDLL(None)


def original_fingerprint(home: Home, boot_counter: int) -> int:
    """Return the state directory's fingerprint: the one in `origin` if valid, else the ctime of the `fingerprint` file.

    Raises:
        DiskError, NoSpace: A file cannot be read, or `fingerprint` cannot be created.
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
    if found is None:
        return changed_at
    fingerprint, counter = int(found[1]), int(found[2])
    # With very large blocks, a file that was written without a reservation seems to have one.
    valid = [_record(home, home.origin, fingerprint, counter, is_reserved=each) for each in {False, is_reserved}]
    return fingerprint if counter <= boot_counter and content in valid else changed_at


def record_origin(home: Home, fingerprint: int, boot_counter: int) -> None:
    """Save the state directory's fingerprint in `origin` for the next boot, unless the disk is full or unsuitable.

    Raises:
        DiskError: The write failed for another reason.
    """
    temporary = home.origin.with_suffix(".new")
    try:
        temporary.unlink(missing_ok=True)
        with open(temporary, "xb", buffering=0, opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(b"\n")  # so that `_reserve` sees what a short file takes
            file.seek(0)
            is_reserved = _birth_time_ns(temporary) is not None and _reserve(file.fileno())
            if not is_reserved:
                _make_link(home)
            record = _record(home, temporary, fingerprint, boot_counter, is_reserved=is_reserved)
            is_complete = record is not None and file.write(record) == len(record)
            os.fsync(file.fileno())
        if is_complete:
            temporary.rename(home.origin)
            sync_folder(home.root)
        else:
            temporary.unlink()
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise disk_failure(error, "write", str(home.origin)) from error


def check_log_files(home: Home) -> None:
    """Make the state directory count as a copy if a restore has replaced the Raft log's newest segment.

    Such a file was born after its last modification. Call this before opening the log, which modifies it.

    Raises:
        DiskError: A file cannot be read or changed.
    """
    try:
        newest = max(home.log.glob(f"*{SUFFIX}"), default=None)
        if newest is None or (born_ns := _birth_time_ns(newest)) is None:
            return
        status = newest.stat()
        if status.st_mtime_ns < born_ns <= status.st_ctime_ns:  # a clock that was set back lowers the ctime too
            home.origin.unlink(missing_ok=True)
            home.place.touch(mode=0o600)
            sync(str(home.place))
            sync_folder(home.root)
    except OSError as error:
        raise disk_failure(error, "check", str(home.log)) from error


def renew_origin(home: Home) -> None:
    """Replace `origin` after the node has stopped, so that the one in a backup of the running node is not valid."""
    counter = boot.boot_counter(RealDisk(home.root))
    record_origin(home, original_fingerprint(home, counter), counter)


def _record(home: Home, origin: Path, fingerprint: int, boot_counter: int, *, is_reserved: bool) -> bytes | None:
    """Build the content of the file `origin`; return None if the files cannot be told from copies of them."""
    facts = [file_identity(path.resolve()) for path in (home.root, home.place, origin)]
    if not is_reserved:
        facts += [
            file_identity(home.origin_link) if home.origin_link.is_symlink() else None,
            home.place.stat().st_mtime_ns,
        ]
    if None in facts:
        return None
    return b"%d %d %08x\n" % (fingerprint, boot_counter, zlib.crc32(repr((fingerprint, boot_counter, facts)).encode()))


def _make_link(home: Home) -> None:
    """Create `origin.link` if it is missing and would be of use."""
    link = home.origin_link
    if link.is_symlink() or file_identity(home.place) is None:
        return
    try:
        link.unlink(missing_ok=True)  # a copy that follows links leaves a regular file
        link.symlink_to(home.place.name)
        first = _file_handle(link)
        link.unlink()
        link.symlink_to(home.place.name)
        if file_identity(link) == first:  # an NFS server that gives a new file the handle of a deleted one
            link.unlink()
    except OSError as error:
        if error.errno not in (errno.EPERM, errno.EACCES, errno.EOPNOTSUPP, errno.ENOSYS):  # no symbolic links here
            raise


def file_identity(path: Path) -> int | bytes | None:
    """Return a value that a file keeps for life and does not share with its copies. A link is not followed."""
    return _birth_time_ns(path) or _file_handle(path)


def _file_handle(path: Path) -> bytes | None:
    """Return the name that NFS uses for a file: its inode number, and a generation that changes when that is reused."""
    handle, mount = ctypes.create_string_buffer(_HANDLE.pack(_HANDLE_BYTES_MAX, 0, b"")), ctypes.c_int()
    if _libc.name_to_handle_at(_AT_FDCWD, os.fsencode(path), handle, ctypes.byref(mount), 0) != 0:
        return None
    size, kind, content = _HANDLE.unpack_from(handle.raw)
    if kind == _FILEID_INO64_GEN and not any(content[8:size]):  # FUSE without generations renumbers at each mount
        return None
    return bytes(content[:size])


def _birth_time_ns(path: Path) -> int | None:
    status, statx = ctypes.create_string_buffer(_STATX.size), getattr(_libc, "statx", None)
    if statx is None or statx(_AT_FDCWD, os.fsencode(path), _AT_SYMLINK_NOFOLLOW, _STATX_BTIME, status) != 0:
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
