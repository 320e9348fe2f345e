# Generated from daemon/documents/system.py by `make docs`. Do not edit.
"""The daemon's start and stop, background jobs and events."""

from __future__ import annotations

from typing import TypedDict


class Event(TypedDict):
    """An event recorded by a node. Every node records changes to the cluster state."""

    at: str  # Time of the event (ISO 8601, UTC)
    kind: str  # Kind of event, such as node.down; lagged ends the stream of a client that reads too slowly
    text: str  # Description of the event
    sequence: int  # Consecutive number, which resets when the daemon restarts
