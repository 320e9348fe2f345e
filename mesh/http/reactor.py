"""Many connections in one edge-triggered epoll set, nested in trio.

Each connection still has its task, so that handlers, deadlines and cancellation are trio's own. What is saved is what
trio spends on every wait: two system calls and two cancel scopes. While a task rests, a callback may deal with what
arrives, which saves waking it. And what is whole leaves together, once everybody who was ready has been served: a
process that is woken by the first is awake for the next (half as much again on a virtual machine, where waking a
processor is dear).

Where there is no epoll, connections are `streams.SocketByteStream`s.
"""

from __future__ import annotations

import contextlib
import select
import socket
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from math import inf

import trio

from mesh.http.limits import SOON_BYTES_MAX
from mesh.http.rows import ROW_S, Rows
from mesh.loop.clock import reader, whenever_readable
from mesh.transports.tcp import TCP_NOTSENT_LOWAT

EPOLL = hasattr(select, "epoll")

TURNS = 16
"""Operations that one connection may do in a row before others run: some 100 µs."""

SWEEP_S = 0.2
"""How late a deadline may be noticed; they are tens of seconds, and there may be ten thousand."""


class Reactor:
    """The set, and whose turn it is. `run` has to outlive every use of its streams."""

    def __init__(self, row_s: float = ROW_S) -> None:
        self._epoll = select.epoll()
        self._streams: dict[int, ReactorStream] = {}
        self._outgoing: list[ReactorStream] = []
        self._flusher: trio.lowlevel.Task | None = None  # for what is to be sent by others than callbacks
        self._is_telling = False
        self._rows = Rows(row_s)
        self._clock = reader()
        self._sweep = trio.CancelScope()
        self.nearest = inf
        """When it is looked next whose time is up."""
        self.now = 0.0
        """When it was last looked what has arrived."""

    def adopt(self, stream: trio.SocketStream) -> ReactorStream:
        """The same connection; the trio stream is of no further use."""
        family = stream.socket.family
        return ReactorStream(socket.socket(family, socket.SOCK_STREAM, fileno=stream.socket.detach()), self)

    def watch(self, stream: ReactorStream, sock: socket.socket) -> None:
        """Tell this stream from now on what happens to its socket."""
        self._epoll.register(sock, select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET)
        self._streams[sock.fileno()] = stream

    async def run(self) -> None:
        """Tell streams what has arrived, until cancelled."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._flush)
                nursery.start_soon(self._expire)
                await whenever_readable(self._epoll.fileno(), self._take)
        finally:
            trio.lowlevel.notify_closing(self._epoll.fileno())
            self._epoll.close()

    def _take(self) -> bool:
        """Serve a row of those who are ready, if it is their turn."""
        rows = self._rows
        if rows.others_turns:
            rows.pass_turn(self._clock())
            return True
        self.now = self._clock()
        ready = self._epoll.poll(0, rows.length)
        self._is_telling = True
        for descriptor, events in ready:
            if (stream := self._streams.get(descriptor)) is not None:  # a callback may have closed it
                stream.signal(events)
        self._send_all()
        self._is_telling = False
        if len(ready) == rows.length:
            rows.note_full(self.now)
        return True

    def send_soon(self, stream: ReactorStream) -> None:
        """Have this stream send what it holds when everybody who is ready has had a turn."""
        self._outgoing.append(stream)
        if self._flusher is not None and not self._is_telling:
            flusher, self._flusher = self._flusher, None
            trio.lowlevel.reschedule(flusher)

    @contextmanager
    def together(self) -> Iterator[None]:
        """What somebody else than a callback has streams send within leaves at the end, at once."""
        self._is_telling = True
        try:
            yield
        finally:
            self._send_all()
            self._is_telling = False

    def wait_until(self, deadline: float) -> None:
        """Somebody waits no longer than this."""
        if deadline < self.nearest:
            self.nearest = self._sweep.deadline = deadline

    def watch_room(self, sock: socket.socket) -> None:
        """Something was left unsent: `signal` tells when there is room for more."""
        if not self._epoll.closed:
            self._epoll.modify(sock, select.EPOLLIN | select.EPOLLOUT | select.EPOLLRDHUP | select.EPOLLET)

    def forget(self, sock: socket.socket) -> None:
        """It is about to be closed. That alone would not take it out of the set while a child is being started, which
        holds a copy of every descriptor until it has become its program."""
        del self._streams[sock.fileno()]
        if not self._epoll.closed:
            self._epoll.unregister(sock)

    def _send_all(self) -> None:
        while self._outgoing:
            outgoing, self._outgoing = self._outgoing, []
            for stream in outgoing:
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
        """Wake whoever has waited long enough. One timer for all: they are many, and nearly all end in time."""
        while True:
            with trio.CancelScope(deadline=self.nearest) as self._sweep:
                await trio.sleep_forever()
            now = trio.current_time()
            self.nearest = max(now + SWEEP_S, min((each.expire(now) for each in self._streams.values()), default=inf))


@asynccontextmanager
async def reacting(row_s: float = ROW_S) -> AsyncIterator[Reactor | None]:
    """Run a reactor within this block, where there can be one; it ends last, cancelled or not. See `Rows`."""
    if not EPOLL:
        yield None
        return
    reactor = Reactor(row_s)
    scope = trio.CancelScope(shield=True)

    async def react() -> None:
        with scope:
            await reactor.run()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(react)
        try:
            yield reactor
        finally:
            scope.cancel()


class ReactorStream:
    """A connected socket that knows whether there is anything to read; a `ByteStream`.

    What callbacks ask for each request are plain attributes: a property costs as much as a call.
    """

    __slots__ = (
        "_ending",
        "_has_come",
        "_interrupted",
        "_queued",
        "_sock",
        "_turns",
        "_until",
        "_waiter",
        "on_ready",
        "reactor",
        "readable",
        "resting",
        "unsent",
    )

    def __init__(self, sock: socket.socket, reactor: Reactor) -> None:
        sock.setblocking(False)
        self._sock = sock
        self.reactor = reactor
        self.readable = True
        """May there be something to read, or the end?"""
        self._ending = False  # the other side has finished, or the connection broke: reading tells
        self._waiter: trio.lowlevel.Task | None = None
        self._until = inf
        self._has_come = False
        self._interrupted = False
        self.unsent = b""
        """What is left to send; to be read only."""
        self._queued = False  # the reactor will send it in a moment
        self._turns = 0
        self.on_ready: Callable[[], None] | None = None
        """Is called whenever there is something to read; it may be set as long as nobody waits for that."""
        self.resting = False
        """Does somebody `rest` with a callback, and hasn't been woken yet?"""
        try:
            reactor.watch(self, sock)
        except OSError:
            sock.close()
            raise

    # --- reading ----------------------------------------------------------------------------------------------

    async def receive_some(self, max_bytes: int, /) -> bytes:
        while (piece := await self.receive_before(max_bytes, inf)) is None:
            continue
        return piece

    async def receive_before(self, max_bytes: int, deadline: float) -> bytes | None:
        """As `receive_some`; None when the time is up, or `interrupt` was called."""
        self._interrupted = False
        await self._take_turn()
        while True:
            if (piece := self.receive_now(max_bytes)) is not None:
                return piece
            if self._interrupted or not await self.rest(None, deadline):
                return None

    def wait_for(self, least_bytes: int) -> None:
        """Whoever waits to read is woken for no less, but for the end."""
        with contextlib.suppress(OSError):  # it is closed, or of a kind that wakes for each byte
            self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, least_bytes)

    def receive_now(self, max_bytes: int) -> bytes | None:
        """What is there; None when nothing is."""
        if not self.readable:
            return None
        try:
            piece = self._sock.recv(max_bytes)
        except BlockingIOError:
            self.readable = False
            return None
        # Less than was asked for is all there is (epoll(7), Q9), but for the end itself.
        self.readable = self._ending or len(piece) == max_bytes or not piece
        return piece

    def receive_last(self, max_bytes: int) -> bytes | None:
        """What has come and was not told yet: a last look, before a connection at rest is closed."""
        self.readable = True
        return self.receive_now(max_bytes)

    @property
    def ending(self) -> bool:
        """Has the other side finished, or the connection broken? What it has sent before may still be there."""
        return self._ending

    async def rest(self, on_ready: Callable[[], None] | None, deadline: float) -> bool:
        """Wait while this deals with what arrives; None: until something has arrived, or the connection ends.

        Returns:
            True once `rouse` was called; False at the deadline, which `prolong` moves, or after `interrupt`.
        """
        assert self._waiter is None, "one task reads"
        self.on_ready, self.resting = on_ready, on_ready is not None
        self._waiter = trio.lowlevel.current_task()
        self._until = deadline
        self.reactor.wait_until(deadline)
        await trio.lowlevel.wait_task_rescheduled(self._abort)
        return self._has_come

    def rouse(self) -> None:
        """End somebody's `rest`."""
        self._wake(True)

    def prolong(self, deadline: float) -> None:
        """Whoever waits does so until then."""
        self._until = deadline
        if deadline < self.reactor.nearest:
            self.reactor.wait_until(deadline)

    def interrupt(self) -> None:
        """Whoever waits to read waits no longer."""
        self._interrupted = True
        self._wake(False)

    def _abort(self, _: object) -> trio.lowlevel.Abort:
        """Whoever waits is cancelled."""
        self._waiter = self.on_ready = None
        self.resting = False
        return trio.lowlevel.Abort.SUCCEEDED

    def _wake(self, has_come: bool) -> None:
        waiter, self._waiter = self._waiter, None
        self.on_ready, self.resting = None, False  # who is awake sees to it
        if waiter is not None:
            self._has_come = has_come
            trio.lowlevel.reschedule(waiter)

    # --- writing ----------------------------------------------------------------------------------------------

    async def send_all(self, data: bytes, /) -> None:
        await self.send_before(data, inf)

    async def send_before(self, data: bytes, deadline: float) -> bool:
        """As `send_all`; False when the time is up, and the connection of no further use."""
        await self._take_turn()
        self.unsent += data
        self._send()
        return not self.unsent or await self._send_rest(deadline)

    def send_now(self, blocks: Sequence[bytes | memoryview]) -> int:
        """How much of these the kernel took, though nothing may be waiting to leave before them."""
        try:
            return self._sock.sendmsg(blocks)
        except BlockingIOError:
            return 0

    async def wait_room(self, deadline: float) -> bool:
        """Whether there was room for more by then."""
        with trio.move_on_at(deadline) as scope:
            await trio.lowlevel.wait_writable(self._sock)
        return not scope.cancelled_caught

    def send_soon(self, block: bytes) -> bool:
        """Send this when everybody who is ready has had a turn; what does not fit then leaves at its reader's pace.

        Returns:
            False: It is too large, or one is waiting already, as when a client asks without waiting for answers: send
            it, at its reader's pace.
        """
        if self._queued or self.unsent or len(block) > SOON_BYTES_MAX:
            return False
        self.unsent = block
        self._queued = True
        self.reactor.send_soon(self)
        return True

    def keep_unsent_below(self, size_bytes: int) -> None:
        """The kernel takes no more beyond what is on its way; by itself it takes megabytes for one who never reads."""
        with contextlib.suppress(OSError):  # it is closed, or no TCP
            self._sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, size_bytes)

    def take_back(self) -> None:
        """What `send_soon` has kept, and is not gone yet, stays here."""
        self.unsent = b""

    async def send_eof(self) -> None:
        await self.send_all(b"")
        self._sock.shutdown(socket.SHUT_WR)

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.checkpoint()

    def close(self) -> None:
        """As `aclose`, without letting others run."""
        if self._sock.fileno() >= 0:
            with contextlib.suppress(OSError):
                self._send()
            trio.lowlevel.notify_closing(self._sock)
            self.reactor.forget(self._sock)
            self._sock.close()
            self.readable = True
            self._wake(True)  # whoever reads is told

    def _send(self) -> None:
        """As much as the kernel takes now."""
        if self.unsent:
            try:
                self.unsent = self.unsent[self._sock.send(self.unsent) :]
            except BlockingIOError:
                return  # there is no room now

    async def _send_rest(self, deadline: float) -> bool:
        with trio.CancelScope(deadline=deadline):
            while self.unsent:
                await trio.lowlevel.wait_writable(self._sock)
                self._send()
        return not self.unsent

    async def _take_turn(self) -> None:
        self._turns += 1
        if self._turns >= TURNS:
            self._turns = 0
            await trio.lowlevel.checkpoint()

    # --- what the reactor says --------------------------------------------------------------------------------

    def signal(self, events: int) -> None:
        """Something has arrived, the connection ends, or there is room for what was left unsent."""
        if events != select.EPOLLIN:
            if events & select.EPOLLOUT and self.unsent:
                self.flush()
            if events & ~(select.EPOLLIN | select.EPOLLOUT):
                self._ending = True  # reading tells what is wrong
            if events == select.EPOLLOUT:
                return
        self.readable = True
        if self.on_ready is not None:
            self.on_ready()
        else:
            self._wake(True)

    def flush(self) -> None:
        """Send what `send_soon` has kept."""
        self._queued = False
        try:
            if unsent := self.unsent:
                self.unsent = unsent[self._sock.send(unsent) :]
        except BlockingIOError:
            pass  # there is no room now
        except OSError:
            if self._sock.fileno() < 0:
                return
            self.unsent = b""
            self.signal(select.EPOLLERR)
        if self.unsent:
            self.reactor.watch_room(self._sock)

    def expire(self, now: float) -> float:
        """End a wait whose time is up; returns when that will be."""
        if self._waiter is None:
            return inf
        if self._until <= now:
            self._wake(False)
            return inf
        return self._until
