"""Flow control on a data channel. A state machine without I/O.

aiortc delivers every message whether or not its reader keeps up, so the two children acknowledge the bytes that their
daemons have taken, and a sender stops at a window of unacknowledged bytes. The channel is ordered: a heartbeat waits
behind the whole window. The window therefore shrinks when acknowledgements take longer than on the empty path.

Source: the delay-based window of LEDBAT, RFC 6817.
"""

from __future__ import annotations

from collections import deque
from math import inf

from mesh.errors import ProtocolError

DATA, ACK, END = b"\0", b"\1", b"\2"
"""The first byte of a message. `ACK` is followed by a byte count; `END` means that the sender's daemon has closed."""

PAYLOAD_BYTES_MAX = 7 * 1160 - 1
"""The largest payload of a data channel message. With its type byte, it fills seven of aiortc's packets."""

WINDOW_BYTES_MIN = 48 * 1024
WINDOW_BYTES_MAX = 128 * 1024
"""The largest window. One per direction fits the UDP socket's buffer; aiortc recovers slowly from a burst of drops."""

ACK_BYTES = 4 * 1024

GROWTH_BYTES = 16 * 1024
"""The window's growth per round trip. Both directions see the same delay, and a fixed step shares it fairly."""

QUEUE_DELAY_S = 0.125
"""The delay that bulk data may add to the round trip. The shortest election timeout is 0.5 s."""


class Flow:
    """The flow-control state of both directions of one data channel."""

    def __init__(self) -> None:
        self.window = WINDOW_BYTES_MIN
        self.ended = False  # the peer sends no more
        self._sent = self._acknowledged = 0
        self._sent_at: deque[tuple[int, float]] = deque()  # each message's end offset and time
        self._round_trip_s_min = inf
        self._received = 0  # bytes received and not yet acknowledged
        self._delivered = 0  # the part of that which the daemon has taken

    def can_send(self) -> bool:
        return self._sent - self._acknowledged + PAYLOAD_BYTES_MAX <= self.window

    def send(self, now: float, payload: bytes) -> bytes:
        """Count a payload against the send window, and return it encoded as a message for the WebRTC data channel."""
        self._sent += len(payload)
        self._sent_at.append((self._sent, now))
        return DATA + payload

    def receive(self, now: float, message: bytes) -> bytes:
        """Process a data, acknowledgement or end message from the WebRTC data channel. Return its payload or b"".

        Raises:
            ProtocolError: The message is malformed or exceeds the window.
        """
        kind, body = message[:1], message[1:]
        if kind == DATA and not self.ended:
            self._received += len(body)
            if self._received > WINDOW_BYTES_MAX:
                raise ProtocolError("the peer exceeded the data channel's window")
            return body
        if kind == ACK and len(body) == 4 and 0 < int.from_bytes(body) <= self._sent - self._acknowledged:
            self._acknowledge(now, int.from_bytes(body))
        elif kind == END and not body:
            self.ended = True
        else:
            raise ProtocolError("the peer sent an invalid data channel message")
        return b""

    def delivered(self, count: int) -> bytes | None:
        """Record that this many bytes from the WebRTC channel were passed on to the local daemon.

        Return a flow-control acknowledgement to send to the peer, if one is due.
        """
        self._delivered += count
        if self._delivered < ACK_BYTES:
            return None
        count, self._delivered = self._delivered, 0
        self._received -= count
        return ACK + count.to_bytes(4)

    def _acknowledge(self, now: float, count: int) -> None:
        is_in_use = 2 * (self._sent - self._acknowledged) >= self.window
        self._acknowledged += count
        sent_at = self._sent_at[0][1]
        while self._sent_at and self._sent_at[0][0] <= self._acknowledged:
            sent_at = self._sent_at.popleft()[1]
        round_trip_s = now - sent_at
        self._round_trip_s_min = min(self._round_trip_s_min, round_trip_s)
        if round_trip_s > self._round_trip_s_min + QUEUE_DELAY_S:
            self.window = max(WINDOW_BYTES_MIN, self.window - count // 2)
        elif is_in_use:
            self.window = min(WINDOW_BYTES_MAX, self.window + count * GROWTH_BYTES // self.window)
