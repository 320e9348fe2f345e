"""Splits a byte stream into wire protocol messages.

A message is a type byte, an int32 length that includes itself, and a body. Startup packets have no type byte. Memory is
allocated as the bytes arrive, and not from the declared length.

Source: PostgreSQL 15, section 55.2.
"""

from __future__ import annotations

from struct import Struct

from query.errors import SqlError
from query.limits import Limit

INT32 = Struct("!i")
HEAD = Struct("!Bi")


class FatalError(SqlError):
    """An error after which the connection ends."""


def broken(what: str, *, is_too_long: bool = False) -> FatalError:
    """The client speaks another language, or has lost its place."""
    return FatalError("08P01", what, hint=Limit.MESSAGE.hint if is_too_long else "")


class MessageReader:
    """Splits received bytes into messages.

    Args:
        lengths: The maximum size of a message, by type byte. A type that is not listed ends the connection.
    """

    __slots__ = ("_at", "_buffer", "_lengths", "_needed", "_partial")

    def __init__(self, lengths: dict[int, int]) -> None:
        self._lengths = lengths
        self._buffer = b""
        self._at = 0  # of the next message in the buffer
        self._partial = bytearray()  # of a message that has not all come
        self._needed = 0  # bytes until it has

    def expect(self, lengths: dict[int, int]) -> None:
        """From the next message on these are the ones that there are."""
        self._lengths = lengths

    def receive(self, piece: bytes) -> None:
        if self._partial:
            self._partial += piece
            if len(self._partial) < self._needed:
                return
            piece = bytes(self._partial)
            self._partial = bytearray()
        if self._at < len(self._buffer):
            piece = self._buffer[self._at :] + piece
        self._buffer = piece
        self._at = 0

    @property
    def is_empty(self) -> bool:
        """Has nothing come behind the last message?"""
        return self._at == len(self._buffer) and not self._partial

    def has_another(self, kind: bytes) -> bool:
        """Is the next message here already, and such a one?"""
        buffer, at = self._buffer, self._at
        if buffer[at : at + 1] != kind or len(buffer) - at < 5:
            return False
        length: int = HEAD.unpack_from(buffer, at)[1]
        return at + 1 + length <= len(buffer)

    def take(self, expected: bytes) -> bool:
        """Go on behind these bytes, if they are the next ones."""
        if self._buffer.startswith(expected, self._at):
            self._at += len(expected)
            return True
        return False

    def take_rest(self) -> bytes:
        """Return the bytes after the last message that was read, and forget them."""
        rest = self._buffer[self._at :] + self._partial
        self._buffer, self._at, self._partial = b"", 0, bytearray()
        return rest

    def next(self) -> tuple[int, bytes] | None:
        """The next message's letter and body; None: more has to come first.

        Raises:
            FatalError: There is no such message, or it is too long. The reader is of no further use.
        """
        buffer, at = self._buffer, self._at
        if len(buffer) - at < 5:
            self._wait(5)
            return None
        kind, length = HEAD.unpack_from(buffer, at)
        longest = self._lengths.get(kind)
        if longest is None:
            raise broken(f"invalid frontend message type {kind}")
        if not 4 <= length <= longest + 4:
            raise broken("invalid message length", is_too_long=length > longest)
        end = at + 1 + length
        if end > len(buffer):
            self._wait(1 + length)
            return None
        self._at = end
        return kind, buffer[at + 5 : end]

    def next_opening(self, longest: int) -> bytes | None:
        """The body of a message without a letter, as a connection begins with."""
        buffer, at = self._buffer, self._at
        if len(buffer) - at < 4:
            self._wait(4)
            return None
        (length,) = INT32.unpack_from(buffer, at)
        if not 8 <= length <= longest:
            raise broken("invalid length of startup packet", is_too_long=length > longest)
        if at + length > len(buffer):
            self._wait(length)
            return None
        self._at = at + length
        return buffer[at + 4 : self._at]

    def _wait(self, needed: int) -> None:
        if self._partial:  # its length may be known; forgetting that would copy it again for every piece
            return
        if self._at < len(self._buffer):
            self._partial = bytearray(self._buffer[self._at :])
        self._buffer = b""
        self._at = 0
        self._needed = needed
