"""Serves a store through /dev/fuse, from the event loop of the primary's process.

The caller cuts the changes into frames, and reports when they are committed. Any call can produce changes, unless the
server is paused. After any exception the caller must exit without cutting a frame, because an operation may be half
done.
"""

from __future__ import annotations

import errno
import mmap
import os
import select
from collections import deque
from time import monotonic
from typing import NamedTuple

from mesh.errors import DamagedError
from scheduler.volumes.filesystem import wire
from scheduler.volumes.filesystem.files import Files, Refusal
from scheduler.volumes.filesystem.owners import Owners
from scheduler.volumes.filesystem.page_flusher import PageFlusher
from scheduler.volumes.filesystem.requests import WRITE_BYTES_MAX, Handler, Requests
from scheduler.volumes.filesystem.space import Space
from scheduler.volumes.filesystem.working_copy import WorkingCopy
from scheduler.volumes.store.changes import Change
from scheduler.volumes.store.store import Store

FRAME_BYTES = 1 << 20
"""No operation starts while this much is pending, so a frame has at most this and one write."""

PARKED_BYTES_MAX = 16 << 20
SERVE_SECONDS_MAX = 0.005
LINGER_MS = 1
REQUEST_BYTES_MAX = WRITE_BYTES_MAX + 4096


class MountLostError(Exception):
    """The mount was aborted or removed."""


class Frame(NamedTuple):
    """What waits for the commit of a frame."""

    position: int
    claimed_bytes: int
    waiters: list[int]


