"""What of a group is durable, and what is on its way there.

Writes are given to the driver one at a time, in the order they were queued; what may be said only after a write waits
with it. The mirror changes when the driver says that a write is on the disk. Snapshots are saved beside that, one at a
time, and the log is cut only behind one that is durable.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf

from consensus.log.log_mirror import NOTHING, LogMirror
from consensus.log.log_records import GroupWrite, Recovered
from consensus.raft.messages import HardState, SnapshotMeta
from consensus.raft.outputs import Outgoing, PersistTicket
from consensus.replica.epochs import epoch_of
from consensus.replica.group_effects import SaveSnapshot
from mesh.errors import DamagedError
from mesh.machine import ASLEEP

SNAPSHOT_RETRY_S = 60.0
"""After a snapshot that found the disk full."""

NOTED_AFTER = 1 / 10
"""Of `commit_note_s`. In a stream of small writes a note with each would be half of what is sealed and written."""


@dataclass(slots=True)
class PendingWrite:
    """A write on its way to the disk, and what may be said when it is there."""

    write: GroupWrite
    ticket: PersistTicket | None = None
    then_send: Sequence[Outgoing] = ()


class GroupLog:
    """Log, hard state and snapshots of one group.

    Args:
        group: Its number.
        recovered: What the log store had.
        snapshot: Of the newest readable snapshot; None if there never was one.
        commit_note_s: See `GroupConfig`.

    Raises:
        DamagedError: Entries are missing between snapshot and log.
    """

    def __init__(
        self, group: int, recovered: Recovered, snapshot: SnapshotMeta | None, *, commit_note_s: float
    ) -> None:
        self._group = group
        self._commit_note_s = commit_note_s
        self.hard_state: HardState = recovered.hard_state
        self.epoch = max(1, recovered.epoch)
        self.announced = recovered.announced  # the highest number of an epoch that anybody was about to open
        self._noted_commit = recovered.commit
        self._commit = recovered.commit
        self.note_at = ASLEEP
        self._noted_from = -inf  # from when on news of it are taken along with entries again
        self._told_at = -inf  # when there were news last
        self._queue: deque[PendingWrite] = deque()
        self._given = False
        self._save: SaveSnapshot | None = None
        self._save_given = False
        self._save_after = 0.0
        meta = snapshot or NOTHING
        if recovered.base > meta.index:
            raise DamagedError(
                f"the log of group {group} starts after entry {recovered.base}",
                why=f"the newest snapshot ends at {meta.index}",
                code="damaged.snapshot",
            )
        self.mirror = LogMirror(recovered.base, recovered.entries, meta)
        if not self.mirror.reaches_snapshot:
            self.mirror = LogMirror(meta.index, (), meta)
            self.begin_behind(meta)

    # --- writes -----------------------------------------------------------------------------------------------

    @property
    def is_quiet(self) -> bool:
        """Nothing is on its way to the disk."""
        return not self._queue and self._save is None

    @property
    def is_writing(self) -> bool:
        return bool(self._queue)

    def queue(
        self, write: GroupWrite, *, ticket: PersistTicket | None = None, then_send: Sequence[Outgoing] = ()
    ) -> None:
        """Have this written after what is queued; the newest known commit index goes with it, unless one just did."""
        if self._commit > self._noted_commit and (self._told_at >= self._noted_from or not write.entries):
            write = write.noting(self._commit)
            self._noted_commit, self.note_at = self._commit, ASLEEP
            self._noted_from = self._told_at + NOTED_AFTER * self._commit_note_s
        self._queue.append(PendingWrite(write, ticket, then_send))

    def begin_behind(self, meta: SnapshotMeta) -> None:
        """Nothing of this log leads up to a snapshot from elsewhere, which may be of a later epoch."""
        epoch = epoch_of(meta.term)
        self.queue(GroupWrite(self._group, reset_to=meta.index, epoch=epoch if epoch > self.epoch else 0))

    def announce(self, number: int) -> int:
        """Somebody is about to open an epoch of this number: no other one may have it, whatever becomes of that.

        Else it would be used again if the only disk that holds the new epoch is lost before anybody hears of it; and
        should that return after all, nobody could say which of the two was given up.

        Returns:
            The highest number that was announced before.
        """
        # The record names both, and a later epoch may be on its way to the disk: it must not be taken back.
        epoch = max(self.epoch, *(pending.write.epoch for pending in self._queue), 0)
        self.queue(GroupWrite(self._group, epoch=epoch, announced=number))
        return self.announced

    def note_commit(self, index: int, now: float) -> None:
        """Everything up to `index` is committed, and in the mirror."""
        self._commit, self._told_at = max(self._commit, index), now
        if self._commit > self._noted_commit and self.note_at == ASLEEP:
            self.note_at = now + self._commit_note_s

    def tick(self, now: float) -> None:
        """Note the commit index alone if no other write took it along."""
        if now >= self.note_at and not self._queue:
            self.queue(GroupWrite(self._group))
        elif now >= self.note_at:
            self.note_at, self._noted_from = now + self._commit_note_s, -inf  # the very next one takes it

    def take_write(self) -> GroupWrite | None:
        """The write to be done now, once."""
        if self._given or not self._queue:
            return None
        self._given = True
        return self._queue[0].write

    def take_waiting(self) -> Sequence[Outgoing]:
        """The write that was taken is durable: what may be said now."""
        pending = self._queue[0]
        said, pending.then_send = pending.then_send, ()
        return said

    def written(self) -> PendingWrite:
        """The write that was taken is durable."""
        assert self._given, "no write was under way"
        self._given = False
        done = self._queue.popleft()
        assert not done.then_send, "what waited for this write was not taken"
        self.mirror.note_written(done.write)
        self.hard_state = done.write.hard_state or self.hard_state
        self.epoch = done.write.epoch or self.epoch
        self.announced = max(self.announced, done.write.announced)
        return done

    # --- snapshots --------------------------------------------------------------------------------------------

    def wants_snapshot(self, applied: int, every: int, now: float) -> bool:
        """Whether enough was applied since the last one, and none is on its way."""
        return self._save is None and applied - self.mirror.snapshot.index >= every and now >= self._save_after

    def save(self, meta: SnapshotMeta, payload: bytes, *, is_install: bool = False) -> None:
        """Have a snapshot saved: of our own state, or one from elsewhere that is to be installed."""
        assert self._save is None or is_install, "one snapshot at a time"
        self._save = SaveSnapshot(meta, payload, is_install)
        self._save_given = False

    def take_save(self) -> SaveSnapshot | None:
        """The snapshot to be saved now, once."""
        if self._save is None or self._save_given:
            return None
        self._save_given = True
        return self._save

    def saved(self, meta: SnapshotMeta) -> SaveSnapshot | None:
        """It is durable. Returns it; None if another one is wanted by now."""
        if self._save is None or self._save.meta != meta:
            return None
        save, self._save = self._save, None
        if meta.index >= self.mirror.snapshot.index:
            self.mirror.note_snapshot(meta)
        return save

    def not_saved(self, meta: SnapshotMeta, now: float) -> bool:
        """The disk was full. Returns whether it was to be installed."""
        if self._save is None or self._save.meta != meta:
            return False
        save, self._save = self._save, None
        self._save_after = now + SNAPSHOT_RETRY_S
        return save.is_install
