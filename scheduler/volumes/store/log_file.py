"""The file `log`: two copies of the store's state, followed by the circular space of the ring."""

from __future__ import annotations

import os
import struct
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

import msgpack

from mesh.errors import DamagedError, UpgradeNeeded
from scheduler.volumes.store.data_files import write_all
from scheduler.volumes.store.failures import failure
from scheduler.volumes.store.frames import FrameId

VERSION = 1
"""Of the whole store: this file, meta.db and the data files."""
RING_BYTES = 64 << 20
WHOLE = -1
"""The position since which a whole copy is made. A store that was made from folders has content at position 0."""

_MAGIC = b"fcvolume"
_SLOT_BYTES = 4096
_SLOTS = (0, _SLOT_BYTES)
_RING_OFFSET = 2 * _SLOT_BYTES
_SLOT_HEADER = struct.Struct("<8sII")  # magic, version, size of the state; a checksum follows the state


class State(NamedTuple):
    group: str
    ring_bytes: int
    checkpoint_tag: int
    """The tag of the checkpoint's record, to which the ring's first record links."""
    marker: int
    """Begins each record since frames were last discarded, so that records can be found behind a damaged one."""
    checkpoint_epoch: int = 0
    checkpoint_position: int = 0
    ring_start: int = 0
    highest_epoch: int = 0
    led_epoch: int = 0
    copy_since: int | None = None
    """If set, the store is unusable until it has received a copy of what changed after this position."""
    complete_at: int = 0
    """The end of the last copy. The store is incomplete until it has applied this position."""
    is_linked: bool = False
    """The data files still belong to the plain folders that the store was made from."""

    @classmethod
    def new(cls, group: str, ring_bytes: int) -> State:
        return cls(group, ring_bytes, checkpoint_tag=new_tag(), marker=new_tag())

    @property
    def checkpoint(self) -> FrameId:
        return FrameId(self.checkpoint_epoch, self.checkpoint_position)


def new_tag() -> int:
    return int.from_bytes(os.urandom(8)) >> 1


def create(path: Path, state: State) -> None:
    """Write a new file. Its blocks are allocated and written now, so that a later sync changes no metadata."""
    zeros = bytes(64 << 10)
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
        try:
            for offset in range(0, state.ring_bytes, len(zeros)):
                write_all(descriptor, zeros[: state.ring_bytes - offset], _RING_OFFSET + offset)
            write_all(descriptor, _encode(state) * 2, 0)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        raise failure(f"cannot create {path}", error) from error


class LogFile:
    """An open `log`. Offsets in the ring grow without end, and wrap around only here."""

    def __init__(self, path: Path, *, is_writable: bool = True) -> None:
        self.path = path
        try:
            self._descriptor = os.open(path, (os.O_RDWR if is_writable else os.O_RDONLY) | os.O_CLOEXEC)
        except OSError as error:
            raise failure(f"cannot open {path}", error) from error
        try:
            self.state = self._read_state()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def _read_state(self) -> State:
        """Return the first intact copy. The second one is never newer."""
        try:
            size = os.fstat(self._descriptor).st_size
            slots = [os.pread(self._descriptor, _SLOT_BYTES, offset) for offset in _SLOTS]
        except OSError as error:
            raise failure(f"cannot read {self.path}", error) from error
        state = _decode(slots[0], self.path) or _decode(slots[1], self.path)
        if state is None:
            raise DamagedError(f"cannot read {self.path}", why="both copies of its header are damaged")
        if size != (expected := _RING_OFFSET + state.ring_bytes):
            raise DamagedError(f"cannot read {self.path}", why=f"it has {size} bytes instead of {expected}")
        self._are_copies_equal = slots[0] == slots[1]
        return state

    def settle(self) -> None:
        """Make durable whatever an earlier process wrote, and finish its `save` if that was interrupted."""
        self.sync()
        if not self._are_copies_equal:
            first_is_intact = _decode(self._read_at(_SLOT_BYTES, 0), self.path) is not None
            self._write_at(_encode(self.state), _SLOTS[1] if first_is_intact else _SLOTS[0])
            self.sync()

    def save(self, state: State) -> None:
        """Replace the state durably. The copies are written in turn, so that a power cut tears at most one."""
        slot = _encode(state)
        for offset in _SLOTS:
            self._write_at(slot, offset)
            self.sync()
        self.state = state

    def sync(self) -> None:
        try:
            os.fdatasync(self._descriptor)
        except OSError as error:
            # The kernel now treats the unwritten pages as clean. The next process must not take them for durable.
            with suppress(OSError):
                os.posix_fadvise(self._descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
            raise failure(f"cannot sync {self.path}", error) from error

    def read(self, offset: int, size: int) -> bytes:
        start = offset % self.state.ring_bytes
        fitting = self.state.ring_bytes - start
        if size <= fitting:
            return self._read_at(size, _RING_OFFSET + start)
        return self._read_at(fitting, _RING_OFFSET + start) + self._read_at(size - fitting, _RING_OFFSET)

    def write(self, offset: int, data: bytes) -> None:
        start = offset % self.state.ring_bytes
        fitting = self.state.ring_bytes - start
        self._write_at(data[:fitting], _RING_OFFSET + start)
        if len(data) > fitting:
            self._write_at(data[fitting:], _RING_OFFSET)

    def _read_at(self, size: int, offset: int) -> bytes:
        try:
            return os.pread(self._descriptor, size, offset)
        except OSError as error:
            raise failure(f"cannot read {self.path}", error) from error

    def _write_at(self, data: bytes, offset: int) -> None:
        try:
            write_all(self._descriptor, data, offset)
        except OSError as error:
            raise failure(f"cannot write {self.path}", error) from error


def _encode(state: State) -> bytes:
    body: bytes = msgpack.packb(state)
    data = _SLOT_HEADER.pack(_MAGIC, VERSION, len(body)) + body
    assert len(data) + 4 <= _SLOT_BYTES, "a group id is short"
    return (data + crc32(data).to_bytes(4)).ljust(_SLOT_BYTES, b"\0")


def _decode(slot: bytes, path: Path) -> State | None:
    if len(slot) != _SLOT_BYTES:
        return None
    magic, version, size = _SLOT_HEADER.unpack_from(slot)
    end = _SLOT_HEADER.size + size
    if magic != _MAGIC or slot[end : end + 4] != crc32(slot[:end]).to_bytes(4):
        return None
    if version != VERSION:
        why = f"it has version {version}, and this program reads version {VERSION}"
        raise UpgradeNeeded(f"cannot read {path}", why=why, hint="upgrade freecloud")
    return State._make(msgpack.unpackb(slot[_SLOT_HEADER.size : end]))
