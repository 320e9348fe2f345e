"""Checkpoints a state file's write-ahead log (WAL) so that startup can detect an inconsistent file.

Writers never sync (`synchronous=OFF`). The Raft log holds all their changes, so this would be safe if a crash only lost
the WAL's tail. But the disk may lose or corrupt frames that were already copied into the file, and SQLite treats the
first bad frame as the end of the WAL. The result mixes new pages from the file with old pages from the remaining WAL.
Every page still authenticates and `integrity_check` passes (seen in 1 of 300 flipped bits).

So a checkpoint first syncs the WAL and durably records, in a *marker* beside the file, which frames are required. Once
the file is synced with all of them, a second marker records that, and only then may SQLite reset the WAL. On opening,
either the WAL or the file has the marked changes, or the file is known to be damaged.

SQLite copies no frames newer than the oldest open reader. The durable state is then the file plus the marked WAL, so a
reader blocks nothing but makes the WAL grow.

    00000001.mark    two slots, 4 KiB apart, written alternately so that a torn write leaves the previous marker
        magic 4 | format 2 | finished 2 | number 8 | changes 8 | frames 8 | WAL salt 8 | crc 4
"""

from __future__ import annotations

import os
import struct
import zlib
from contextlib import closing, suppress
from pathlib import Path

import apsw

from consensus.fsm.encrypted_sqlite import connect, damaged, sync, translate_errors
from consensus.fsm.state_head import Head, read_head
from consensus.log.disk import AFTER_A_FAILURE, DONTNEED, Disk, NoSpace
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, DiskError

MARK = ".mark"
WAL, WAL_INDEX = "-wal", "-shm"

TRIES = 10
"""Attempts to start a read between two write transactions, which are shorter than the gaps between them."""

UNKNOWN = -1

_MAGIC = b"fcmk"
_FORMAT = 1
_MARK = struct.Struct("<4sHHQQQ8s")
_CRC = struct.Struct("<I")
_SLOT_BYTES = 4096
"""One disk block, so that writing one marker slot cannot corrupt the other."""

_WAL_EDGE_BYTES = 4 * 1024 * 1024
"""Bytes left in the page cache at each end of the WAL, where the writer continues and must not wait for a read."""

_SALT = slice(16, 24)
"""The salt in the WAL header, which changes at each reset. Source: sqlite.org/walformat.html, section 2.1."""


@dataclass(frozen=True, slots=True)
class Mark:
    """A record, kept beside a SQLite file, of how much of its WAL is being or has been checkpointed into it.

    Startup uses it to detect lost WAL frames.
    """

    is_finished: bool
    number: int  # the marker's sequence number
    changes: int
    frames: int = 0  # WAL frames up to that transaction; 0 once finished
    salt: bytes = bytes(8)  # identifies that WAL


NO_MARK = Mark(True, 0, 0)
"""The marker of a new file that has never been checkpointed."""


@dataclass(frozen=True, slots=True)
class CheckpointResult:
    """The result of a checkpoint: the state that is guaranteed to survive a power loss."""

    head: Head
    is_copied: bool  # the file has it all; else the WAL is needed too, because a reader holds an older snapshot


def checkpoint(disk: Disk, path: Path, key: bytes) -> CheckpointResult | None:
    """Checkpoint the file, making its current state durable. Run it in a thread, because it syncs; writers continue.

    Args:
        disk: The directory that contains the file.
        path: The state file.
        key: Its encryption key.

    Returns:
        The state that is now durable, or None if there was no progress because the writer never paused.

    Raises:
        DamagedError, DiskError, NoSpace: See `consensus.fsm.encrypted_sqlite.translate_error`.
    """
    with (
        translate_errors(str(path)),
        closing(connect(str(path), key)) as reader,  # its read transaction stops SQLite from resetting the WAL
        closing(connect(str(path), key)) as worker,
    ):
        read_head(worker)
        begun = _begin_reading(reader, worker)
        if begun is None:
            return None
        head, frames, copied = begun
        mark = _read_mark(disk, path)
        if mark.is_finished and mark.changes == head.changes:
            return CheckpointResult(head, is_copied=True)
        if copied < frames:
            sync(str(path.with_name(path.name + WAL)))
            disk.sync_folder()  # the WAL may have just been created
            mark = Mark(False, mark.number + 1, head.changes, frames, _salt(disk, path))
            _write_mark(disk, path, mark)
            _, copied = _wal_frames(worker, apsw.SQLITE_CHECKPOINT_PASSIVE)
            if copied < frames:
                return CheckpointResult(head, is_copied=False)
        sync(str(path))
        try:
            _write_mark(disk, path, Mark(True, mark.number + 1, head.changes))
        except NoSpace as error:  # slots are preallocated; without the marker the WAL must not be reset
            raise DiskError(f"cannot record the checkpoint of {path}", why=str(error), hint=AFTER_A_FAILURE) from error
        _evict_wal(path)
        return CheckpointResult(head, is_copied=True)


