"""Starts and stops the daemon's WebRTC child process, and exposes each of its data channels as a byte stream."""

from __future__ import annotations

import socket
import sys
from collections.abc import Callable, Mapping
from math import inf
from subprocess import DEVNULL

import trio

from mesh.errors import ExhaustedError, UnreachableError
from mesh.transports.stream import BulkStream
from mesh.transports.tcp import TcpStream
from mesh.webrtc import control

PROGRAM = (sys.executable, "-P", "-m", "mesh.webrtc.child")

CHANNELS_MAX = 64

IDLE_S = 20.0
"""The child ends after this long without a channel."""

DESCRIBE_S = 20.0
"""The time for the child to start and gather candidates. aioice waits 5 s if an interface cannot reach STUN."""

EXIT_S = 1.0

SEND_BUFFER_BYTES = 8 * 1024
"""A heartbeat waits behind whatever is queued for the child, so the queue is short. Linux doubles this figure."""

_LOG_HINT = "see that node's log"


class Channel(TcpStream):
    """The daemon's end of one WebRTC data channel: a Unix socket to the child process that runs WebRTC.

    The socket carries the negotiation first, and then the channel's bytes.

    Args:
        name: This node's name, for error messages.
        on_close: Called once, when the channel is closed.
    """

    def __init__(self, sock: socket.socket, name: str, on_close: Callable[[], None]) -> None:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER_BYTES)
        super().__init__(trio.socket.from_stdlib_socket(sock))
        self._name = name
        self._on_close: Callable[[], None] | None = on_close

    async def describe(self, stun_server: str, offer: str = "") -> str:
        """Get this node's SDP offer from the WebRTC child process, or its SDP answer if the peer's offer is given."""
        await self._write(control.encode(stun=stun_server, offer=offer))
        return (await self._read(DESCRIBE_S))["sdp"]

    async def set_answer(self, answer: str) -> None:
        await self._write(control.encode(answer=answer))

    async def wait_open(self) -> bool:
        """Wait for WebRTC's ICE connectivity checks, and return whether the data channel opened."""
        return (await self._read(2 * control.CONNECT_S))["state"] == control.OPEN

    def as_bulk_stream(self) -> BulkStream | None:
        return None

    async def aclose(self) -> None:
        if self._on_close is not None:
            self._on_close()
            self._on_close = None
        await super().aclose()

    async def _write(self, message: bytes) -> None:
        try:
            with trio.fail_after(DESCRIBE_S):
                await self.send_all(message)
        except (trio.BrokenResourceError, trio.TooSlowError) as error:
            raise self._failure(error) from None

    async def _read(self, limit_s: float) -> dict[str, str]:
        try:
            with trio.fail_after(limit_s):
                length = int.from_bytes(await self._read_exactly(control.LENGTH_BYTES))
                message = control.decode(await self._read_exactly(length))
        except (trio.BrokenResourceError, trio.TooSlowError) as error:
            raise self._failure(error) from None
        if "error" in message:
            raise UnreachableError(f"WebRTC negotiation failed on {self._name}", why=message["error"])
        return message

    async def _read_exactly(self, count: int) -> bytes:
        received = b""
        while len(received) < count:
            if not (data := await self.receive_some(count - len(received))):
                raise trio.BrokenResourceError
            received += data
        return received

    def _failure(self, error: Exception) -> UnreachableError:
        what = "did not respond in time" if isinstance(error, trio.TooSlowError) else "exited unexpectedly"
        return UnreachableError(f"the WebRTC process on {self._name} {what}", hint=_LOG_HINT)


class ChildProcess:
    """Starts the WebRTC child process on demand, and stops it when it is idle or the nursery is cancelled.

    Args:
        name: Returns this node's name, for error messages.
    """

    def __init__(
        self, nursery: trio.Nursery, environment: Mapping[str, str], name: Callable[[], str], idle_s: float = IDLE_S
    ) -> None:
        self._nursery = nursery
        self._environment = environment
        self._name = name
        self._idle_s = idle_s
        self._starting = trio.Lock()
        self._control: socket.socket | None = None
        self._idle = trio.CancelScope()
        self._channels = 0
        self._process: trio.Process | None = None

    @property
    def pid(self) -> int | None:
        """The pid of the WebRTC child process, or None if it is not running."""
        return self._process.pid if self._process is not None and self._process.poll() is None else None

    async def start(self) -> socket.socket:
        """Start the WebRTC child process unless it is running, and return its control socket."""
        async with self._starting:
            try:
                if self.pid is None or self._idle.cancel_called:
                    await self._nursery.start(self._run)
            except OSError as error:
                raise self._cannot("start the WebRTC process", error) from error
            if self._control is None:
                raise UnreachableError(f"the WebRTC process on {self._name()} exited unexpectedly", hint=_LOG_HINT)
            self._count(0)
            return self._control

    async def new_channel(self) -> Channel:
        """Create the socket pair for a new data channel, and pass one end to the WebRTC child process.

        Return the other end, which the caller must close.
        """
        control_socket = await self.start()
        if self._channels >= CHANNELS_MAX:
            raise ExhaustedError(f"{self._name()} has reached its limit of {CHANNELS_MAX} WebRTC channels")
        try:
            ours, theirs = socket.socketpair()
        except OSError as error:
            raise self._cannot("create a WebRTC channel", error) from error
        with theirs:
            try:
                socket.send_fds(control_socket, [b"c"], [theirs.fileno()])
            except OSError as error:
                ours.close()
                raise self._cannot("reach the WebRTC process", error) from error
        self._count(+1)
        return Channel(ours, self._name(), lambda: self._count(-1))

    def _count(self, change: int) -> None:
        self._channels += change
        self._idle.deadline = inf if self._channels else trio.current_time() + self._idle_s

    def _cannot(self, action: str, error: OSError) -> UnreachableError:
        return UnreachableError(f"cannot {action} on {self._name()}", why=error.strerror or "")

    async def _run(self, *, task_status: trio.TaskStatus[None]) -> None:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with ours:
            with theirs:
                # In its own session the child survives Ctrl-C, and carries the node's last messages.
                process = await trio.lowlevel.open_process(
                    PROGRAM, stdin=theirs, stdout=DEVNULL, cwd="/", env=self._environment, start_new_session=True
                )
            ours.setblocking(False)
            self._control, self._process = ours, process
            try:
                with trio.move_on_after(self._idle_s) as self._idle:
                    task_status.started()
                    await process.wait()
            finally:
                if self._control is ours:
                    self._control = self._process = None
                ours.close()
                await _end(process)


async def _end(process: trio.Process) -> None:
    with trio.CancelScope(shield=True):
        with trio.move_on_after(EXIT_S):
            await process.wait()
        if process.returncode is None:
            process.kill()
            await process.wait()
