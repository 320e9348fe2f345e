"""A reactor that watches many connections in one edge-triggered epoll set, nested in trio.

Each connection keeps its trio task, so handlers, deadlines and cancellation work as usual. The reactor saves the two
system calls and two cancel scopes that trio spends on each wait, and a callback can handle incoming data without waking
the task. Complete messages are written together after all ready connections have been served, so the receiving process
wakes only once. That gains about 50% on a virtual machine, where waking a CPU is expensive.

Without epoll, connections use `SocketByteStream` instead.
"""

from __future__ import annotations

import contextlib
import select
import socket
import struct
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from math import inf
from typing import Protocol

import trio

from mesh.http.batch_sizing import BATCH_S, BatchSizer
from mesh.http.limits import BATCHED_WRITE_BYTES_MAX
from mesh.loop.clock import reader, watch_readable
from mesh.transports.tcp import TCP_NOTSENT_LOWAT

EPOLL = hasattr(select, "epoll")

OPERATIONS_PER_YIELD = 16
"""Consecutive I/O operations (about 100 µs) that one connection may do before it yields to other tasks."""

SWEEP_S = 0.2
"""The resolution of read timeouts. It is coarse because they last tens of seconds and there may be ten thousand."""


class Flushable(Protocol):
    """Has output for the reactor's next batched write."""

    def flush(self) -> None: ...


