"""The interface through which streams and RPCs use a link, the multiplexed connection between two nodes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from mesh.link.frame_rate import FramePace
from mesh.link.mux import Mux
from mesh.link.priorities import Priority


class Carrier(Protocol):
    """A multiplexed connection that carries calls. `mesh.link.link.Link` implements it."""

    mux: Mux
    frame_pace: FramePace | None
    assembled_bytes: int  # held in incomplete messages, over all streams

    @property
    def open(self) -> bool:
        """Return whether new calls may be made."""

    def is_silent(self) -> bool:
        """Return whether the path to the peer may be cut."""

    def wake(self) -> None:
        """Schedule the connection's queued frames to be sent to the peer."""

    def flush(self) -> None:
        """Send the queued frames now, as far as that does not block."""

    def notify(self, priority: Priority, payload: bytes) -> bool:
        """Queue a one-way message. Return False if the connection is closing or the queue is full."""

    def forget(self, stream_id: int) -> None:
        """Stop delivering events to a closed stream."""

    def spawn(self, run: Callable[..., Awaitable[Any]], *arguments: Any) -> None:
        """Start a task that is cancelled when the connection ends."""

    def close(self, why: str) -> None:
        """Close the connection immediately."""
