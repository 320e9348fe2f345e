"""Repeated messages on a metered link: the sender transmits one once, and the receiver replays it locally. No I/O.

A hosting provider charges for every byte that its node relays, and an idle mesh sends the same heartbeats for ever. So
a REPEAT frame asks the receiver to deliver a one-way message now and then at an interval, until another frame replaces
or withdraws it. The sender withdraws a message that its caller has stopped offering. Replays pause while a ping is
overdue and end with the link, so the link's keepalive detects failures in place of the heartbeats.

To the receiver a replay is a duplicate, so only protocols that tolerate duplicated and late messages may use this.
A replay proves nothing about the present: it may come up to `REPLAYED_S_MAX` after the path was cut.

    payload of a REPEAT frame: topic, 4 bytes | interval in ms, 2 bytes | the message, or nothing to withdraw it
"""

from __future__ import annotations

import struct
from math import inf

from mesh.dataclass import dataclass
from mesh.errors import ProtocolError
from mesh.link.framing import PAYLOAD_BYTES_MAX

REPLAYED_S_MAX = 45.0
"""The longest time for which messages are replayed after the last frame from their sender."""

TOPICS_MAX = 16
EVERY_S_MIN, EVERY_S_MAX = 0.05, 60.0

MISSED_MAX = 2.5
"""A message is withdrawn when its caller has not offered it for this many intervals."""

_HEADER = struct.Struct(">IH")


@dataclass(slots=True)
class _Repeat:
    message: bytes
    every_s: float
    due: float  # when the sender withdraws it, or the receiver replays it


class Repeats:
    """The messages that each end of one link replays for the other, with at most one for each topic and direction."""

    def __init__(self) -> None:
        self._offered: dict[int, _Repeat] = {}
        self._replayed: dict[int, _Repeat] = {}

    def fits(self, topic: int, message: bytes, every_s: float) -> bool:
        """Return whether a message can be offered. Any other must be sent each time."""
        has_room = topic in self._offered or len(self._offered) < TOPICS_MAX
        return has_room and len(message) <= PAYLOAD_BYTES_MAX - _HEADER.size and EVERY_S_MIN <= every_s <= EVERY_S_MAX

    def offer(self, now: float, topic: int, message: bytes, every_s: float) -> bytes | None:
        """Take a message that the caller sends every `every_s`. Return a frame's payload, unless the peer has it."""
        before = self._offered.get(topic)
        self._offered[topic] = _Repeat(message, every_s, now + MISSED_MAX * every_s)
        if before is not None and (before.message, before.every_s) == (message, every_s):
            return None
        return _HEADER.pack(topic, round(every_s * 1000)) + message

    def take_withdrawals(self, now: float) -> list[bytes]:
        """Return the payloads of the frames that withdraw the messages which are no longer offered."""
        topics = [topic for topic, repeat in self._offered.items() if now >= repeat.due]
        for topic in topics:
            del self._offered[topic]
        return [_HEADER.pack(topic, 0) for topic in topics]

    def receive(self, now: float, payload: bytes) -> bytes:
        """Handle a REPEAT frame, and return the message to deliver now, or b"" for a withdrawal.

        Raises:
            ProtocolError: The peer exceeded a limit.
        """
        topic, every_ms = _HEADER.unpack_from(payload)
        message, every_s = payload[_HEADER.size :], every_ms / 1000
        self._replayed.pop(topic, None)
        if message:
            if every_s < EVERY_S_MIN or len(self._replayed) >= TOPICS_MAX or not message[0]:
                why = f"the limits are {TOPICS_MAX} one-way messages, each every {EVERY_S_MIN} s"
                raise ProtocolError("invalid repeated message", why=why)
            self._replayed[topic] = _Repeat(message, every_s, now + every_s)
        return message

    def take_replays(self, now: float) -> list[bytes]:
        """Return the peer's messages that are due again."""
        due = [repeat for repeat in self._replayed.values() if now >= repeat.due]
        for repeat in due:
            repeat.due = now + repeat.every_s
        return [repeat.message for repeat in due]

    def next_deadline(self) -> float:
        return min((repeat.due for repeat in (*self._offered.values(), *self._replayed.values())), default=inf)
