"""The state machine of a standby or a joiner: it stores the primary's frames, and applies those that are committed.

A follower notes on disk that a frame is committed before it applies the frame. After a crash it therefore knows all
frames whose content its files may hold, and never lets a primary that has gone back in time replace one of them.

The shell calls `advance` after every event, and at `deadline`.
"""

from __future__ import annotations

from collections import deque
from math import inf

from mesh.errors import DamagedError, UpgradeNeeded
from scheduler.volumes.member import control, messages
from scheduler.volumes.member.control import Duty, Failure, Options, Status
from scheduler.volumes.member.history import terms_from
from scheduler.volumes.member.interfaces import Limits, Storage
from scheduler.volumes.member.messages import (
    Ack,
    Append,
    CopyAnswer,
    CopyPart,
    CopyStart,
    Diverged,
    Heartbeat,
    Hello,
    Message,
    Probe,
    Start,
    violation,
)
from scheduler.volumes.store import frames

UNSENT_ANSWERS_MAX = 64


class Follower:
    def __init__(self, options: Options, duty: Duty, storage: Storage, limits: Limits, now: float) -> None:
        """Start on a store whose ring is synced.

        Raises:
            Failure: The store has seen a later epoch.
        """
        self._options, self._storage, self._limits = options, storage, limits
        self.duty = Duty(storage.highest_epoch)
        self.committed = max(storage.applied, min(storage.noted, storage.synced))
        self.is_stopped = False
        self._is_newer = self._is_stopping = False
        self._note_at = self._checkpoint_at = inf
        self._copy_writer: int | None = None  # the primary process whose copies are in an incomplete store
        self._forget_stream()
        self.set_duty(duty, now)

    def _forget_stream(self) -> None:
        self._peer_id: str | None = None
        self._writer: int | None = None
        self._hello: Hello | None = None
        self._answers: deque[CopyAnswer] = deque()
        self._is_following = self._is_copying = False
        self._told = 0  # the primary's committed position, which may be beyond this log
        self._sent_ack: Ack | None = None
        self._echo: float | None = None
        self._ack_at = inf

    # Requests of the daemon.

    def set_duty(self, duty: Duty, now: float) -> None:
        control.check_successor(self.duty, duty)
        if duty.epoch > self.duty.epoch:
            self._storage.record_epoch(duty.epoch, is_leading=False)
        if duty.epoch > self.duty.epoch or duty.is_cut_off:
            self._close_stream()
        self.duty = duty

    def begin_stop(self) -> None:
        self._is_stopping = True
        self._close_stream()

    def status(self, now: float) -> Status:
        storage = self._storage
        return Status(
            control.FOLLOWER,
            self._options.member_id,
            pid=0,
            epoch=self.duty.epoch,
            last=storage.last_synced,
            committed=self.committed,
            is_complete=storage.is_complete,
            is_cut_off=self.duty.is_cut_off and self._is_log_stable,
            is_full=storage.is_full,
            is_streaming=self._is_following and storage.is_complete and not storage.is_full,
            is_newer=self._is_newer,
        )

    # The stream.

    def connect(self, peer_id: str, epoch: int, now: float) -> None:
        control.check_stream(self.duty, epoch)
        if self._is_stopping:
            raise Failure(control.REFUSED, "the member is stopping")
        self._close_stream()
        self._peer_id, self._ack_at = peer_id, now + self._limits.heartbeat_s

    def disconnect(self, peer_id: str) -> None:
        if peer_id == self._peer_id:
            self._close_stream()

    def _close_stream(self) -> None:
        self._storage.abandon_copy()
        self._forget_stream()

    def is_connected(self, peer_id: str) -> bool:
        return peer_id == self._peer_id

    def receive(self, peer_id: str, message: Message, now: float) -> bool:
        """Take a message, or return False if it must wait for the disk. The shell then offers it again."""
        if self._writer is None and type(message) is not Probe:
            raise violation(f"the primary began with {type(message).__name__}")
        if self._is_following and isinstance(message, Append | Heartbeat):
            self._told = max(self._told, message.committed)
            self._learn_commit()
        if not self._is_ready_for(message):
            return False
        self._take(message)
        return True

    def next_message(self, peer_id: str, now: float) -> Message | None:
        if self._answers:
            return self._answers.popleft()
        if self._hello is not None:
            hello, self._hello = self._hello, None
            return hello
        storage = self._storage
        ack = Ack(storage.synced if self._is_following else None, storage.is_complete, storage.is_full, None)
        if ack == self._sent_ack and self._echo is None and now < self._ack_at:
            return None
        self._sent_ack, self._ack_at = ack, now + 2 * self._limits.heartbeat_s
        if self._echo is not None:
            ack, self._echo = ack._replace(sent_at=self._echo), None
        return ack

    def send_deadline(self, peer_id: str) -> float:
        return self._ack_at

    @property
    def _is_log_stable(self) -> bool:
        storage = self._storage
        return storage.synced == storage.last.position and not storage.is_syncing and not storage.is_installing

    def _is_ready_for(self, message: Message) -> bool:
        storage = self._storage
        if type(message) is Append:
            size = len(message.frame)
            is_crowded = storage.bytes_after(storage.checkpointed) + size > self._limits.follower_ring_bytes
            can_make_room = storage.checkpointed < self.committed
            return not storage.is_full and not (is_crowded and can_make_room) and storage.has_room(size)
        if type(message) is CopyStart:
            is_flushing = storage.is_checkpointing or storage.is_noting
            return self._is_log_stable and not is_flushing and not storage.is_full
        if type(message) is CopyPart:
            return not storage.is_full
        return type(message) is not Probe or self._is_log_stable

    def _take(self, message: Message) -> None:
        is_between_steps = not self._is_following and not self._is_copying
        if type(message) is Append and self._is_following:
            self._append(message.frame)
        elif type(message) is Heartbeat:
            self._echo = self._echo if message.sent_at is None else message.sent_at
        elif type(message) is Probe:
            self._answer(message)
        elif type(message) is Start and is_between_steps:
            self._follow_from(message.position)
        elif type(message) is CopyStart and is_between_steps:
            self._is_copying, self._is_newer, self._copy_writer = True, False, self._writer
            self._storage.begin_copy(message.since)
        elif type(message) is CopyPart and self._is_copying and self._storage.is_receiving_copy:
            self._take_part(message.data)
        elif type(message) is Diverged:
            self._is_newer = True
        else:
            raise violation(f"the primary sent {type(message).__name__} out of order")

    def _take_part(self, data: bytes) -> None:
        answer = self._storage.receive_copy(data)
        if answer is not None:
            self._answers.append(CopyAnswer(answer))
        if len(self._answers) > UNSENT_ANSWERS_MAX:
            raise violation(f"the primary sent over {UNSENT_ANSWERS_MAX} questions without reading an answer")

    def _answer(self, probe: Probe) -> None:
        messages.check_version(probe.version)
        theirs = (probe.group_id, probe.follower_id, probe.epoch)
        ours = (self._options.group_id, self._options.member_id, self.duty.epoch)
        if theirs != ours:
            raise violation(f"the stream is for the group, member and epoch {theirs}, and not for {ours}")
        storage = self._storage
        storage.abandon_copy()
        self._writer, self._told = probe.writer, 0
        self._is_following = self._is_copying = False
        self._adjust_to_copy()
        terms = tuple(terms_from(storage.history(), self.committed))
        # The files of an incomplete store are ahead of its log by an unknown amount. Only the process that sent them
        # surely has those frames in its history.
        is_unproven = not storage.is_complete and self._copy_writer != probe.writer
        since = messages.WHOLE if is_unproven else storage.copy_since
        needs_copy = is_unproven or storage.needs_copy
        copy_end = storage.copy_end if storage.is_complete else 0
        self._hello = Hello(messages.VERSION, self.committed, storage.last.position, terms, needs_copy, since, copy_end)

    def _adjust_to_copy(self) -> None:
        """Follow the log's end, which a copy replaces."""
        self.committed = max(self._storage.applied, min(self.committed, self._storage.last.position))

    def _follow_from(self, position: int) -> None:
        storage = self._storage
        if position > storage.last.position or storage.needs_copy:
            raise violation(f"the primary continues after position {position}, which this member does not have")
        self._is_newer = position < self.committed
        if self._is_newer:
            raise violation(f"the primary continues after position {position}, but {self.committed} is committed")
        if position < storage.last.position:
            storage.truncate(position)
        self._is_following = True

    def _append(self, frame: bytes) -> None:
        try:
            header = frames.verify(frame)
        except (DamagedError, UpgradeNeeded) as error:
            raise violation(str(error)) from error
        if header.previous != self._storage.last or header.epoch > self.duty.epoch:
            raise violation(f"frame {tuple(header.id)} does not follow {tuple(self._storage.last)} in this epoch")
        self._storage.append(frame)
        self._learn_commit()

    def _learn_commit(self) -> None:
        self.committed = max(self.committed, min(self._told, self._storage.last.position))

    # Progress.

    def advance(self, now: float) -> None:
        storage = self._storage
        if storage.synced < storage.last.position and not storage.is_syncing:
            storage.start_sync()
            return  # the primary waits for this sync, so all else follows in the next step
        if storage.is_installing:
            return
        self._adjust_to_copy()
        self._note(now)
        self._apply(now)
        if self._is_checkpoint_due(now):
            self._checkpoint_at = inf
            storage.start_checkpoint()
        if self._is_stopping:
            is_busy = self._can_apply or storage.is_noting or storage.is_checkpointing
            self.is_stopped = self._is_log_stable and not is_busy

    def deadline(self, now: float) -> float:
        """Return the next time at which `advance` has work without an event."""
        if self._can_apply:
            return now
        return min((time for time in (self._note_at, self._checkpoint_at) if time > now), default=inf)

    def _note(self, now: float) -> None:
        storage = self._storage
        noted, position = max(storage.noted, storage.applied), min(self.committed, storage.synced)
        if position <= noted or storage.is_noting or storage.needs_copy:
            return
        self._note_at = min(self._note_at, now + self._limits.note_delay_s)
        if now >= self._note_at or self._is_stopping or storage.bytes_after(noted) >= self._limits.frame_bytes:
            self._note_at = inf
            storage.start_note(position)

    @property
    def _can_apply(self) -> bool:
        storage = self._storage
        if storage.is_full or storage.needs_copy or storage.is_installing:
            return False
        return storage.applied < min(storage.noted, storage.synced)

    def _apply(self, now: float) -> None:
        budget = self._limits.apply_bytes
        while budget > 0 and self._can_apply:
            budget -= self._storage.apply_next()
            self._checkpoint_at = min(self._checkpoint_at, now + self._limits.checkpoint_s)

    def _is_checkpoint_due(self, now: float) -> bool:
        storage = self._storage
        if storage.is_checkpointing or storage.needs_copy:
            return False
        if storage.checkpointed == storage.applied:
            return False
        if self._is_stopping:
            return not self._can_apply and not storage.is_noting
        return now >= self._checkpoint_at or storage.bytes_after(storage.checkpointed) >= self._limits.checkpoint_bytes
