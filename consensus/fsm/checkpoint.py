"""Brings the write-ahead log of a state file into the file, so that a start can tell whether what it finds is whole.

Writers never wait for the disk (`synchronous=OFF`): that alone would be safe, for the group's log has all they write,
if a crash just took some of the end away. But a part of SQLite's write-ahead log (`-wal`) may already be copied into
the file when the disk loses, or garbles, that very part. SQLite takes the first frame that is no good for the end of
the log. What opens then is no state that ever was: new pages from the file, and over them old ones from what is left of
the log. Each of them is sealed as it should be, and `integrity_check` says ok (seen in 1 of 300 flipped
bits).

So before the log is copied it is made durable, and a *mark* beside the file notes durably which part of it is needed
from then on. When the file is durable with all of it, another mark says so, and only then may SQLite begin the log
anew. Who opens the file compares: either the log still has what it must have, or the file has it, or it is known to be
damaged. While somebody reads an older state SQLite copies nothing newer than that: what is settled is then both, the
file and the log with its mark. So a reader holds up nobody, but the log grows.

    00000001.mark    two slots, 4 KiB apart, written in turn: one that is cut short leaves the one before it
        magic 4 | format 2 | finished 2 | number 8 | changes 8 | frames 8 | salt of the log 8 | crc 4
"""

from __future__ import annotations

import os
import struct
import zlib
from contextlib import closing, suppress
from pathlib import Path

import apsw

from consensus.fsm.sealed_sqlite import connect, damaged, sync, told
from consensus.fsm.state_head import Head, read_head
from consensus.log.disk import AFTER_A_FAILURE, FORGOTTEN, Disk, NoSpace
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, DiskError

MARK = ".mark"
LOG, LOG_INDEX = "-wal", "-shm"

TRIES = 10
"""To begin reading between two transactions of the writer, which take less time than what lies between them."""

UNKNOWN = -1

_MAGIC = b"fcmk"
_FORMAT = 1
_MARK = struct.Struct("<4sHHQQQ8s")
_CRC = struct.Struct("<I")
_SLOT_BYTES = 4096
"""What a disk writes at a time: one slot is not in danger while the other is written."""

_LOG_EDGE_BYTES = 4 * 1024 * 1024
"""At one end of the log or the other the writer goes on, and must not have to read first."""

_SALT = slice(16, 24)
"""Of the write-ahead log's header. Source: sqlite.org/walformat.html, section 2.1; it is another after each reset."""


@dataclass(frozen=True, slots=True)
class Mark:
    """Up to the transaction `changes`, the log is being copied into the file, or was."""

    is_finished: bool
    number: int  # of this mark
    changes: int
    frames: int = 0  # of the log that hold it; 0 once it is finished
    salt: bytes = bytes(8)  # of that log


NO_MARK = Mark(True, 0, 0)
"""The file is new, and nothing was ever copied into it."""


@dataclass(frozen=True, slots=True)
class Settled:
    """What a power cut leaves, whatever else it takes."""

    head: Head
    is_copied: bool  # into the file; else the log is needed as well, because somebody still reads an older state


def settle(disk: Disk, path: Path, key: bytes) -> Settled | None:
    """Make the state durable as it is now. Takes some syncs: for a thread. Writers go on meanwhile.

    Args:
        disk: The folder in which the file lies.
        path: Of the file.
        key: Its key.

    Returns:
        What is durable and checked. None: nothing more than before, for the writer never paused.

    Raises:
        DamagedError, DiskError, NoSpace: See `sealed_sqlite.told`.
    """
    with (
        told(str(path)),
        closing(connect(str(path), key)) as reader,  # while it reads, SQLite begins no new log
        closing(connect(str(path), key)) as worker,
    ):
        read_head(worker)
        begun = _begin_reading(reader, worker)
        if begun is None:
            return None
        head, frames, copied = begun
        mark = _read_mark(disk, path)
        if mark.is_finished and mark.changes == head.changes:
            return Settled(head, is_copied=True)
        if copied < frames:
            sync(str(path.with_name(path.name + LOG)))
            disk.sync_folder()  # the log may have been made just now
            mark = Mark(False, mark.number + 1, head.changes, frames, _salt(disk, path))
            _write_mark(disk, path, mark)
            _, copied = _log_of(worker, apsw.SQLITE_CHECKPOINT_PASSIVE)
            if copied < frames:
                return Settled(head, is_copied=False)
        sync(str(path))
        try:
            _write_mark(disk, path, Mark(True, mark.number + 1, head.changes))
        except NoSpace as error:  # a slot has its space; without the mark the log must not be begun anew
            raise DiskError(f"cannot record the checkpoint of {path}", why=str(error), hint=AFTER_A_FAILURE) from error
        _forget_log(path)
        return Settled(head, is_copied=True)


