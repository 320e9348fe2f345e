"""Tracks a group's durable log and snapshots, and its pending disk writes.

Writes go to the driver one at a time, in order, and messages that depend on a write wait for it. The in-memory mirror
changes only when the driver reports a write as durable. Snapshots are saved independently, one at a time, and the log
is compacted only up to a durable snapshot.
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
from mesh.machine import NO_DEADLINE

SNAPSHOT_RETRY_S = 60.0
"""Delay before retrying a snapshot that failed on a full disk."""

NOTED_AFTER = 1 / 10
"""Minimum interval between commit indexes piggybacked on log writes, as a fraction of `commit_note_s`.

Adding one to each small write would double the data to encrypt and write.
"""


@dataclass(slots=True)
class PendingWrite:
    """A queued log write, and the messages to send once it is durable."""

    write: GroupWrite
    ticket: PersistTicket | None = None
    then_send: Sequence[Outgoing] = ()


class GroupLog:
    """Log, hard state and snapshots of one group.

    Args:
        group: The group number.
        recovered: The group's state as read from the log store.
        snapshot: Metadata of the newest readable snapshot; None if there never was one.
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
        self.reserved_epoch = recovered.reserved_epoch  # the highest epoch number reserved for a recovery
        self._noted_commit = recovered.commit
        self._commit = recovered.commit
        self.note_at = NO_DEADLINE
        self._noted_from = -inf  # earliest time to piggyback the commit index on entries again
        self._commit_at = -inf  # time of the last `note_commit`
        self._queue: deque[PendingWrite] = deque()
        self._is_write_taken = False
        self._save: SaveSnapshot | None = None
        self._is_save_taken = False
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
            self.reset_after(meta)

    # --- writes -----------------------------------------------------------------------------------------------

    @property
    def is_flushed(self) -> bool:
        """Whether no log write or snapshot save is pending."""
        return not self._queue and self._save is None

    @property
    def is_writing(self) -> bool:
        return bool(self._queue)

    def queue(
        self, write: GroupWrite, *, ticket: PersistTicket | None = None, then_send: Sequence[Outgoing] = ()
    ) -> None:
        """Queue a log write, and piggyback the newest commit index on it unless one was written very recently."""
        if self._commit > self._noted_commit and (self._commit_at >= self._noted_from or not write.entries):
            write = write.with_commit(self._commit)
            self._noted_commit, self.note_at = self._commit, NO_DEADLINE
            self._noted_from = self._commit_at + NOTED_AFTER * self._commit_note_s
        self._queue.append(PendingWrite(write, ticket, then_send))

    def reset_after(self, meta: SnapshotMeta) -> None:
        """Reset the log to start after a peer's snapshot.

        If the snapshot's term shows that this node missed a recovery from quorum loss, record that recovery too.
        """
        epoch = epoch_of(meta.term)
        self.queue(GroupWrite(self._group, reset_to=meta.index, epoch=epoch if epoch > self.epoch else 0))

    def reserve_epoch(self, number: int) -> int:
        """Durably reserve the sequence (epoch) number of a recovery from quorum loss, whether or not it succeeds.

        Otherwise the number could be reused if the only disk with the new epoch is lost before any peer hears of it. If
        that disk then came back, there would be no way to know which of the two epochs was abandoned.

        Returns:
            The highest number that was reserved before.
        """
        # The record also holds the epoch, and must not revert a newer one that is still queued.
        epoch = max(self.epoch, *(pending.write.epoch for pending in self._queue), 0)
        self.queue(GroupWrite(self._group, epoch=epoch, reserved_epoch=number))
        return self.reserved_epoch

    def note_commit(self, index: int, now: float) -> None:
        """Record that the durable log is committed up to `index`, and schedule persisting that index."""
        self._commit, self._commit_at = max(self._commit, index), now
        if self._commit > self._noted_commit and self.note_at == NO_DEADLINE:
            self.note_at = now + self._commit_note_s

    def tick(self, now: float) -> None:
        """Persist the commit index on its own if no other write has carried it in time."""
        if now >= self.note_at and not self._queue:
            self.queue(GroupWrite(self._group))
        elif now >= self.note_at:
            self.note_at, self._noted_from = now + self._commit_note_s, -inf  # the next write carries it

    def take_write(self) -> GroupWrite | None:
        """Return the next write for the driver; None if there is none or one is in progress."""
        if self._is_write_taken or not self._queue:
            return None
        self._is_write_taken = True
        return self._queue[0].write

    def take_waiting(self) -> Sequence[Outgoing]:
        """Return the messages that waited for the current write. Call this once the write is durable."""
        pending = self._queue[0]
        messages, pending.then_send = pending.then_send, ()
        return messages

    def written(self) -> PendingWrite:
        """Mark the current write as durable, apply it to the in-memory mirror and return it."""
        assert self._is_write_taken, "no write was under way"
        self._is_write_taken = False
        done = self._queue.popleft()
        assert not done.then_send, "what waited for this write was not taken"
        self.mirror.note_written(done.write)
        self.hard_state = done.write.hard_state or self.hard_state
        self.epoch = done.write.epoch or self.epoch
        self.reserved_epoch = max(self.reserved_epoch, done.write.reserved_epoch)
        return done

    # --- snapshots --------------------------------------------------------------------------------------------

    def wants_snapshot(self, applied: int, every: int, now: float) -> bool:
        """Return whether `every` entries were applied since the last snapshot and no save is pending."""
        return self._save is None and applied - self.mirror.snapshot.index >= every and now >= self._save_after

    def save(self, meta: SnapshotMeta, payload: bytes, *, is_install: bool = False) -> None:
        """Schedule saving a snapshot: either of the local state, or one from a peer that is to be installed."""
        assert self._save is None or is_install, "one snapshot at a time"
        self._save = SaveSnapshot(meta, payload, is_install)
        self._is_save_taken = False

    def take_save(self) -> SaveSnapshot | None:
        """Return the snapshot that the driver should save, at most once."""
        if self._save is None or self._is_save_taken:
            return None
        self._is_save_taken = True
        return self._save

    def saved(self, meta: SnapshotMeta) -> SaveSnapshot | None:
        """Mark a snapshot as durable and return its save request; None if another snapshot has superseded it."""
        if self._save is None or self._save.meta != meta:
            return None
        save, self._save = self._save, None
        if meta.index >= self.mirror.snapshot.index:
            self.mirror.note_snapshot(meta)
        return save

    def not_saved(self, meta: SnapshotMeta, now: float) -> bool:
        """Drop a snapshot that could not be saved on a full disk, and return whether it had come from a peer."""
        if self._save is None or self._save.meta != meta:
            return False
        save, self._save = self._save, None
        self._save_after = now + SNAPSHOT_RETRY_S
        return save.is_install