class FileSystem:
    def __init__(self, store: Store, device: int, owners: Owners, mount_point: str | os.PathLike[str]) -> None:
        """Serve a store that has replayed its log. `device` comes from `mounting.mount(mount_point)`."""
        self._device = device
        self._poller = select.poll()
        self._poller.register(device, select.POLLIN)
        self._buffer = memoryview(mmap.mmap(-1, REQUEST_BYTES_MAX, mmap.MAP_PRIVATE))
        self._copy = WorkingCopy(store)
        self._space = Space(store.meta.path)
        self._files = Files(self._copy, self._space)
        self._requests = Requests(self._files, self._copy, self._space, owners, self._invalidate)
        self._waiters: list[int] = []  # the requests that wait for the next frame
        self._frames: deque[Frame] = deque()
        self._waiter_count = 0  # for all frames
        self._parked: deque[bytes] = deque()
        self._parked_bytes = 0
        self._is_paused = False
        self.is_stopped = False
        self.damage = ""
        """Why a request last got EIO."""
        self._flusher = PageFlusher(os.fspath(mount_point))
        self._flusher.start()
        self._continue()

    def fileno(self) -> int:
        return self._device

    @property
    def is_reading(self) -> bool:
        """Whether to call `serve` when the descriptor is readable."""
        return self._parked_bytes < PARKED_BYTES_MAX

    @property
    def has_changes(self) -> bool:
        return self._copy.pending_bytes > 0

    @property
    def pending_bytes(self) -> int:
        return self._copy.pending_bytes

    @property
    def is_frame_due(self) -> bool:
        return bool(self._waiters) or self._copy.pending_bytes >= FRAME_BYTES

    @property
    def is_full(self) -> bool:
        """Whether the store's disk is down to its reserve."""
        return self._space.is_full

    def serve(self) -> None:
        """Handle requests for a few milliseconds at most, or until a frame is full."""
        device, buffer, copy, poll = self._device, self._buffer, self._copy, self._poller.poll
        deadline = monotonic() + SERVE_SECONDS_MAX
        while True:
            try:
                size = os.readinto(device, buffer)
            except BlockingIOError:
                break
            except OSError as error:
                raise MountLostError(f"cannot read the mount's requests: {error.strerror}") from error
            self._dispatch(buffer[:size])
            if copy.pending_bytes >= FRAME_BYTES or self._parked_bytes >= PARKED_BYTES_MAX or monotonic() > deadline:
                break
            # A program's next request usually follows at once, and a turn of the caller's loop costs more than it does.
            if not poll(0 if self._waiter_count or self._parked else LINGER_MS):
                break
        self._continue()

    def take_changes(self, position: int) -> list[Change]:
        """Return the whole operations since the last call, which must become the frame at `position`."""
        self._frames.append(Frame(position, self._space.take_claims(), self._waiters))
        self._waiters = []
        return self._copy.take_changes(position)

    def answer_waiters(self, position: int) -> None:
        """Answer the requests that waited for the frames up to `position`, which are committed."""
        for frame in self._frames:
            if frame.position > position:
                break
            self._waiter_count -= len(frame.waiters)
            for unique in frame.waiters:
                self._answer(unique)
            frame.waiters.clear()

    def committed(self, position: int) -> None:
        """Free the frames up to `position`, which the store has applied. It must follow `answer_waiters` at once."""
        while self._frames and self._frames[0].position <= position:
            self._space.release(self._frames.popleft().claimed_bytes)
        self._copy.committed(position)
        self._continue()

    def pause(self) -> None:
        """Produce no change until `resume`. Changing requests wait, and the others are answered."""
        self._is_paused = True

    def resume(self) -> None:
        self._is_paused = False
        self._continue()

    def begin_stop(self) -> None:
        """Fetch the kernel's dirty pages. Keep serving until `is_stopped`; from then on, changes get EROFS."""
        self._flusher.finish()

    def close(self) -> None:
        """Abort the mount. It stays in place, so that nothing writes to the folder below it."""
        self._flusher.cancel()
        os.close(self._device)

    def _may_change(self) -> bool:
        return not self._is_paused and self._copy.pending_bytes < FRAME_BYTES

    def _continue(self) -> None:
        """Do the work that had to wait."""
        while self._parked and self._may_change():
            request = self._parked.popleft()
            self._parked_bytes -= len(request)
            self._dispatch(memoryview(request), was_parked=True)
        while self._files.closed_orphans and self._may_change() and not self.is_stopped:
            self._files.drop_orphan()
        if self._flusher.error is not None:
            raise MountLostError(f"cannot flush the mount's pages: {self._flusher.error}")
        if self._flusher.is_finished and not self._parked and not self._poller.poll(0):
            self.is_stopped = True

    def _dispatch(self, request: memoryview, *, was_parked: bool = False) -> None:
        opcode, unique, node, uid, gid = wire.IN_HEADER.unpack_from(request)
        body, requests = request[wire.IN_HEADER.size :], self._requests
        if not self._flusher.is_enabled and opcode in (wire.READ, wire.WRITE):
            self._flusher.enable()
        if handler := requests.reading.get(opcode):
            self._run(handler, unique, node, body)
        elif handler := requests.changing.get(opcode):
            if self.is_stopped:
                self._answer(unique, error=errno.EROFS)
            elif was_parked or (not self._parked and self._may_change()):
                requests.caller = (uid, gid)
                self._run(handler, unique, node, body)
            else:
                self._parked.append(request.tobytes())
                self._parked_bytes += len(request)
        elif opcode == wire.FORGET:
            requests.forget(node, body)
        elif opcode == wire.BATCH_FORGET:
            requests.forget_batch(body)
        else:
            self._answer(unique, error=errno.ENOSYS)

    def _run(self, handler: Handler, unique: int, node: int, body: memoryview) -> None:
        pending_before = self._copy.pending_bytes
        try:
            result = handler(node, body)
        except Refusal as refusal:
            self._answer(unique, error=refusal.errno)
            return
        except DamagedError as error:
            if self._copy.pending_bytes != pending_before:
                raise
            self.damage = str(error)
            self._answer(unique, error=errno.EIO)
            return
        if self._files.needs_commit:
            self._files.needs_commit = False
            self._answer_after_commit(unique)
        else:
            self._answer(unique, result)

    def _answer_after_commit(self, unique: int) -> None:
        if self._copy.pending_bytes or self._frames:
            waiters = self._waiters if self._copy.pending_bytes else self._frames[-1].waiters
            waiters.append(unique)
            self._waiter_count += 1
        else:
            self._answer(unique)

    def _invalidate(self, node: int) -> None:
        """Make the kernel forget an inode's attributes. It locks no page for that, so this cannot block."""
        self._answer(0, wire.INVAL_INODE_OUT.pack(node, -1, 0), error=-wire.NOTIFY_INVAL_INODE)

    def _answer(self, unique: int, body: bytes | bytearray = b"", error: int = 0) -> None:
        try:
            os.writev(self._device, (wire.OUT_HEADER.pack(wire.OUT_HEADER.size + len(body), -error, unique), body))
        except FileNotFoundError:
            return  # the kernel no longer has the request or the inode
        except OSError as failure:
            raise MountLostError(f"cannot answer a request of the mount: {failure.strerror}") from failure
