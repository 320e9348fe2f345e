"""The three priorities of a link, which keep urgent messages from waiting behind bulk data."""

from __future__ import annotations

from enum import IntEnum


class Priority(IntEnum):
    """The strict send priority of a message. Frames with a lower value are always sent first."""

    CONSENSUS = 0  # heartbeats, votes, appends
    CONTROL = 1  # gossip, calls between daemons, anything a person waits for
    BULK = 2  # bundles, logs, byte tunnels


PRIORITIES = tuple(Priority)
"""The priorities indexed by value, which is faster than calling the enum class."""
