"""The child process that runs aiortc: it copies bytes between each data channel and a socket to the daemon.

`mesh.webrtc.control` describes how the daemon talks to it. It holds none of the node's keys, and sees only ciphertext.
"""

from __future__ import annotations

import asyncio
import socket
import sys
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from aiortc import (
    InvalidStateError,
    RTCConfiguration,
    RTCIceServer,
    RTCPeerConnection,
    RTCSessionDescription,
    rtcsctptransport,
)

from mesh.errors import ProtocolError
from mesh.loop.allocator import use_one_arena
from mesh.webrtc import control
from mesh.webrtc.flow import END, PAYLOAD_BYTES_MAX, Flow

RETRANSMIT_S_MIN = 0.25
"""The minimum SCTP retransmission timeout. aiortc's default of one second exceeds the election timeout."""

STALL_S = 60.0
"""A channel that can send nothing for this long is dropped. The link inside it has timed out long before."""

LINGER_S = 5.0
"""After the daemon closes a channel, the time for its last bytes to reach the peer."""

EXIT_S = 0.5
"""After the daemon exits, the time for the channels' last bytes to reach their peers."""


class Session:
    """One WebRTC connection in the child process: copies bytes between its data channel and a socket to the daemon."""

    def __init__(self, sock: socket.socket, stun_server: str) -> None:
        self._socket = sock
        self._loop = asyncio.get_running_loop()
        # The list must be explicit even when it is empty: aiortc's default is a third party's server.
        servers = [RTCIceServer(f"stun:{stun_server}")] if stun_server else []
        self._connection = RTCPeerConnection(RTCConfiguration(iceServers=servers))
        self._channel = self._connection.createDataChannel("link", negotiated=True, id=0)
        self._flow = Flow()
        self._inbox: asyncio.Queue[bytes] = asyncio.Queue()  # bounded by the flow's window; b"" is the end
        self._changed = asyncio.Event()
        self._is_closed = False
        self._channel.on("message", self._on_message)
        self._channel.on("open", self._changed.set)
        self._channel.on("bufferedamountlow", self._changed.set)
        self._channel.on("close", self._end)
        self._connection.on("connectionstatechange", self._on_state)

    async def run(self, offer: str) -> None:
        try:
            if await self._connect(offer):
                await _race(self._copy_to_peer(), self._copy_to_daemon())
        finally:
            self._socket.close()
            await self._connection.close()

    async def _connect(self, offer: str) -> bool:
        try:
            await self._negotiate(offer)
        except EOFError, ConnectionError:
            raise
        except Exception as error:  # aiortc rejects a description with anything from ValueError to AssertionError
            await self._send_control(error=f"aiortc reported {ascii(error)[:200]}")
            return False
        with suppress(TimeoutError):
            await self._until(lambda: self._channel.readyState == "open", control.CONNECT_S)
        is_open = self._channel.readyState == "open"
        await self._send_control(state=control.OPEN if is_open else control.FAILED)
        return is_open

    async def _negotiate(self, offer: str) -> None:
        connection = self._connection
        if offer:
            await connection.setRemoteDescription(RTCSessionDescription(offer, "offer"))
        await connection.setLocalDescription(await (connection.createAnswer() if offer else connection.createOffer()))
        await self._send_control(sdp=connection.localDescription.sdp)
        if not offer:
            answer = (await _read_message(self._socket))["answer"]
            await connection.setRemoteDescription(RTCSessionDescription(answer, "answer"))

    async def _send_control(self, **fields: str) -> None:
        await self._loop.sock_sendall(self._socket, control.encode(**fields))

    async def _copy_to_peer(self) -> None:
        """Copy bytes from the daemon's socket to the WebRTC data channel.

        Read only while the channel's send buffer is empty and the flow-control window has room.
        """
        while True:
            await self._until(lambda: not self._channel.bufferedAmount and self._flow.can_send(), STALL_S)
            try:
                payload = await self._loop.sock_recv(self._socket, PAYLOAD_BYTES_MAX)
            except ConnectionResetError:  # the daemon closed with unread bytes
                payload = b""
            if not payload or self._is_closed:
                break
            self._send(self._flow.send(self._loop.time(), payload))
        self._send(END)
        await asyncio.sleep(LINGER_S)  # the other direction ends sooner if the peer closes the connection

    async def _copy_to_daemon(self) -> None:
        while payload := await self._inbox.get():
            with suppress(ConnectionError):  # the daemon has closed, but what it wrote before must still be sent
                await self._loop.sock_sendall(self._socket, payload)
                if acknowledgement := self._flow.delivered(len(payload)):
                    self._send(acknowledgement)

    def _send(self, message: bytes) -> None:
        try:
            self._channel.send(message)
        except InvalidStateError:
            self._end()

    async def _until(self, condition: Callable[[], bool], limit_s: float) -> None:
        """Wait until the condition holds or the connection is over."""
        while not condition() and not self._is_closed:
            self._changed.clear()
            async with asyncio.timeout(limit_s):
                await self._changed.wait()

    def _on_message(self, message: bytes | str) -> None:
        if self._is_closed:
            return
        try:
            payload = self._flow.receive(self._loop.time(), message if isinstance(message, bytes) else b"")
        except ProtocolError as error:
            sys.stderr.write(f"freecloud: closing a WebRTC channel: {error}\n")
            self._end()
            return
        if payload:
            self._inbox.put_nowait(payload)
        elif self._flow.ended:
            self._end()
        else:
            self._changed.set()

    def _on_state(self) -> None:
        if self._connection.connectionState in ("failed", "closed"):
            self._end()

    def _end(self) -> None:
        self._is_closed = True
        self._inbox.put_nowait(b"")
        self._changed.set()


