"""The socket of a stream to another member. It buffers little more than one message in each direction."""

from __future__ import annotations

from _socket import MSG_NOSIGNAL, socket
from math import inf

from scheduler.runtimes.procfs import boottime
from scheduler.volumes.member import messages
from scheduler.volumes.member.follower import Follower
from scheduler.volumes.member.messages import ChunkReply, ChunkRequest, Message
from scheduler.volumes.member.polling import HUNG_UP, READ, WRITE, Poller
from scheduler.volumes.member.primary import Primary
from scheduler.volumes.member.repairs import Repairs

BATCH_BYTES = 64 * 1024
STEP_S = 0.005
"""After this long, a link lets the loop do its other work."""

_buffer = memoryview(bytearray(256 * 1024))


class StreamEnded(Exception):
    """The other end has closed the stream, or is silent."""


class Link:
    """`receive` and `send` raise StreamEnded or ProtocolError, after which the link must be closed."""

    def __init__(
        self,
        peer_id: str,
        stream: socket,
        machine: Primary | Follower,
        repairs: Repairs,
        poller: Poller,
        silence_s: float,
    ) -> None:
        self.peer_id, self._socket, self._machine, self._poller = peer_id, stream, machine, poller
        self._repairs, self._silence_s = repairs, silence_s
        self._decoder = messages.Decoder()
        self._events = 0
        self._held: Message | None = None  # the machine could not take it yet
        self._has_backlog = False  # the decoder may have more messages
        self._unsent = memoryview(b"")
        self._has_more = False  # the machine may have more messages
        self._heard_at = boottime()
        stream.setblocking(False)
        poller.add(stream.fileno(), self._note_events)

    def close(self) -> None:
        self._repairs.forget(self.peer_id)
        self._poller.remove(self._socket.fileno())
        self._socket.close()

    def _note_events(self, events: int) -> None:
        self._events = events

    def deadline(self) -> float:
        if self._has_backlog and self._held is None:
            return -inf
        silent_at = self._heard_at + self._silence_s
        return silent_at if self._unsent else min(silent_at, self._machine.send_deadline(self.peer_id))

    def receive(self, now: float) -> None:
        events, self._events = self._events, 0
        if self._has_backlog:
            if events & HUNG_UP and self._held is not None:
                raise StreamEnded("it was closed")
            self._heard_at = now
        elif events & (READ | HUNG_UP) or now >= self._heard_at + self._silence_s:
            self._read(now)
        while self._has_backlog:
            message = self._held or self._decoder.next_message()
            if message is None:
                self._has_backlog = False
                return
            if isinstance(message, ChunkRequest | ChunkReply):
                self._repairs.receive(self.peer_id, message, now)
            else:
                self._held = None if self._machine.receive(self.peer_id, message, now) else message
            if self._held is not None or boottime() - now > STEP_S:
                return

    def _read(self, now: float) -> None:
        try:
            count = self._socket.recv_into(_buffer)
        except BlockingIOError:
            if now >= self._heard_at + self._silence_s:
                raise StreamEnded(f"nothing has arrived for {self._silence_s:g} s") from None
            return
        except OSError as error:
            raise StreamEnded(error.strerror) from error
        if not count:
            raise StreamEnded("it was closed")
        self._decoder.feed(_buffer[:count])
        self._heard_at, self._has_backlog = now, True

    def send(self, now: float) -> None:
        if not self._unsent:
            self._fill(now)
        if self._unsent:
            try:
                count = self._socket.send(self._unsent, MSG_NOSIGNAL)
            except BlockingIOError:
                count = 0
            except OSError as error:
                raise StreamEnded(error.strerror) from error
            self._unsent = self._unsent[count:] or memoryview(b"")
            if self._unsent:
                self._has_more = True
        events = 0 if self._has_backlog else READ
        if self._has_more:
            events |= WRITE
        self._poller.wait_for(self._socket.fileno(), events)

    def _next_message(self, now: float) -> Message | None:
        return self._repairs.next_message(self.peer_id) or self._machine.next_message(self.peer_id, now)

    def _fill(self, now: float) -> None:
        parts, size, started_at = [], 0, boottime()
        self._has_more = False
        while (message := self._next_message(now)) is not None:
            parts.append(messages.encode(message))
            size += len(parts[-1])
            if size >= BATCH_BYTES or boottime() - started_at > STEP_S:
                self._has_more = True
                break
        if parts:
            self._unsent = memoryview(b"".join(parts))
