"""The primary's state machine: it cuts changes into frames, commits them, and decides when changes must wait.

The shell calls `advance` after every event, and at `deadline`.
"""

from __future__ import annotations

from collections import deque
from math import inf
from typing import NamedTuple

from scheduler.volumes.member import control, messages
from scheduler.volumes.member.control import Duty, Failure, Options, Status
from scheduler.volumes.member.interfaces import Files, Limits, Storage
from scheduler.volumes.member.messages import Message, Probe
from scheduler.volumes.member.progress import Phase, Progress
from scheduler.volumes.store import frames
from scheduler.volumes.store.changes import Change

STOP_WAIT_S = 2.0
"""How long a clean stop waits for the slower followers, any of which may be meant as the successor."""


class Uncommitted(NamedTuple):
    position: int
    cut_at: float
    size: int
    changes: list[Change]


class Primary:
    def __init__(self, options: Options, duty: Duty, storage: Storage, limits: Limits, writer: int, now: float) -> None:
        """Start on a store whose ring is synced. `writer` is a random number that no other process has.

        Raises:
            Failure: The store cannot lead this epoch.
        """
        if not storage.is_complete:
            raise Failure(control.MISSING, "the store is an incomplete copy")
        used = max(storage.led_epoch, storage.last.epoch, storage.highest_epoch - 1)
        if duty.epoch <= used:
            raise Failure(control.STALE_EPOCH, f"a primary needs an epoch above {used}, and got {duty.epoch}")
        self._options, self._storage, self._limits, self._writer = options, storage, limits, writer
        self.duty = Duty(0)
        self.committed = storage.applied
        self.followers: dict[str, Progress] = {}
        self.is_stopped = False
        self._files: Files | None = None
        self._inherited = storage.last.position
        self._uncommitted: deque[Uncommitted] = deque()  # of this process
        self._uncommitted_bytes = 0
        self._epoch_barrier = 0  # the position of the first frame under this duty
        self._barrier_epoch = 0
        self._quickest = ""  # the standby whose acknowledgement made the last commit
        self._barrier_wanted = self._barrier_cut = 0
        self._frame_at = self._checkpoint_at = self._stop_at = inf
        self._is_paused = self._is_draining = self._is_stopping = self._is_sealed = False
        self.set_duty(duty, now)

    # Requests of the daemon.

    def set_duty(self, duty: Duty, now: float) -> None:
        old = self.duty
        control.check_successor(old, duty)
        if duty.epoch > old.epoch:
            self._storage.record_epoch(duty.epoch, is_leading=True)
        if (duty.epoch, set(duty.standbys), duty.is_alone) != (old.epoch, set(old.standbys), old.is_alone):
            self._epoch_barrier, self._barrier_epoch = self._storage.last.position + 1, 0
        self.duty = duty
        wanted = (*duty.standbys, *duty.joiners)
        for follower in list(self.followers.values()):
            if duty.epoch > old.epoch or duty.is_cut_off or follower.id not in wanted:
                follower.disconnect()
            if follower.id not in wanted:
                del self.followers[follower.id]
        for follower_id in wanted:
            if follower_id not in self.followers:
                self.followers[follower_id] = Progress(follower_id, self._storage, self._limits, now)

    def request_barrier(self) -> int:
        """Ask for a new frame with all changes so far, and return its position."""
        if self._is_sealed:
            raise Failure(control.REFUSED, "the primary is stopping")
        self._barrier_wanted = self._storage.last.position + 1
        return self._barrier_wanted

    @property
    def can_compare(self) -> bool:
        """Whether a digest of the store, taken now, may be passed to `compare`."""
        return self.is_quiet and self._files is not None and not self._is_paused and not self._is_stopping

    def compare(self, comparison: Change, now: float) -> None:
        self._cut([comparison], now)

    def begin_stop(self) -> None:
        if not self._is_stopping and self._files is not None:
            self._files.begin_stop()
        self._is_stopping = True

    def status(self, now: float) -> Status:
        storage = self._storage
        return Status(
            control.PRIMARY,
            self._options.member_id,
            pid=0,
            epoch=self.duty.epoch,
            last=storage.last_synced,
            committed=self.committed,
            is_complete=True,
            is_cut_off=self.duty.is_cut_off and storage.synced == storage.last.position,
            is_mounted=self._files is not None and not self.is_stopped,
            barrier_epoch=self._barrier_epoch,
            waiting_s=now - self._uncommitted[0].cut_at if self._uncommitted else 0.0,
            followers=tuple(each.status(self.committed, now) for each in self.followers.values()),
        )

    # Streams.

    def connect(self, peer_id: str, epoch: int, now: float) -> None:
        control.check_stream(self.duty, epoch)
        if peer_id not in self.followers:
            raise Failure(control.REFUSED, f"member {peer_id} is not a follower in epoch {epoch}")
        probe = Probe(messages.VERSION, self._options.group_id, peer_id, epoch, self._writer)
        self.followers[peer_id].connect(probe, now)

    def disconnect(self, peer_id: str) -> None:
        if peer_id in self.followers:
            self.followers[peer_id].disconnect()

    def is_connected(self, peer_id: str) -> bool:
        return peer_id in self.followers and self.followers[peer_id].phase is not Phase.DISCONNECTED

    def receive(self, peer_id: str, message: Message, now: float) -> bool:
        self.followers[peer_id].receive(message, self.committed, now)
        return True

    def next_message(self, peer_id: str, now: float) -> Message | None:
        return self.followers[peer_id].next_message(self.committed, now, is_quickest=peer_id == self._quickest)

    def send_deadline(self, peer_id: str) -> float:
        return self.followers[peer_id].deadline

    # The file system.

    @property
    def has_replayed(self) -> bool:
        """Whether a barrier has passed, and the frames of earlier processes are in the store."""
        return self._storage.applied > self._inherited

    @property
    def wants_files(self) -> bool:
        """Whether to mount now. A new file system may have changes at once, so the ring must have room."""
        if self._files is not None or self._is_stopping or self.duty.is_cut_off or not self.has_replayed:
            return False
        return self._ring_bytes() < self._limits.primary_ring_bytes

    def attach(self, files: Files) -> None:
        self._files = files

    # Progress.

    def advance(self, now: float) -> None:
        self._commit()
        self._apply(now)
        if self._is_stopping:
            self._continue_stop(now)
        self._checkpoint(now)
        self._regulate(now)
        if self._is_frame_due(now):
            position = self._storage.last.position + 1
            self._cut(self._files.take_changes(position) if self._files is not None else [], now)
            self._regulate(now)
        storage = self._storage
        if storage.synced < storage.last.position and not storage.is_syncing:
            storage.start_sync()

    def deadline(self, now: float) -> float:
        """Return the next time at which `advance` has work without an event."""
        if self._storage.applied < self.committed:
            return now
        times = [self._frame_at, self._checkpoint_at, self._stop_at]
        if self._is_paused:
            times += [each.throttle.paused_until for each in self.followers.values()]
        elif self._uncommitted:
            times.append(self._uncommitted[0].cut_at + self._limits.uncommitted_s)
        return min((time for time in times if time > now), default=inf)

    def _replicated(self) -> int:
        """Return the position up to which enough members have synced the log."""
        if self.duty.is_alone:
            return self._storage.synced
        acknowledged = 0
        for standby_id in self.duty.standbys:
            standby = self.followers[standby_id]
            if standby.is_diverged:  # it has commits which this log lacks
                return 0
            acknowledged = max(acknowledged, standby.acknowledged)
        return min(self._storage.synced, acknowledged)

    def _commit(self) -> None:
        if self.committed == self._storage.synced or self.duty.is_cut_off:
            return
        position = self._replicated()
        if position >= self._epoch_barrier and position > self.committed:
            self.committed, self._barrier_epoch = position, self.duty.epoch
            furthest = [each for each in self.duty.standbys if self.followers[each].acknowledged >= position]
            if furthest and self._quickest not in furthest:
                self._quickest = furthest[0]

    def _apply(self, now: float) -> None:
        storage = self._storage
        if storage.applied == self.committed:
            return
        budget = self._limits.apply_bytes
        while storage.applied < min(self.committed, self._inherited):
            if budget <= 0:
                return
            budget -= storage.apply_next()
        if self._files is not None:
            self._files.answer_waiters(self.committed)  # the app goes on while the store is written
        while storage.applied < self.committed:
            frame = self._uncommitted.popleft()
            self._uncommitted_bytes -= frame.size
            storage.apply_own(frame.changes)
        self._checkpoint_at = min(self._checkpoint_at, now + self._limits.checkpoint_s)
        if self._files is not None:
            self._files.committed(self.committed)

    def _ring_bytes(self) -> int:
        return self._storage.bytes_after(self._storage.checkpointed)

    @property
    def is_quiet(self) -> bool:
        """Whether the store's open transaction holds only committed changes."""
        has_changes = self._files is not None and self._files.has_changes
        return self._storage.applied == self._storage.last.position and not has_changes

    def _checkpoint(self, now: float) -> None:
        """Start a checkpoint that is due, or hold changes back until it can start."""
        storage = self._storage
        if storage.is_checkpointing or storage.checkpointed == storage.applied:
            return
        if now < self._checkpoint_at and not self._is_sealed and self._ring_bytes() < self._limits.checkpoint_bytes:
            return
        self._is_draining = not self.is_quiet
        if not self._is_draining:
            self._checkpoint_at = inf
            storage.start_checkpoint()

    def _regulate(self, now: float) -> None:
        if self._files is None:
            return
        must_wait = self._must_wait(now)
        if must_wait != self._is_paused:
            self._is_paused = must_wait
            if must_wait:
                self._files.pause()
            else:
                self._files.resume()

    def _must_wait(self, now: float) -> bool:
        limits = self._limits
        is_throttled = False
        for follower in self.followers.values():
            is_throttled |= follower.throttle.is_pausing(now)
        if is_throttled or self._is_draining or self._is_sealed or self.duty.is_cut_off:
            return True
        if self._uncommitted and now >= self._uncommitted[0].cut_at + limits.uncommitted_s:
            return True
        return self._uncommitted_bytes >= limits.uncommitted_bytes or self._ring_bytes() >= limits.primary_ring_bytes

    def _is_frame_due(self, now: float) -> bool:
        storage, files = self._storage, self._files
        if self.duty.is_cut_off:
            return False
        if self._epoch_barrier > storage.last.position:
            return True
        # One requested barrier at a time, so that repeated requests cannot fill the ring while nothing commits.
        if self._barrier_wanted > storage.last.position and self._barrier_cut <= self.committed:
            return True
        if files is None or not (files.has_changes or files.is_frame_due):
            return False
        self._frame_at = min(self._frame_at, now + self._limits.frame_delay_s)
        if files.pending_bytes >= self._limits.frame_bytes:
            return True
        # The syncs that arrive while the disk is busy share the next frame.
        return not storage.is_syncing and (files.is_frame_due or self._is_draining or now >= self._frame_at)

    def _cut(self, changes: list[Change], now: float) -> None:
        storage = self._storage
        position = storage.last.position + 1
        frame = frames.encode(storage.last, self.duty.epoch, self._writer, changes)
        storage.append(frame)
        self._uncommitted.append(Uncommitted(position, now, len(frame), changes))
        self._uncommitted_bytes += len(frame)
        self._frame_at = inf
        if position == self._barrier_wanted:
            self._barrier_cut = position
        for follower in self.followers.values():
            follower.throttle.written(len(frame), now)

    def _continue_stop(self, now: float) -> None:
        storage = self._storage
        if not self._is_sealed and (self._files is None or self._files.is_stopped):
            self.request_barrier()
            self._is_sealed = True
        if not self._is_sealed or storage.checkpointed < max(self._barrier_wanted, storage.last.position):
            return
        self._stop_at = min(self._stop_at, now + STOP_WAIT_S)
        streaming = [each for each in self.followers.values() if each.phase is Phase.STREAMING]
        have_all = all(min(each.synced, each.notified) == self.committed for each in streaming)
        self.is_stopped = have_all or now >= self._stop_at
