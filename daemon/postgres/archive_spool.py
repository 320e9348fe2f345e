"""The WAL files that a member keeps until they are archived.

PostgreSQL runs with `archive_mode = always` and no archive command. It marks each complete file with NAME.ready in
pg_wal/archive_status, and keeps it until the daemon renames the mark to NAME.done. That needs no free disk space, and
never delays a shutdown. The directory belongs to PostgreSQL's user, so nothing here follows a link in it.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import BufferedReader
from pathlib import Path
from typing import BinaryIO

import trio

from daemon.postgres.sessions import Session
from mesh.errors import DamagedError, DeadlineError
from scheduler.postgres.archive import SEGMENT, SEGMENT_BYTES, segment_number, timeline_of
from scheduler.postgres.wal import WalDigest, digest_of, end_of_segment, received_bytes

READY, DONE = ".ready", ".done"
DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW

PIECE_BYTES = 256 * 1024
COPY_S = 300.0
LIST_READY = "SELECT left(name, 24) FROM pg_ls_archive_statusdir() WHERE name ~ '^[0-9A-F]{24}\\.ready$' ORDER BY 1"
READ_PIECE = "SELECT encode(pg_read_binary_file('pg_wal/' || $1, $2::bigint, $3::bigint, true), 'hex')"


class Spool:
    """The pg_wal of one data directory. All methods but `inherit` block."""

    def __init__(self, data: Path, owner: int | None) -> None:
        self._data, self._owner = data, owner

    @contextmanager
    def _directory(self, *names: str) -> Iterator[int]:
        descriptor = os.open(self._data, DIRECTORY)
        try:
            for name in ("pg_wal", *names):
                parent, descriptor = descriptor, os.open(name, DIRECTORY, dir_fd=descriptor)
                os.close(parent)
            yield descriptor
        finally:
            os.close(descriptor)

    def waiting(self) -> dict[str, int]:
        """Return the files that are marked as ready, in order, each with the time of its mark."""
        found = {}
        with self._directory("archive_status") as marks:
            for mark in sorted(name for name in _names(marks) if name.endswith(READY)):
                with suppress(FileNotFoundError):  # PostgreSQL has removed it with an abandoned segment
                    found[mark.removesuffix(READY)] = os.lstat(mark, dir_fd=marks).st_mtime_ns // 1_000_000
        return found

    def open(self, name: str) -> BufferedReader | None:
        """Open a file of pg_wal. Return None if it does not exist."""
        with self._directory() as wal:
            try:
                descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=wal)
            except FileNotFoundError:
                return None
            status = os.fstat(descriptor)
            is_whole = status.st_size == SEGMENT_BYTES if SEGMENT.fullmatch(name) else status.st_size < SEGMENT_BYTES
            if not (stat.S_ISREG(status.st_mode) and status.st_uid == os.fstat(wal).st_uid and is_whole):
                os.close(descriptor)
                raise DamagedError(f"pg_wal/{name} is not a valid WAL file")
            return os.fdopen(descriptor, "rb")

    def end(self) -> tuple[int, int]:
        """Return the latest timeline and the position at which its WAL ends, or zeros if there is no WAL."""
        for name in self._segments():
            if (file := self.open(name)) is not None:
                with file:
                    if position := end_of_segment(name, file.read):
                        return timeline_of(name), position
        return 0, 0

    def digest(self) -> WalDigest | None:
        """Return the digest of the end of the WAL, or None if there is no WAL."""
        for name in self._segments():
            if (file := self.open(name)) is not None:
                with file:
                    if length := received_bytes(name, file.read):
                        file.seek(0)
                        return digest_of(name, length, file.read)
        return None

    def contradicts(self, other: WalDigest) -> bool:
        """Check whether another copy has WAL that this one never had. Return False if that part has been removed."""
        names = self._segments()
        # The first segment of a timeline begins with a copy of the one in which the previous timeline ended.
        name = next((each for each in names if segment_number(each) == other.segment), None)
        if name is None:
            return all(segment_number(each) < other.segment for each in names)
        if (file := self.open(name)) is None:
            return False
        with file:
            is_equal = digest_of(name, min(other.length, SEGMENT_BYTES), file.read) == other
        return not is_equal and name in self._segments()  # PostgreSQL may have reused the file meanwhile

    def _segments(self) -> list[str]:
        """List the segment files, beginning with the last one of the latest timeline."""
        with self._directory() as wal:
            return sorted(filter(SEGMENT.fullmatch, _names(wal)), reverse=True)

    def release(self, name: str) -> None:
        """Let PostgreSQL delete a file."""
        with self._directory("archive_status") as marks, suppress(FileNotFoundError):  # PostgreSQL has removed it
            os.rename(name + READY, name + DONE, src_dir_fd=marks, dst_dir_fd=marks)

    def mark_before(self, number: int) -> None:
        """Mark the earlier segments that have no mark. After a crash PostgreSQL does so only before it deletes them."""
        with self._directory() as wal, self._directory("archive_status") as marks:
            marked = {name.partition(".")[0] for name in _names(marks) if name[24:] in (READY, DONE)}
            for name in _names(wal):
                if SEGMENT.fullmatch(name) and segment_number(name) < number and name not in marked:
                    with suppress(FileExistsError):  # PostgreSQL has just marked it
                        self._create(name + READY, marks).close()

    async def inherit(self, source: Session) -> None:
        """Give a new copy the unarchived WAL of its source, so that the archive has no gap if the copy is promoted."""
        present = await trio.to_thread.run_sync(self._mark_copied)
        first = min(map(segment_number, present), default=0)
        try:
            with trio.fail_after(COPY_S):
                names = [name for (name,) in await source.rows(LIST_READY) if name and SEGMENT.fullmatch(name)]
            for name in names:
                if segment_number(name) < first:
                    with trio.fail_after(COPY_S):
                        await self._copy(source, name)
        except trio.TooSlowError as error:
            raise DeadlineError("cannot copy the unarchived WAL", why=f"timed out after {COPY_S:g} s") from error

    def _mark_copied(self) -> list[str]:
        """Undo pg_basebackup's claim that the segments which it copied are archived. Return all segments."""
        with self._directory() as wal, self._directory("archive_status") as marks:
            for mark in _names(marks):
                if SEGMENT.fullmatch(name := mark.removesuffix(DONE)):
                    os.rename(mark, name + READY, src_dir_fd=marks, dst_dir_fd=marks)
            os.fsync(marks)
            return [name for name in _names(wal) if SEGMENT.fullmatch(name)]

    async def _copy(self, source: Session, name: str) -> None:
        with self._directory() as wal, self._directory("archive_status") as marks, self._create(name, wal) as file:
            for offset in range(0, SEGMENT_BYTES, PIECE_BYTES):
                piece = bytes.fromhex(await source.value(READ_PIECE, name, str(offset), str(PIECE_BYTES)))
                if not piece:  # it was archived and deleted meanwhile
                    os.unlink(name, dir_fd=wal)
                    return
                await trio.to_thread.run_sync(file.write, piece)
            file.flush()
            self._create(name + READY, marks).close()
            for descriptor in (file.fileno(), wal, marks):
                await trio.to_thread.run_sync(os.fsync, descriptor)

    def _create(self, name: str, directory: int) -> BinaryIO:
        descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=directory)
        if self._owner is not None:
            os.fchown(descriptor, self._owner, self._owner)
        return os.fdopen(descriptor, "wb")


def _names(directory: int) -> list[str]:
    return os.listdir(directory)