def _evict_wal(path: Path) -> None:
    """Evict a long WAL from the page cache now, so that the writer does not wait for that when it resets the WAL."""
    if DONTNEED is not None:
        with suppress(OSError), path.with_name(path.name + WAL).open("rb") as log:  # best effort
            size = os.fstat(log.fileno()).st_size - 2 * _WAL_EDGE_BYTES
            if size > 0:
                os.posix_fadvise(log.fileno(), _WAL_EDGE_BYTES, size, DONTNEED)


def truncate_wal(path: str, key: bytes) -> bool:
    """Truncate a fully checkpointed WAL. Return False if a reader still uses it.

    Otherwise the next writer truncates it, which takes 50 ms for a long WAL.
    """
    with translate_errors(path), closing(connect(path, key)) as connection:
        connection.set_busy_timeout(0)
        return _wal_frames(connection, apsw.SQLITE_CHECKPOINT_TRUNCATE) == (0, 0)


def open_checked(disk: Disk, path: Path, key: bytes) -> apsw.Connection:
    """Open a state machine's SQLite file, and verify that it or its WAL has all changes of the last checkpoint.

    Args:
        disk: The directory that contains the file.
        path: The state file.
        key: Its encryption key.

    Raises:
        DamagedError: Changes that the marker requires are missing.
    """
    mark = _read_mark(disk, path)
    connection = connect(str(path), key)
    if mark.is_finished and read_head(connection).changes < mark.changes:
        # A damaged WAL hides a fully checkpointed file. Drop the WAL; its later changes are in the Raft log.
        connection.close()
        for name in (path.name + WAL, path.name + WAL_INDEX):
            disk.remove(name)
        connection = connect(str(path), key)
    try:
        _check(disk, path, connection, mark)
    except DamagedError:
        connection.close()
        raise
    return connection


def _check(disk: Disk, path: Path, connection: apsw.Connection, mark: Mark) -> None:
    changes = read_head(connection).changes
    if changes < mark.changes:
        raise damaged(str(path), f"it ends at change {changes}, but was checkpointed at {mark.changes}")
    if not mark.is_finished:
        frames, _ = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP)
        if frames < mark.frames or _salt(disk, path) != mark.salt:
            raise damaged(str(path), "its write-ahead log is truncated and was only partly checkpointed")


def _begin_reading(reader: apsw.Connection, worker: apsw.Connection) -> tuple[Head, int, int] | None:
    """Open a read transaction that pins the state to be checkpointed, retrying if a write commits meanwhile.

    Return the file's header row and the WAL's total and checkpointed frame counts, or None if every try met a write.
    """
    for _ in range(TRIES):
        before, _ = _wal_frames(worker)
        reader.execute("BEGIN")
        head = read_head(reader)
        frames, copied = _wal_frames(worker)
        if before == frames != UNKNOWN:
            return head, frames, copied
        reader.execute("ROLLBACK")
    return None


def _wal_frames(worker: apsw.Connection, mode: int = apsw.SQLITE_CHECKPOINT_NOOP) -> tuple[int, int]:
    """Run a checkpoint in `mode`, and return the WAL's total and checkpointed frame counts.

    Returns `UNKNOWN` and does nothing if the writer is updating the WAL index, because SQLite then reports busy without
    waiting. That update is only about a hundred bytes, but collisions happen under constant writes.
    """
    try:
        return worker.wal_checkpoint(mode=mode)
    except apsw.BusyError:
        return UNKNOWN, UNKNOWN


def _salt(disk: Disk, path: Path) -> bytes:
    name = path.name + WAL
    if name not in disk.list():
        return b""
    file = disk.open(name)
    try:
        return disk.read(file, 0, _SALT.stop)[_SALT]
    finally:
        disk.close(file)


def _write_mark(disk: Disk, path: Path, mark: Mark) -> None:
    name = path.stem + MARK
    if name not in disk.list():
        file = disk.create(name)
        try:
            disk.preallocate(file, 2 * _SLOT_BYTES)
            disk.fsync(file)
        finally:
            disk.close(file)
        disk.sync_folder()
    payload = _MARK.pack(_MAGIC, _FORMAT, mark.is_finished, mark.number, mark.changes, mark.frames, mark.salt)
    file = disk.open(name)
    try:
        disk.pwrite_synced(file, mark.number % 2 * _SLOT_BYTES, payload + _CRC.pack(zlib.crc32(payload)))
    finally:
        disk.close(file)


def _read_mark(disk: Disk, path: Path) -> Mark:
    """Return the newest intact record of checkpoint progress from the `.mark` file beside a SQLite file."""
    name = path.stem + MARK
    if name not in disk.list():
        return NO_MARK
    file = disk.open(name)
    try:
        slots = [disk.read(file, position * _SLOT_BYTES, _MARK.size + _CRC.size) for position in range(2)]
    finally:
        disk.close(file)
    found = [NO_MARK]
    for slot in slots:
        payload, crc = slot[: _MARK.size], slot[_MARK.size :]
        if len(slot) == _MARK.size + _CRC.size and crc == _CRC.pack(zlib.crc32(payload)):
            _, _, is_finished, number, changes, frames, salt = _MARK.unpack(payload)
            found.append(Mark(bool(is_finished), number, changes, frames, salt))
    return max(found, key=lambda mark: mark.number)
