"""Membership events for subscribers, and the per-member diagnostic history that `nodes why` prints."""

from __future__ import annotations

from collections import deque

from mesh.dataclass import dataclass
from mesh.names import NodeId

OBSERVATIONS_MAX = 32
"""History entries kept per member: enough for several cycles of suspicion, confirmation, death and recovery."""


@dataclass(frozen=True, slots=True)
class MemberAlive:
    """A member was seen for the first time, recovered, or restarted."""

    node_id: NodeId
    incarnation: int


@dataclass(frozen=True, slots=True)
class MemberSuspected:
    node_id: NodeId
    incarnation: int
    accuser: NodeId


@dataclass(frozen=True, slots=True)
class MemberDown:
    """A member was declared dead. This alone moves no data or apps; the Raft leader decides when to react."""

    node_id: NodeId
    incarnation: int
    accuser: NodeId


@dataclass(frozen=True, slots=True)
class MemberLeft:
    node_id: NodeId
    incarnation: int


@dataclass(frozen=True, slots=True)
class MemberAway:
    """A member announced a planned absence."""

    node_id: NodeId
    incarnation: int
    until: float  # local monotonic time, counted from when the announcement arrived


@dataclass(frozen=True, slots=True)
class RecordChanged:
    node_id: NodeId
    version: int


@dataclass(frozen=True, slots=True)
class HeardAt:
    """A member's authenticated datagrams come from another address than before."""

    node_id: NodeId
    address: str


@dataclass(frozen=True, slots=True)
class OwnClaimContested:
    """Event: another process signed an alive message as this node, either a clone or this node before a disk wipe."""

    incarnation: int


@dataclass(frozen=True, slots=True)
class LocalPause:
    """This node was paused for `seconds`: stopped, suspended, or starved of CPU."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Lagged:
    """The subscriber was too slow and missed events. It must read the membership view again."""


GossipEvent = (
    MemberAlive
    | MemberSuspected
    | MemberDown
    | MemberLeft
    | MemberAway
    | RecordChanged
    | HeardAt
    | OwnClaimContested
    | LocalPause
    | Lagged
)


@dataclass(frozen=True, slots=True)
class Note:
    """One entry for a member's diagnostic history, such as a suspicion, before it is timestamped."""

    node_id: NodeId
    # About other members: suspected, confirmed, down, alive, left, away, link-closed, datagrams-lost, never-heard,
    # indirect, direct. About this node: accused, stood-still.
    kind: str
    accuser: NodeId | None = None
    probes: str = ""
    confirmers: tuple[NodeId, ...] = ()


@dataclass(frozen=True, slots=True)
class Observation:
    """An entry in a member's diagnostic history, with the local wall time at which it was recorded."""

    at_wall_ms: int
    kind: str
    accuser: NodeId | None
    probes: str
    confirmers: tuple[NodeId, ...]


class History:
    """The most recent failure-detector observations of each member, which `nodes why` prints."""

    def __init__(self, limit: int = OBSERVATIONS_MAX) -> None:
        self._limit = limit
        self._rings: dict[NodeId, deque[Observation]] = {}

    def add(self, note: Note, at_wall_ms: int) -> None:
        ring = self._rings.setdefault(note.node_id, deque(maxlen=self._limit))
        ring.append(Observation(at_wall_ms, note.kind, note.accuser, note.probes, note.confirmers))

    def of(self, node_id: NodeId) -> tuple[Observation, ...]:
        """Return the observations of a member, oldest first."""
        return tuple(self._rings.get(node_id, ()))

    def keep_only(self, node_ids: frozenset[NodeId]) -> None:
        """Drop the history of every node that is not in `node_ids`."""
        for node_id in [node_id for node_id in self._rings if node_id not in node_ids]:
            del self._rings[node_id]
