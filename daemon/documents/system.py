"""The daemon's start and stop, background jobs and events."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from daemon.documents.status import Addresses

StopKind = Literal["node", "quorum", "files", "shards", "postgres", "volume", "replica", "job"]


class Ready(TypedDict):
    """A daemon that has started and is serving requests."""

    id: str  # Node id
    addresses: Addresses  # Its listening addresses
    notices: list[str]  # Notices for the operator, one sentence each


class Health(TypedDict):
    """A health check that passed."""

    status: str  # Always ok; a check that fails is an error


class StopFinding(TypedDict):
    """One effect of stopping a node now."""

    kind: StopKind  # What it affects
    message: str  # One sentence


class StopCheck(TypedDict):
    """Whether the responding node can stop or reboot now."""

    can_stop: bool  # True if `waiting_for` and `dangers` are empty
    waiting_for: list[StopFinding]  # Obstacles that pass by waiting
    dangers: list[StopFinding]  # Obstacles that last until the owner acts, such as another voter that is down
    costs: list[StopFinding]  # What a stop of this node costs even in a healthy mesh


class StopLine(TypedDict):
    """One progress line of a daemon shutdown."""

    text: str  # Progress message
    stopped: bool  # True in the last line
    warnings: NotRequired[list[str]]  # In the last line: what the remaining nodes cannot do without this one


class Job(TypedDict):
    """A background job on a node."""

    name: str  # Job name; that of a deploy starts with deploy.
    state: str  # Job state: running, or cancelling in the response to a cancellation
    progress: str  # Work done out of the total
    text: str  # Description of the current work
    id: NotRequired[str]  # Id of a job that can be cancelled


class Jobs(TypedDict):
    """A list of a node's background jobs."""

    jobs: list[Job]  # Jobs in progress


class Event(TypedDict):
    """An event recorded by a node. Every node records changes to the cluster state."""

    at: str  # Time of the event (ISO 8601, UTC)
    kind: str  # Kind of event, such as node.down; lagged ends the stream of a client that reads too slowly
    text: str  # Description of the event
    sequence: int  # Consecutive number, which resets when the daemon restarts
