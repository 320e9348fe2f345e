"""Gives the state machines a real store, and runs its flushes in threads."""

from __future__ import annotations

import _thread
import os
from _queue import SimpleQueue
from collections.abc import Callable, Sequence

from scheduler.runtimes.procfs import boottime
from scheduler.volumes.member.commit_note import CommitNote
from scheduler.volumes.member.interfaces import MIB, CopySource
from scheduler.volumes.member.messages import WHOLE
from scheduler.volumes.store.changes import Change
from scheduler.volumes.store.copying import CopyReceiver, CopySender
from scheduler.volumes.store.failures import failure
from scheduler.volumes.store.frames import FrameId, Term
from scheduler.volumes.store.store import Store

FOLLOWER_RESERVE_BYTES = 24 * MIB
"""A follower with less free space takes no frames. That leaves enough for a checkpoint."""
SPACE_CHECK_BYTES = 2 * MIB

QUICK_SYNC_S = 0.002
QUICK_SYNC_BYTES = MIB // 4
"""A small sync runs in the loop if the previous one was this quick, because a thread adds several context switches."""


class Worker:
    """A thread that runs one blocking job at a time. Its descriptor is readable when the job has ended."""

    def __init__(self) -> None:
        self.descriptor = os.eventfd(0, os.EFD_CLOEXEC)
        self._jobs: SimpleQueue[Callable[[], object]] = SimpleQueue()
        self._prepared: Callable[[], object] | None = None
        self._then: Callable[[], None] | None = None
        self._error: BaseException | None = None
        self._has_thread = False

    def prepare(self, job: Callable[[], object], then: Callable[[], None]) -> None:
        assert self._then is None, "one job at a time"
        self._prepared, self._then = job, then

    def dispatch(self) -> None:
        """Start the prepared job, if there is one."""
        if self._prepared is not None:
            if not self._has_thread:
                self._has_thread = True
                _thread.start_new_thread(self._run, ())
            self._jobs.put(self._prepared)
            self._prepared = None

    def finish(self) -> None:
        """Run the sequel of the job that has ended, or raise its error."""
        os.eventfd_read(self.descriptor)
        if self._error is not None:
            raise self._error
        then, self._then = self._then, None
        assert then is not None
        then()

    def _run(self) -> None:
        while self._error is None:  # after a failed fsync, a second one may succeed without having written anything
            job = self._jobs.get()
            try:
                job()
            except BaseException as error:
                self._error = error
            del job
            os.eventfd_write(self.descriptor, 1)


