"""One end of a message channel between two local processes, such as the daemon and the SQL process.

The sender writes to the socket directly, because waking a separate sending task would double the cost of a call.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncGenerator, Callable, Iterable
from typing import ClassVar

import trio

from mesh.loop.clock import NodeClock
from mesh.versioned import Codec
from query.channel.messages import CHANNEL, Decoder, Message, encode

RECEIVED_BYTES_MAX = 64 * 1024


class MessageChannel[Heard]:
    """Sends and receives the messages of one codec over a socket.

    The send queue has no limit of its own. Callers bound it by waiting for their replies.
    """

    codec: ClassVar[Codec]

    def __init__(self, end: socket.socket) -> None:
        end.setblocking(False)
        self._end = end
        self._left = bytearray()  # what the other side has not had room for yet
        self._is_left = trio.Event()
        self._decoder = Decoder[Heard](self.codec)

    @property
    def has_backlog(self) -> bool:
        """Check whether the socket has yet to take some of the messages."""
        return bool(self._left)

    def say(self, message: Heard) -> None:
        """Have it sent."""
        said = encode(message, self.codec)
        sent = 0 if self._left else self._send(said)
        if sent < len(said):
            self._left += said[sent:]
            self._is_left.set()

    def _send(self, said: bytes | bytearray) -> int:
        try:
            return self._end.send(said)
        except BlockingIOError:
            return 0
        except BrokenPipeError, ConnectionResetError:
            return len(said)  # nobody hears it; `heard` ends

    async def run(self) -> None:
        """Send what could not leave at once; for as long as the line is used."""
        while True:
            await self._is_left.wait()
            while self._left:
                await trio.lowlevel.wait_writable(self._end)
                del self._left[: self._send(self._left)]
            self._is_left = trio.Event()

    async def heard(self) -> AsyncGenerator[Heard]:
        """What the other side says, until it is gone.

        Raises:
            ProtocolError: It is not what we know.
        """
        while True:
            await trio.lowlevel.wait_readable(self._end)
            received = self._receive()
            if received == b"":
                return
            for message in self._decoder.feed(received or b""):
                yield message

    async def hear(self, take: Callable[[Iterable[Heard]], None]) -> None:
        """Hand on what the other side says, all that has come at a time, until it is gone. What `take` raises is raised
        here.

        Where the loop's clock can, it is called without a turn of the loop, and outside of any task.
        """
        take(self._decoder.feed(b""))  # what came together with the last message that was `heard`
        clock = trio.lowlevel.current_clock()
        arrivals = clock.poller if isinstance(clock, NodeClock) else None
        if arrivals is None:
            async for message in self.heard():
                take([message])
            return

        def read() -> bool:
            received = self._receive()
            take(self._decoder.feed(received or b""))
            return received != b""

        await arrivals.watch_readable(self._end.fileno(), read)

    def _receive(self) -> bytes | None:
        """None: there is nothing; b"": the other side is gone."""
        try:
            return self._end.recv(RECEIVED_BYTES_MAX)
        except BlockingIOError:
            return None
        except ConnectionResetError:  # it died with something unread
            return b""

    def close(self) -> None:
        """Hang up. Nobody may be sending or hearing any more."""
        self._end.close()


class NodeChannel(MessageChannel[Message]):
    """A message socket between the daemon and its SQL process, or between that and its worker for slow statements."""

    codec = CHANNEL
