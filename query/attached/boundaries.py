"""Follows the message boundaries in a proxied PostgreSQL server's byte stream, without storing the messages."""

from __future__ import annotations

from query.pgwire.framing import HEAD, broken

READY, COMPLETE, ERROR = b"ZCE"


class Boundaries:
    """Tracks where messages end in a PostgreSQL server's output, so a proxy can count statements and insert errors."""

    def __init__(self) -> None:
        self._head = b""  # an incomplete header, which is held back
        self.missing = 0  # bytes of the current message that have not arrived
        self._kind = READY
        self.completed = 0
        """The number of statements that completed in the last chunk."""

    @property
    def is_between_messages(self) -> bool:
        return not self.missing

    @property
    def is_ready(self) -> bool:
        """Whether the last message was ReadyForQuery."""
        return self._kind == READY and not self.missing

    @property
    def is_after_error(self) -> bool:
        return self._kind == ERROR

    def feed(self, chunk: bytes) -> bytes:
        """Return the bytes to forward. Raises 08P01 if they are not protocol messages."""
        chunk = self._head + chunk
        at, end, kind, completed = self.missing, len(chunk), self._kind, 0
        last_head, unpack = end - HEAD.size, HEAD.unpack_from
        while at <= last_head:
            kind, length = unpack(chunk, at)
            if length < 4:
                raise broken("the PostgreSQL server sent a message with an invalid length")
            completed += kind == COMPLETE
            at += 1 + length
        self._kind, self.completed = kind, completed
        self.missing, self._head = max(at - end, 0), chunk[at:]
        return chunk[:at]