class DiskStorage:
    """The `Storage` of a member process. Each kind of flush has a thread, so that no checkpoint delays a commit."""

    def __init__(self, store: Store) -> None:
        self.store, self._ring = store, store.ring
        self._syncer, self._flusher, self._noter = self.workers = Worker(), Worker(), Worker()
        self._sync_s = 0.0
        self._is_quick_sync_due = False
        self._note = CommitNote(store.path)
        self.noted, self.is_noting = self._note.read(), False
        self.is_syncing = self.is_checkpointing = self.is_installing = self.is_full = False
        self._receiver: CopyReceiver | None = None
        self._recent = (FrameId(0, 0), b"")  # the last small frame, which a commit then need not read back
        self._unchecked_bytes = 0
        self.sync_started_at = 0.0
        self._read_durable_state()

    def _read_durable_state(self) -> None:
        """Take the positions of a store that has just been opened, or has installed a copy."""
        self._set_synced(self._ring.last)
        self.checkpointed = self.store.checkpoint_id.position

    def _set_synced(self, frame: FrameId) -> None:
        self.last_synced, self.synced, self.is_syncing = frame, frame.position, False

    @property
    def first(self) -> int:
        return self._ring.first

    @property
    def last(self) -> FrameId:
        return self._ring.last

    @property
    def applied(self) -> int:
        return self.store.applied.position

    @property
    def is_complete(self) -> bool:
        return self._receiver is None and self.store.is_complete

    @property
    def copy_end(self) -> int:
        return self.store.log.state.complete_at

    @property
    def needs_copy(self) -> bool:
        return self._receiver is not None or self.store.needs_copy

    @property
    def is_receiving_copy(self) -> bool:
        return self._receiver is not None and not self.is_installing

    @property
    def copy_since(self) -> int:
        return self.store.copy_since

    @property
    def highest_epoch(self) -> int:
        return self.store.highest_epoch

    @property
    def led_epoch(self) -> int:
        return self.store.led_epoch

    def record_epoch(self, epoch: int, *, is_leading: bool) -> None:
        self.store.record_epoch(epoch, is_leading=is_leading)

    def history(self) -> Sequence[Term]:
        return self.store.history()

    def has_room(self, size: int) -> bool:
        return self._ring.has_room(size)

    def bytes_after(self, position: int) -> int:
        return self._ring.bytes_after(position)

    def append(self, frame: bytes) -> None:
        self._ring.append(frame)
        if len(frame) <= QUICK_SYNC_BYTES:
            self._recent = (self._ring.last, frame)

    def read(self, position: int) -> bytes:
        recent_id, frame = self._recent
        if recent_id.position == position and recent_id is self._ring.last:
            return frame
        return self._ring.read(position)

    def truncate(self, position: int) -> None:
        assert not self.is_syncing
        self.store.truncate(position)
        self._set_synced(self._ring.last)

    def start_sync(self) -> None:
        last, self.is_syncing = self._ring.last, True
        self.sync_started_at = boottime()
        is_small = self.bytes_after(self.synced) <= QUICK_SYNC_BYTES
        if is_small and self._sync_s <= QUICK_SYNC_S and not self.is_checkpointing:
            self._is_quick_sync_due = True
        else:
            self._syncer.prepare(self._sync, lambda: self._set_synced(last))

    def _sync(self) -> None:
        started_at = boottime()
        self._ring.sync()
        self._sync_s = boottime() - started_at

    def dispatch(self) -> bool:
        """Start the flushes that the machine has asked for. Return True if one has ended already."""
        for worker in self.workers:
            worker.dispatch()
        if not self._is_quick_sync_due:
            return False
        self._is_quick_sync_due = False
        self._sync()
        self._set_synced(self._ring.last)
        return True

    def start_note(self, position: int) -> None:
        def finish() -> None:
            self.noted, self.is_noting = position, False

        self.is_noting = True
        self._noter.prepare(lambda: self._note.write(position), finish)

    def apply_next(self) -> int:
        size = self.bytes_after(self.applied) - self.bytes_after(self.applied + 1)
        self.store.apply_next()
        self._count_written(size)
        return size

    def apply_own(self, changes: list[Change]) -> None:
        self.store.apply_next(changes, has_metadata=True)

    def start_checkpoint(self) -> None:
        checkpoint = self.store.begin_checkpoint()

        def finish() -> None:
            self.store.finish_checkpoint(checkpoint)
            self.checkpointed = self.store.checkpoint_id.position
            self.is_checkpointing = False

        self.is_checkpointing = True
        self._flusher.prepare(checkpoint.flush, finish)

    def open_copy(self, since: int) -> CopySource:
        return CopySender(self.store, since)

    def begin_copy(self, since: int) -> None:
        self._note.write(0)
        self.noted = 0
        if since == WHOLE:
            self.store.require_whole_copy()
        self._receiver = CopyReceiver(self.store)

    def receive_copy(self, data: bytes) -> bytes | None:
        assert self._receiver is not None
        answer = self._receiver.receive(data)
        self._count_written(len(data))
        if self._receiver.is_received:
            self.is_installing = True
            self._flusher.prepare(self._receiver.flush, self._install_copy)
        return answer

    def _install_copy(self) -> None:
        assert self._receiver is not None
        self._receiver.finish()
        self._receiver, self.is_installing = None, False
        self._read_durable_state()

    def abandon_copy(self) -> None:
        if self._receiver is not None and not self.is_installing:
            self._receiver.close()
            self._receiver = None

    def _count_written(self, size: int) -> None:
        self._unchecked_bytes += size
        if self._unchecked_bytes >= SPACE_CHECK_BYTES:
            self.check_space()

    def check_space(self) -> None:
        try:
            space = os.statvfs(self.store.path)
        except OSError as error:
            raise failure(f"cannot read the free space of {self.store.path}", error) from error
        self._unchecked_bytes = 0
        self.is_full = space.f_bavail * space.f_frsize < FOLLOWER_RESERVE_BYTES