def _forget_log(path: Path) -> None:
    """Have the system free the pages of a long log here: else the writer waits for that when he begins it anew."""
    if FORGOTTEN is not None:
        with suppress(OSError), path.with_name(path.name + LOG).open("rb") as log:  # it is a hint
            size = os.fstat(log.fileno()).st_size - 2 * _LOG_EDGE_BYTES
            if size > 0:
                os.posix_fadvise(log.fileno(), _LOG_EDGE_BYTES, size, FORGOTTEN)


def shorten_log(path: str, key: bytes) -> bool:
    """Give back the disk space of a log that was settled as a whole; False: somebody still reads of it.

    Else the next writer does that when he begins the log anew, and waits 50 ms for it if the log was a long one.
    """
    with told(path), closing(connect(path, key)) as connection:
        connection.set_busy_timeout(0)
        return _log_of(connection, apsw.SQLITE_CHECKPOINT_TRUNCATE) == (0, 0)


def open_checked(disk: Disk, path: Path, key: bytes) -> apsw.Connection:
    """Open the file, and see that its write-ahead log has not lost what it must still have.

    Args:
        disk: The folder in which the file lies.
        path: Of the file.
        key: Its key.

    Raises:
        DamagedError: It has.
    """
    mark = _read_mark(disk, path)
    connection = connect(str(path), key)
    if mark.is_finished and read_head(connection).changes < mark.changes:
        # The file has all that was settled, under a damaged log. What that log had on top, the group's log has too.
        connection.close()
        for name in (path.name + LOG, path.name + LOG_INDEX):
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
    """What the reader sees from now on, how many frames of the log that takes, and how many are in the file."""
    for _ in range(TRIES):
        before, _ = _log_of(worker)
        reader.execute("BEGIN")
        head = read_head(reader)
        frames, copied = _log_of(worker)
        if before == frames != UNKNOWN:
            return head, frames, copied
        reader.execute("ROLLBACK")
    return None


def _log_of(worker: apsw.Connection, mode: int = apsw.SQLITE_CHECKPOINT_NOOP) -> tuple[int, int]:
    """How many frames the log has, and how many of them are in the file, once this kind of checkpoint is done.

    `UNKNOWN`, and nothing is done, if the writer is noting at this very moment that there are more: SQLite calls the
    file busy then, and does not wait. It takes a hundred bytes' time, but whoever writes all day is met there.
    """
    try:
        return worker.wal_checkpoint(mode=mode)
    except apsw.BusyError:
        return UNKNOWN, UNKNOWN


def _salt(disk: Disk, path: Path) -> bytes:
    name = path.name + LOG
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
    """The newest whole one."""
    name = path.stem + MARK
    if name not in disk.list():
        return NO_MARK
    file = disk.open(name)
    try:
        slots = [disk.read(file, place * _SLOT_BYTES, _MARK.size + _CRC.size) for place in range(2)]
    finally:
        disk.close(file)
    found = [NO_MARK]
    for slot in slots:
        payload, crc = slot[: _MARK.size], slot[_MARK.size :]
        if len(slot) == _MARK.size + _CRC.size and crc == _CRC.pack(zlib.crc32(payload)):
            _, _, is_finished, number, changes, frames, salt = _MARK.unpack(payload)
            found.append(Mark(bool(is_finished), number, changes, frames, salt))
    return max(found, key=lambda mark: mark.number)