class Reactor:
    """Owns the epoll set and dispatches its events to streams. `run` must outlive every use of those streams."""

    def __init__(self, batch_s: float = BATCH_S) -> None:
        self._epoll = select.epoll()
        self._streams: dict[int, ReactorStream] = {}
        self._outgoing: list[Flushable] = []
        self._flusher: trio.lowlevel.Task | None = None  # flushes writes that are queued outside callbacks
        self._is_batching = False
        self._sizer = BatchSizer(batch_s)
        self._clock = reader()
        self._sweep = trio.CancelScope()
        self.next_sweep_at = inf
        """The time of the next scan for expired read deadlines."""
        self.now = 0.0
        """The cached current time, updated at each poll."""

    def adopt(self, stream: trio.SocketStream) -> ReactorStream:
        """Move a trio stream's socket into the reactor. The trio stream becomes unusable."""
        family = stream.socket.family
        return ReactorStream(socket.socket(family, socket.SOCK_STREAM, fileno=stream.socket.detach()), self)

    def watch(self, stream: ReactorStream, sock: socket.socket) -> None:
        """Register the socket, and deliver its epoll events to `stream`."""
        self._epoll.register(sock, select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET)
        self._streams[sock.fileno()] = stream

    async def run(self) -> None:
        """Dispatch socket events, flush queued writes and expire deadlines until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._flush)
                nursery.start_soon(self._expire)
                await watch_readable(self._epoll.fileno(), self._poll)
        finally:
            trio.lowlevel.notify_closing(self._epoll.fileno())
            self._epoll.close()

    def _poll(self) -> bool:
        """Serve one batch of ready connections, unless this event-loop iteration is reserved for other tasks."""
        sizer = self._sizer
        if sizer.iterations_to_yield:
            sizer.note_yield(self._clock())
            return True
        self.now = self._clock()
        ready = self._epoll.poll(0, sizer.length)
        self._is_batching = True
        for descriptor, events in ready:
            if (stream := self._streams.get(descriptor)) is not None:  # a callback may have closed it
                stream.signal(events)
        self._send_all()
        self._is_batching = False
        if len(ready) == sizer.length:
            sizer.note_full(self.now)
        return True

    def send_soon(self, stream: Flushable) -> None:
        """Schedule a flush of the stream for after all ready connections have been served."""
        self._outgoing.append(stream)
        if self._flusher is not None and not self._is_batching:
            flusher, self._flusher = self._flusher, None
            trio.lowlevel.reschedule(flusher)

    @contextmanager
    def batch_writes(self) -> Iterator[None]:
        """Collect the socket writes that `send_soon` queues inside the block, and flush them together at its end.

        For use outside epoll callbacks, whose writes are already batched.
        """
        self._is_batching = True
        try:
            yield
        finally:
            self._send_all()
            self._is_batching = False

    def schedule_sweep(self, deadline: float) -> None:
        """Schedule the next check for timed-out socket reads no later than `deadline`. This does not block."""
        if deadline < self.next_sweep_at:
            self.next_sweep_at = self._sweep.deadline = deadline

    def watch_writable(self, sock: socket.socket) -> None:
        """Also watch the socket for writability, because it has unsent data."""
        if not self._epoll.closed:
            self._epoll.modify(sock, select.EPOLLIN | select.EPOLLOUT | select.EPOLLRDHUP | select.EPOLLET)

    def unregister(self, sock: socket.socket) -> None:
        """Unregister a socket before it is closed.

        Closing alone would leave it in the epoll set while a forked child holds a copy of the descriptor before exec.
        """
        del self._streams[sock.fileno()]
        if not self._epoll.closed:
            self._epoll.unregister(sock)

    def _send_all(self) -> None:
        while self._outgoing:
            outgoing, self._outgoing = self._outgoing, []
            for stream in dict.fromkeys(outgoing):  # many sockets may feed one link
                stream.flush()

    async def _flush(self) -> None:
        def abort(_: object) -> trio.lowlevel.Abort:
            self._flusher = None
            return trio.lowlevel.Abort.SUCCEEDED

        while True:
            self.now = trio.current_time()
            self._send_all()
            self._flusher = trio.lowlevel.current_task()
            await trio.lowlevel.wait_task_rescheduled(abort)

    async def _expire(self) -> None:
        """Wake readers whose deadline has passed. They share one timer, because they are many and few time out."""
        while True:
            with trio.CancelScope(deadline=self.next_sweep_at) as self._sweep:
                await trio.sleep_forever()
            now = trio.current_time()
            self.next_sweep_at = max(
                now + SWEEP_S, min((each.expire(now) for each in self._streams.values()), default=inf)
            )


@asynccontextmanager
async def open_reactor(batch_s: float = BATCH_S) -> AsyncIterator[Reactor | None]:
    """Run and yield an epoll dispatcher for HTTP connections, or yield None if the system has no epoll.

    It runs until the block ends, even during cancellation.

    Args:
        batch_s: The time budget for one batch of ready connections.
    """
    if not EPOLL:
        yield None
        return
    reactor = Reactor(batch_s)
    scope = trio.CancelScope(shield=True)

    async def run_reactor() -> None:
        with scope:
            await reactor.run()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_reactor)
        try:
            yield reactor
        finally:
            scope.cancel()


class ReactorStream:
    """A `ByteStream` over a socket whose readiness the `Reactor` tracks.

    State that callbacks read on every request is in plain attributes, because a property costs a call.
    """

    __slots__ = (
        "_deadline",
        "_ending",
        "_has_data",
        "_interrupted",
        "_operations",
        "_queued",
        "_sock",
        "_waiter",
        "is_parked",
        "on_ready",
        "reactor",
        "readable",
        "unsent",
    )
    is_encrypted = False

    def __init__(self, sock: socket.socket, reactor: Reactor) -> None:
        sock.setblocking(False)
        self._sock = sock
        self.reactor = reactor
        self.readable = True
        """Whether a read might return data or EOF."""
        self._ending = False  # the peer closed its side or the connection broke; a read shows which
        self._waiter: trio.lowlevel.Task | None = None
        self._deadline = inf
        self._has_data = False
        self._interrupted = False
        self.unsent = b""
        """Buffered output that the kernel has not accepted yet. Callers must not modify it."""
        self._queued = False  # the reactor has a flush scheduled
        self._operations = 0
        self.on_ready: Callable[[], None] | None = None
        """Called whenever the socket becomes readable. It may be set only while no task is waiting to read."""
        self.is_parked = False
        """Whether a task is parked in `park` while a callback handles incoming data."""
        try:
            reactor.watch(self, sock)
        except OSError:
            sock.close()
            raise

    # --- reading ----------------------------------------------------------------------------------------------

    async def receive_some(self, max_bytes: int, /) -> bytes:
        while (data := await self.receive_before(max_bytes, inf)) is None:
            continue
        return data

    async def receive_before(self, max_bytes: int, deadline: float) -> bytes | None:
        """Read like `receive_some`, but return None at the deadline or after `interrupt`."""
        self._interrupted = False
        await self._maybe_yield()
        while True:
            if (data := self.receive_now(max_bytes)) is not None:
                return data
            if self._interrupted or not await self.park(None, deadline):
                return None

    def set_low_watermark(self, size_bytes: int) -> None:
        """Wake the reader only when `size_bytes` are available, or at EOF (SO_RCVLOWAT)."""
        with contextlib.suppress(OSError):  # the socket is closed or does not support the option
            self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, size_bytes)

    def receive_now(self, max_bytes: int) -> bytes | None:
        """Read without blocking. Return None if no data is available."""
        if not self.readable:
            return None
        try:
            data = self._sock.recv(max_bytes)
        except BlockingIOError:
            self.readable = False
            return None
        # A short read has drained the socket (epoll(7), Q9), although an EOF may still be pending.
        self.readable = self._ending or len(data) == max_bytes or not data
        return data

    def receive_last(self, max_bytes: int) -> bytes | None:
        """Read without blocking even if epoll reported nothing, as a last check before closing an idle connection."""
        self.readable = True
        return self.receive_now(max_bytes)

    @property
    def ending(self) -> bool:
        """Whether the peer closed its side or the connection broke. Earlier data may still be readable."""
        return self._ending

    async def park(self, on_ready: Callable[[], None] | None, deadline: float) -> bool:
        """Suspend the calling task while the callback `on_ready` handles the socket's incoming data.

        Without a callback, data or EOF wakes the task.

        Returns:
            True if woken by data or `unpark`. False after `interrupt` or at the deadline, which `set_deadline` moves.
        """
        assert self._waiter is None, "only one task may read at a time"
        self.on_ready, self.is_parked = on_ready, on_ready is not None
        self._waiter = trio.lowlevel.current_task()
        self._deadline = deadline
        self.reactor.schedule_sweep(deadline)
        await trio.lowlevel.wait_task_rescheduled(self._abort)
        return self._has_data

    def unpark(self) -> None:
        """Wake the task that is waiting on this socket, as if data had arrived: its `park` call returns True."""
        self._wake(True)

    def set_deadline(self, deadline: float) -> None:
        """Change the deadline of the task that is waiting to read from this socket."""
        self._deadline = deadline
        if deadline < self.reactor.next_sweep_at:
            self.reactor.schedule_sweep(deadline)

    def interrupt(self) -> None:
        """Wake the task that is waiting to read from this socket, as if its deadline had passed."""
        self._interrupted = True
        self._wake(False)

    def _abort(self, _: object) -> trio.lowlevel.Abort:
        """Clear the wait state when trio cancels the waiting reader."""
        self._waiter = self.on_ready = None
        self.is_parked = False
        return trio.lowlevel.Abort.SUCCEEDED

    def _wake(self, has_data: bool) -> None:
        waiter, self._waiter = self._waiter, None
        self.on_ready, self.is_parked = None, False  # the woken task handles input from here on
        if waiter is not None:
            self._has_data = has_data
            trio.lowlevel.reschedule(waiter)

    # --- writing ----------------------------------------------------------------------------------------------

    async def send_all(self, data: bytes, /) -> None:
        await self.send_before(data, inf)

    async def send_before(self, data: bytes, deadline: float) -> bool:
        """Send like `send_all`, but return False at the deadline. The connection is then unusable."""
        await self._maybe_yield()
        self.unsent += data
        self._send()
        return not self.unsent or await self._send_rest(deadline)

    def send_now(self, blocks: Sequence[bytes | memoryview]) -> int:
        """Write without blocking and return the number of bytes sent. No earlier output may still be buffered."""
        try:
            return self._sock.sendmsg(blocks)
        except BlockingIOError:
            return 0

    def check_connected(self) -> None:
        """Raise OSError if the connection is broken, and not merely half-closed."""
        with contextlib.suppress(BlockingIOError):
            self._sock.send(b"")

    def push(self, block: bytes) -> bool:
        """Write without blocking, and return whether all was sent. The rest stays in `unsent` for `send_all`."""
        self.unsent += block
        self._send()
        return not self.unsent

    async def wait_writable(self, deadline: float) -> bool:
        """Wait until the socket is writable. Return False at the deadline."""
        with trio.move_on_at(deadline) as scope:
            await trio.lowlevel.wait_writable(self._sock)
        return not scope.cancelled_caught

    def send_soon(self, block: bytes) -> bool:
        """Queue `block` for the reactor's next batched write. Any remainder is sent as the socket becomes writable.

        Returns:
            False if the block is too large or output is already queued, as with pipelining. The caller must then
            send the block itself.
        """
        if self._queued or self.unsent or len(block) > BATCHED_WRITE_BYTES_MAX:
            return False
        self.unsent = block
        self._queued = True
        self.reactor.send_soon(self)
        return True

    def limit_unsent(self, size_bytes: int) -> None:
        """Limit the unsent data in the kernel's buffer, which by default grows to megabytes if the peer never reads."""
        with contextlib.suppress(OSError):  # the socket is closed or is not TCP
            self._sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, size_bytes)

    def discard_unsent(self) -> None:
        """Cancel a queued write to this socket: discard the bytes that have not been sent yet."""
        self.unsent = b""

    async def send_eof(self) -> None:
        await self.send_all(b"")
        self._sock.shutdown(socket.SHUT_WR)

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.checkpoint()

    def abort(self) -> None:
        """Make `close` reset the connection."""
        if self._sock.fileno() >= 0:
            self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    def close(self) -> None:
        """Close the socket without yielding to other tasks."""
        if self._sock.fileno() >= 0:
            with contextlib.suppress(OSError):
                self._send()
            trio.lowlevel.notify_closing(self._sock)
            self.reactor.unregister(self._sock)
            self._sock.close()
            self.readable = True
            self._wake(True)  # the waiting reader gets an error

    def _send(self) -> None:
        """Write as much buffered output as the kernel accepts without blocking."""
        if self.unsent:
            try:
                self.unsent = self.unsent[self._sock.send(self.unsent) :]
            except BlockingIOError:
                return  # the send buffer is full

    async def _send_rest(self, deadline: float) -> bool:
        with trio.CancelScope(deadline=deadline):
            while self.unsent:
                await trio.lowlevel.wait_writable(self._sock)
                self._send()
        return not self.unsent

    async def _maybe_yield(self) -> None:
        self._operations += 1
        if self._operations >= OPERATIONS_PER_YIELD:
            self._operations = 0
            await trio.lowlevel.checkpoint()

    # --- called by the reactor ----------------------------------------------------------------------------------

    def signal(self, events: int) -> None:
        """Handle epoll events: flush if writable, and notify the callback or the reader of data, EOF or an error."""
        if events != select.EPOLLIN:
            if events & select.EPOLLOUT and self.unsent:
                self.flush()
            if events & ~(select.EPOLLIN | select.EPOLLOUT):
                self._ending = True  # the next read reports the cause
            if events == select.EPOLLOUT:
                return
        self.readable = True
        if self.on_ready is not None:
            self.on_ready()
        else:
            self._wake(True)

    def flush(self) -> None:
        """Write the output that `send_soon` queued, without blocking."""
        self._queued = False
        try:
            if unsent := self.unsent:
                self.unsent = unsent[self._sock.send(unsent) :]
        except BlockingIOError:
            pass  # the send buffer is full
        except OSError:
            if self._sock.fileno() < 0:
                return
            self.unsent = b""
            self.signal(select.EPOLLERR)
        if self.unsent:
            self.reactor.watch_writable(self._sock)

    def expire(self, now: float) -> float:
        """Time out the task that waits to read from this socket, if its deadline has passed.

        Return the deadline that is still pending, or infinity.
        """
        if self._waiter is None:
            return inf
        if self._deadline <= now:
            self._wake(False)
            return inf
        return self._deadline
