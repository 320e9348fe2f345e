"""A primary's side of the stream to one follower: the handshake, catching up, and sending frames.

Nothing is queued for a follower. The shell asks for the next message when the stream has taken the previous one, and a
frame is then read from the ring. So a slow follower costs no memory, and delays no other.
"""

from __future__ import annotations

from collections import deque
from enum import Enum
from math import inf

from scheduler.volumes.member import messages
from scheduler.volumes.member.control import FollowerStatus
from scheduler.volumes.member.history import common_position
from scheduler.volumes.member.interfaces import CopySource, Limits, Storage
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
from scheduler.volumes.member.throttle import Throttle
from scheduler.volumes.store.frames import Term

CAUGHT_UP_S = 1.0
ROUND_TRIPS_KEPT = 8
"""The least of these is reported, because a heartbeat also waits behind frames."""


class Phase(Enum):
    DISCONNECTED = "disconnected"
    PROBING = "probing"
    AWAITING_COPY = "awaiting-copy"
    COPYING = "copying"
    STREAMING = "streaming"
    DIVERGED = "diverged"


class Progress:
    def __init__(self, follower_id: str, storage: Storage, limits: Limits, now: float) -> None:
        self.id, self._storage, self._limits = follower_id, storage, limits
        self.phase = Phase.DISCONNECTED
        self.is_diverged = False
        """Unlike the phase, this outlasts the stream."""
        self.throttle = Throttle(limits.frame_bytes)
        self.synced = 0
        self.notified = 0
        """The committed position that the follower was last sent."""
        self._probe: Probe | None = None
        self._handshake: Message | None = None  # waits to be sent
        self._next = 0
        self._is_complete = self._is_full = False
        self._copy: CopySource | None = None
        self._copy_since = self._copied_bytes = 0
        self._heard_at = self._batch_at = now
        self._heartbeat_at = self._notice_at = inf
        self._round_trips: deque[float] = deque(maxlen=ROUND_TRIPS_KEPT)
        self._goal, self._goal_at, self._caught_up_at = 0, -inf, -inf

    @property
    def acknowledged(self) -> int:
        """The position up to which this follower could be promoted with all frames."""
        return self.synced if self.phase is Phase.STREAMING and self._is_complete else 0

    @property
    def deadline(self) -> float:
        """When `next_message` has something to send, even if nothing happens until then."""
        return min(self._heartbeat_at, self._notice_at)

    def connect(self, probe: Probe, now: float) -> None:
        self.disconnect()
        self._probe, self._heartbeat_at = probe, now
        self._start_probing()

    def disconnect(self) -> None:
        self._close_copy()
        self.phase, self._handshake = Phase.DISCONNECTED, None
        self._heartbeat_at = self._notice_at = inf
        self._copied_bytes = 0
        self.throttle.reset()

    def receive(self, message: Message, committed: int, now: float) -> None:
        self._heard_at = now
        if type(message) is Ack:
            self._take_ack(message, committed, now)
        elif type(message) is Hello and self.phase is Phase.PROBING:
            self._take_hello(message)
        elif type(message) is CopyAnswer and self._copy is not None:
            self._copy.take_answer(message.data)
        else:
            raise violation(f"a follower sent {type(message).__name__} while it was {self.phase.value}")

    def next_message(self, committed: int, now: float, *, is_quickest: bool) -> Message | None:
        if self._handshake is not None:
            message, self._handshake = self._handshake, None
            return message
        if now >= self._heartbeat_at:
            self._heartbeat_at = now + self._limits.heartbeat_s
            return Heartbeat(self._notify(committed), now)
        if self.phase is Phase.STREAMING:
            return self._next_from_ring(committed, now, is_quickest=is_quickest)
        if self.phase is Phase.COPYING:
            return self._next_from_copy()
        if self.phase is Phase.AWAITING_COPY:
            return self._start_copy()
        return None

    def status(self, committed: int, now: float) -> FollowerStatus:
        is_streaming = self.phase is Phase.STREAMING and self._is_complete and not self._is_full
        is_near = self.synced >= committed or now - self._caught_up_at <= CAUGHT_UP_S
        return FollowerStatus(
            self.id,
            is_streaming=is_streaming,
            is_caught_up=is_streaming and is_near,
            is_copying=self.phase in (Phase.AWAITING_COPY, Phase.COPYING),
            is_diverged=self.is_diverged,
            is_outrun=self.throttle.has_given_up,
            synced=self.synced,
            copied_bytes=self._copied_bytes,
            round_trip_s=min(self._round_trips, default=0.0),
            silent_s=now - self._heard_at,
        )

    def _start_probing(self) -> None:
        self.phase, self._handshake = Phase.PROBING, self._probe
        self.synced, self._is_complete = 0, False
        self._notice_at, self._caught_up_at = inf, -inf

    def _take_hello(self, hello: Hello) -> None:
        messages.check_version(hello.version)
        common = self._common_position(hello)
        self.is_diverged = common < hello.committed
        if self.is_diverged:
            self.phase, self._handshake = Phase.DIVERGED, Diverged(hello.committed)
        elif common < hello.copy_end:
            self.phase, self._copy_since = Phase.AWAITING_COPY, messages.WHOLE
        elif hello.needs_copy or common + 1 < self._storage.first:
            self.phase, self._copy_since = Phase.AWAITING_COPY, hello.copy_since
        else:
            self.phase, self._handshake = Phase.STREAMING, Start(common)
            self._next, self.notified = common + 1, 0

    def _common_position(self, hello: Hello) -> int:
        theirs = [Term(*each) for each in hello.terms]
        return common_position(self._storage.history(), self._storage.last.position, theirs, hello.last)

    def _take_ack(self, ack: Ack, committed: int, now: float) -> None:
        if ack.sent_at is not None:
            self._round_trips.append(now - ack.sent_at)
        self._is_full = ack.is_full
        if ack.is_full:
            self.throttle.reset()
        if ack.synced is None or self.phase is not Phase.STREAMING:
            return
        if ack.synced >= self._next:
            raise violation(f"a follower acknowledged position {ack.synced}, but was sent only {self._next - 1}")
        self.synced, self._is_complete = ack.synced, ack.is_complete
        if self.synced >= self._goal:
            self._caught_up_at = self._goal_at
            self._goal, self._goal_at = committed, now
        if self._copied_bytes and now - self._caught_up_at <= CAUGHT_UP_S:
            self._copied_bytes = 0
            self.throttle.reset()

    def _next_from_ring(self, committed: int, now: float, *, is_quickest: bool) -> Message | None:
        storage, limits = self._storage, self._limits
        last = storage.last.position
        if self._next <= last:
            if not is_quickest and now < self._batch_at and storage.bytes_after(self._next - 1) < limits.batch_bytes:
                self._notice_at = self._batch_at
                return None
            if self._next < storage.first:
                self._start_probing()
                return self.next_message(committed, now, is_quickest=is_quickest)
            frame = storage.read(self._next)
            if self._next == last:
                self._batch_at = now + limits.batch_interval_s
            self._next += 1
            self.throttle.sent(len(frame))
            return Append(self._notify(committed), frame)
        if self.notified < committed:
            self._notice_at = min(self._notice_at, now + limits.notice_delay_s)
            if now >= self._notice_at:
                return Heartbeat(self._notify(committed), None)
        return None

    def _notify(self, committed: int) -> int:
        self.notified, self._notice_at = committed, inf
        return committed

    def _start_copy(self) -> Message:
        if self._copied_bytes:
            self.throttle.repeat_copy(self._copied_bytes)
        self.phase, self._copied_bytes = Phase.COPYING, 0
        self._copy = self._storage.open_copy(self._copy_since)
        return CopyStart(self._copy_since)

    def _next_from_copy(self) -> Message | None:
        assert self._copy is not None
        if self._copy.is_waiting:
            return None
        data = self._copy.next_message()
        if data is None:
            self._close_copy()
            self._start_probing()
            self._handshake = None
            return self._probe
        self._copied_bytes += len(data)
        self.throttle.sent(len(data))
        return CopyPart(data)

    def _close_copy(self) -> None:
        if self._copy is not None:
            self._copy.close()
            self._copy = None