async def _race(*coroutines: Coroutine[Any, Any, None]) -> None:
    """Run these until the first one ends, and raise its error."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
    for task in done:
        task.result()


async def _read_message(sock: socket.socket) -> dict[str, str]:
    length = int.from_bytes(await _read_exactly(sock, control.LENGTH_BYTES))
    return control.decode(await _read_exactly(sock, length))


async def _read_exactly(sock: socket.socket, count: int) -> bytes:
    received = b""
    while len(received) < count:
        if not (data := await asyncio.get_running_loop().sock_recv(sock, count - len(received))):
            raise EOFError
        received += data
    return received


async def _serve_channel(sock: socket.socket) -> None:
    # These errors mean that the daemon gave up or the channel stalled. Closing the socket is all that is left to do.
    with sock, suppress(EOFError, ConnectionError, TimeoutError):
        sock.setblocking(False)
        request = await _read_message(sock)
        await Session(sock, request["stun"]).run(request["offer"])


def _report(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log a task's error, unless it comes from aiortc sending on a connection that has just closed."""
    if not isinstance(context.get("exception"), ConnectionError):
        loop.default_exception_handler(context)


async def serve(daemon: socket.socket) -> None:
    """Run a WebRTC data channel for each socket that the daemon passes to this child process.

    Return when the daemon closes the control socket or dies.
    """
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(_report)
    sessions: set[asyncio.Task[None]] = set()
    closed = asyncio.Event()

    def accept() -> None:
        message, descriptors, _, _ = socket.recv_fds(daemon, 1, 1)
        for descriptor in descriptors:
            session = asyncio.create_task(_serve_channel(socket.socket(fileno=descriptor)))
            sessions.add(session)
            session.add_done_callback(sessions.discard)
        if not message:
            loop.remove_reader(daemon)
            closed.set()

    loop.add_reader(daemon, accept)
    await closed.wait()
    if sessions:
        await asyncio.wait(sessions, timeout=EXIT_S)


if __name__ == "__main__":
    use_one_arena()  # asyncio allocates 256 KiB for each datagram, which glibc would otherwise map and unmap
    rtcsctptransport.SCTP_RTO_MIN = RETRANSMIT_S_MIN  # type: ignore[assignment]
    with socket.socket(fileno=sys.stdin.fileno()) as _daemon:
        asyncio.run(serve(_daemon))
