"""The writer of a node's log: the writes of all groups that are ready when the disk is, together, with one fsync.

A write begins and ends without a turn of the loop; the task sees to what is out of the ordinary. A failed write or sync
raises `DiskError` out of `run`: the process ends and reads its disk anew. A full disk does not: proposals
are refused, leadership is handed over, the write is tried again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Protocol

import trio

from consensus.log.disk import NoSpace
from consensus.log.log_records import GroupWrite
from consensus.log.log_store import LogStore
from consensus.replica.group_core import DISK_FULL
from mesh.errors import DiskError
from mesh.loop.clock import reader
from mesh.loop.own_thread import OwnThread

FULL_RETRY_S = 1.0
"""Nothing signals that a disk has room again."""

PATIENCE_S = 0.001
IMPATIENT_S = 0.01
"""So long may this node's loop stand still for a write: to be woken for its end costs it more than most disks take.
Whoever has waited in vain doesn't for a while, so that a slow disk holds up a tenth of all else at most."""

FORGIVEN_S = 0.1
"""Of such whiles, after as long without any: a quick disk has a slow write now and then, and the next is quick."""


class LogUser(Protocol):
    """Whose groups they are."""

    def written(self, groups: Iterable[int]) -> None:
        """The writes that these wanted last are durable."""

    def crowded(self, stragglers: Mapping[int, int]) -> None:
        """These groups are to do without their entries up to there (`LogStore.stragglers`)."""

    def set_read_only(self, why: str) -> None:
        """Take no proposals from now on; "" ends it."""

    def disk_failed(self) -> None:
        """Nothing may be said any more that rests on this disk."""


class LogWriter:
    """One batch at a time.

    Args:
        store: The log.
        user: Whose writes these are.
    """

    def __init__(self, store: LogStore, user: LogUser) -> None:
        self._store = store
        self._user = user
        self._thread = OwnThread("log")
        self._writes: dict[int, GroupWrite] = {}
        self._compactions: dict[int, int] = {}
        self._batch: dict[int, GroupWrite] = {}  # under way
        self._is_idle = False  # the task waits, and nothing is under way
        self._now = reader()
        self._impatient_until = 0.0
        self._spare_wanted = trio.Event()
        self._threads = trio.CapacityLimiter(1)  # for the spare file
        self.read_only = False
        self.batches = self.written = 0

    def want(self, group: int, write: GroupWrite) -> None:
        """Have this written, with whatever else is wanted when the disk is ready; see `begin`."""
        self._writes[group] = write

    def want_compaction(self, group: int, index: int) -> None:
        """Have the group's log forget what is up to this entry."""
        self._compactions[group] = index

    def begin(self, *, may_wait: bool) -> Iterable[int]:
        """Begin with what is wanted, unless something is under way: then it is next.

        Args:
            may_wait: For a moment, in here; then a quick disk has done it.

        Returns:
            The groups whose writes are durable already.
        """
        if not self._is_idle or not (self._writes or self._compactions):
            return ()
        now = self._now()
        if not may_wait or now < self._impatient_until or not self._is_routine():
            self._is_idle = False
            self._begin()
            return ()
        if not self._thread.do_within(PATIENCE_S, self._next()):
            self._is_idle = False
            self._impatient_until = max(self._impatient_until, now - FORGIVEN_S) + IMPATIENT_S
            return ()
        return self._note_written()

    async def run(self) -> None:
        """Write.

        Raises:
            DiskError: A durable write failed; the process has to end.
        """
        async with self._thread:
            try:
                while True:
                    await self._see_through()
                    await self._compact()
                    await self._mind_space()
            except DiskError:
                self._user.disk_failed()
                raise
            finally:
                self._is_idle = False

    async def keep_spare(self) -> None:
        """Have the log's next file made beside all this, in good time, until cancelled. Raises as `run`."""
        while True:
            await self._spare_wanted.wait()
            self._spare_wanted = trio.Event()
            if self._store.wants_spare:
                try:
                    await trio.to_thread.run_sync(self._store.make_spare, limiter=self._threads)
                except DiskError:
                    self._user.disk_failed()
                    raise

    def _begin(self) -> None:
        self._thread.start(self._next())

    def _next(self) -> Callable[[], None]:
        """All that is wanted, for the thread to do: little more than to write, for the loop is quicker at all else."""
        self._batch, self._writes = self._writes, {}
        batch = list(self._batch.values())
        return partial(self._store.write, batch, self._store.seal(batch))

    async def _see_through(self) -> None:
        """Batches, up to one that leaves more to do; while the disk is full, return now and then without any."""
        await trio.lowlevel.checkpoint_if_cancelled()  # each write may bring the next
        self._go_on()
        if not self.read_only:
            await self._thread.pass_on(self._is_routine, self._ended)
        try:
            if self.read_only:
                with trio.move_on_after(FULL_RETRY_S):
                    await self._thread.finished()
                self._is_idle = False
            else:
                await self._thread.finished()
        except NoSpace:
            await self._insist()
        if self._batch:
            self._user.written(self._note_written())

    def _go_on(self) -> None:
        if self._writes or self._compactions:
            self._begin()
        else:
            self._is_idle = True

    def _is_routine(self) -> bool:
        """Whether there is nothing to see to but the next write."""
        return not (self._compactions or self.read_only or self._store.low_space)

    def _ended(self) -> None:
        self._user.written(self._note_written())
        self._go_on()

    def _note_written(self) -> Iterable[int]:
        self.batches += 1
        self.written += len(self._batch)
        batch, self._batch = self._batch, {}
        if self._store.wants_spare:
            self._spare_wanted.set()
        self._mind_length()
        return batch

    def _mind_length(self) -> None:
        if stragglers := self._store.new_stragglers():
            self._user.crowded(stragglers)

    async def _insist(self) -> None:
        """The disk is full: try again and again, while nothing that rests on this batch is said."""
        while True:
            self._set_read_only(True)
            await trio.sleep(FULL_RETRY_S)
            await self._compact()  # this may be the room that is missing
            try:
                await self._thread.run(partial(self._store.write, list(self._batch.values())))
            except NoSpace:
                continue
            return

    async def _compact(self) -> None:
        compactions, self._compactions = self._compactions, {}
        for group, index in compactions.items():
            try:
                await self._thread.run(partial(self._store.compact, group, index))
            except NoSpace:
                return  # the next compaction includes this one
            self._mind_length()

    async def _mind_space(self) -> None:
        """Hold proposals back while the reserve is in use."""
        is_low = self._store.low_space and not await self._thread.run(self._store.restore_space)
        self._set_read_only(is_low)

    def _set_read_only(self, read_only: bool) -> None:
        if read_only or self.read_only:
            self.read_only = read_only
            self._user.set_read_only(DISK_FULL if read_only else "")
