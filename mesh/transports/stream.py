"""The seam between a link and whatever carries its bytes: TCP now, other transports behind the same methods."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, Protocol

RECEIVE_BYTES = 64 * 1024


class Losses(NamedTuple):
    """What a transport knows of its way; zeroes where it knows nothing."""

    lost: int = 0  # packets sent anew, less those that arrived twice, for whatever reason: only its changes tell
    rtt_s_min: float = 0.0


class Stream(Protocol):
    """Bytes in order, both ways, between two ends.

    One task may send while another receives; two may not do the same at once. After `aclose` both methods raise
    `trio.ClosedResourceError`; when the other end or the way to it breaks they raise `trio.BrokenResourceError`.
    There is deliberately no time limit here: the caller's cancel scope is the only deadline.
    """

    async def send_all(self, payload: bytes) -> None:
        """Hand all bytes over; returns when they have left this process, and never buffers without bound."""

    def try_send(self, payload: bytes) -> bool:
        """Take a little to send without waiting, while no task is in `send_all`; True when all of it has left.

        What has not leaves ahead of the next `send_all`, which the caller owes; that also tells of what is broken.
        """

    async def receive_some(self, bytes_max: int) -> bytes:
        """At least one byte, or b"" when the other end sends no more."""

    async def receive_each(self, take: Callable[[bytes], None]) -> None:
        """Have all that arrives taken at once, piece by piece; returns when the other end sends no more.

        `take` may be called outside of any task: it waits for nothing. What it raises is raised here.
        """

    def losses(self) -> Losses:
        """As of now."""

    def carry_bulk(self) -> BulkStream | None:
        """This stream, which from now on takes as much at a time as there is room for: nothing here is urgent.

        None when it is not for that: it goes through another node, or has one of the last descriptors.
        """

    async def aclose(self) -> None:
        """Close at once, both ways; what was handed over before may still arrive. Closing twice is fine."""


class BulkStream(Stream, Protocol):
    """One that large messages pass."""

    async def send_all(self, payload: bytes | memoryview) -> None: ...

    async def receive_into(self, room: memoryview) -> int:
        """As `receive_some`, into this room; returns how much of it is filled, 0 at the end.

        What is there already is taken without a turn of the loop: whoever reads message after message sees to that.
        """


class Dialler(Protocol):
    """A transport, as the one who opens a connection sees it."""

    async def __call__(self, address: str) -> Stream:
        """A stream to whoever listens at this address.

        Raises:
            UnreachableError: Nobody does, or the address makes no sense.
        """
