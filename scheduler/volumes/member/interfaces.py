"""What the state machines need of a store and of a file system, and their limits. The simulator has doubles of both."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from scheduler.volumes.store.changes import Change
from scheduler.volumes.store.frames import FrameId, Term

MIB = 1 << 20


class Limits(NamedTuple):
    """The sizes suit a ring of 64 MiB and frames of up to 4 MiB."""

    frame_delay_s: float = 0.1
    """A change that nothing waits for goes into a frame after this long."""
    frame_bytes: int = MIB
    uncommitted_s: float = 1.0
    uncommitted_bytes: int = 8 * MIB
    """Changes wait at either of these limits, which bounds the loss of unsynced writes."""
    notice_delay_s: float = 0.02
    """The news of a commit waits this long for a frame to travel with."""
    batch_interval_s: float = 0.02
    batch_bytes: int = MIB // 4
    """A commit needs only the quickest standby. The others get one batch of frames in this time, or for these bytes."""
    note_delay_s: float = 0.5
    """A follower notes its committed position after this long, or after `frame_bytes`, and then applies the frames."""
    silence_s: float = 5.0
    checkpoint_s: float = 5.0
    checkpoint_bytes: int = 16 * MIB
    primary_ring_bytes: int = 40 * MIB
    follower_ring_bytes: int = 48 * MIB
    """The frames after the checkpoint. A follower can hold all of its primary's, and keeps room for barriers."""
    apply_bytes: int = MIB // 4
    """Frames are applied from the ring in steps of this size, between which messages are handled."""

    @property
    def heartbeat_s(self) -> float:
        return self.silence_s / 10


class CopySource(Protocol):
    @property
    def is_waiting(self) -> bool:
        """Whether the next message needs an answer first."""

    def next_message(self) -> bytes | None: ...

    def take_answer(self, answer: bytes) -> None: ...

    def close(self) -> None: ...


class Storage(Protocol):
    """A store whose flushes run in the background. The shell advances the machine when one ends.

    Any error of a method ends the process.
    """

    is_syncing: bool
    is_checkpointing: bool
    is_installing: bool
    """A copy has arrived, and is being flushed."""
    is_full: bool
    """A follower's disk has no room for more content."""
    synced: int
    checkpointed: int
    noted: int
    """A position that the disk records as committed."""
    is_noting: bool

    @property
    def first(self) -> int:
        """The oldest position in the ring."""

    @property
    def last(self) -> FrameId: ...

    @property
    def last_synced(self) -> FrameId: ...

    @property
    def applied(self) -> int: ...

    @property
    def is_complete(self) -> bool:
        """Whether the ring has synced the frames up to `copy_end`."""

    @property
    def copy_end(self) -> int:
        """The files of the last copy may hold content of the frames up to this position."""

    @property
    def needs_copy(self) -> bool: ...

    @property
    def is_receiving_copy(self) -> bool: ...

    @property
    def copy_since(self) -> int: ...

    @property
    def highest_epoch(self) -> int: ...

    @property
    def led_epoch(self) -> int: ...

    def record_epoch(self, epoch: int, *, is_leading: bool) -> None: ...

    def history(self) -> Sequence[Term]: ...

    def has_room(self, size: int) -> bool: ...

    def bytes_after(self, position: int) -> int: ...

    def append(self, frame: bytes) -> None: ...

    def read(self, position: int) -> bytes: ...

    def truncate(self, position: int) -> None: ...

    def start_sync(self) -> None: ...

    def start_note(self, position: int) -> None: ...

    def apply_next(self) -> int:
        """Apply the next frame of the ring, and return its size."""

    def apply_own(self, changes: list[Change]) -> None:
        """Apply the next frame, whose metadata the file system has applied already."""

    def start_checkpoint(self) -> None: ...

    def open_copy(self, since: int) -> CopySource: ...

    def begin_copy(self, since: int) -> None:
        """Prepare to receive a copy, and clear the note, because the copy replaces the log."""

    def receive_copy(self, data: bytes) -> bytes | None:
        """Take a part of the copy, and return its answer if it has one. The last part starts the installation."""

    def abandon_copy(self) -> None:
        """Discard a copy that has not arrived completely, if there is one."""


class Files(Protocol):
    """The mounted file system, as the source of changes."""

    @property
    def has_changes(self) -> bool: ...

    @property
    def pending_bytes(self) -> int: ...

    @property
    def is_frame_due(self) -> bool: ...

    @property
    def is_stopped(self) -> bool: ...

    def take_changes(self, position: int) -> list[Change]: ...

    def answer_waiters(self, position: int) -> None: ...

    def committed(self, position: int) -> None: ...

    def pause(self) -> None: ...

    def resume(self) -> None: ...

    def begin_stop(self) -> None: ...
