"""Recognizes the status updates of a replica that need not reach the primary. No I/O.

A WAL receiver reports each batch twice: when it has written it, and right after that when it has flushed it. A commit
waits for the second report, which repeats the first. Leaving the first out saves a third of the messages between the
nodes. It can only make the primary know less than is true, never more.

Source: `WalReceiverMain` in PostgreSQL 18's walreceiver.c, and "Standby status update" in its replication protocol.
"""

from __future__ import annotations

import struct
from math import inf

_UPDATE = struct.Struct(">6sQQ16x?")  # the head, the written and the flushed position, whether a reply is requested
_HEAD = b"d\0\0\0\x26r"

RECENT_S = 0.25
"""An update is left out only so soon after another has passed, because updates also show that the replica is alive."""


class StatusUpdates:
    """Follows what one replica sends on one connection."""

    def __init__(self) -> None:
        self._passed_at = -inf

    def is_needless(self, now: float, piece: bytes) -> bool:
        """Return whether the piece is exactly one update, and its WAL is about to be flushed and reported again."""
        if len(piece) != _UPDATE.size:
            return False
        head, written, flushed, wants_reply = _UPDATE.unpack(piece)
        if head != _HEAD:
            return False
        if written > flushed > 0 and not wants_reply and now < self._passed_at + RECENT_S:
            return True
        self._passed_at = now
        return False
