"""The inputs of the planner for replicated volumes: the nodes' reports, and the nodes that suit each app."""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.features.replica_sets import LogEnd
from mesh.dataclass import dataclass
from mesh.names import NodeId
from scheduler.replication.model import UNKNOWN_END, State


@dataclass(frozen=True, slots=True)
class StoreReport:
    """The state of one app's member on one node.

    A primary is RUNNING as soon as its process accepts streams, even while it waits for its first barrier. While it is
    held, it is STOPPED once its process has ended. A member is BROKEN if its store is missing or unreadable.
    """

    app: str = ""
    member: str = ""
    state: State = State.ABSENT
    epoch: int = 0  # of the duty that its process has taken, or in which it stays stopped
    is_primary: bool = False  # its process has that role
    is_streaming: bool = False  # its store is complete, and it gets and syncs the frames of the primary's ring
    position: int = 0  # of its last synced frame
    end: LogEnd = UNKNOWN_END  # the last frame of a standby that is cut off, or of a cleanly stopped primary
    is_incomplete: bool = False  # it is in the middle of a copy
    is_newer: bool = False  # it has a committed frame that the primary contradicts or lacks
    has_failed: bool = False  # a primary that could not start again, or whose disk hangs
    has_runs: bool = False  # a run of the app on this node has not ended
    stalled: tuple[
        str, ...
    ] = ()  # on a primary: the members that have acknowledged nothing for a second although frames wait
    damaged: tuple[str, ...] = ()  # the members in whose stores it found wrong checksums
    problem: str = ""  # its last failure, until it has recovered
    outrun: tuple[str, ...] = ()  # on a primary: the members whose copies do not gain on the app


@dataclass(frozen=True, slots=True)
class NodeReport:
    """One node's answer to the leader's poll. A node without a member answers too, because it may get one."""

    stores: tuple[StoreReport, ...] = ()
    is_disk_full: bool = False
    cannot_mount: str = ""  # why it cannot be a primary
    cannot_mount_owners: str = ""  # why it cannot be the primary of a store with `has_owners`
    departure: str = ""  # why it is about to stop for longer than a restart, as in "n2 is stopping"
    round_trips_ms: tuple[tuple[NodeId, int], ...] = ()  # to the other nodes, as far as it knows them


@dataclass(frozen=True, slots=True)
class Placement:
    """The nodes that suit one app and the apps that mount its volumes."""

    may_fail_over: bool  # otherwise no standby is promoted, except for a requested move
    excluded: Mapping[NodeId, str]  # why a node must hold no member, by settings only
    holders: frozenset[NodeId]  # may get a new standby now
    runners: frozenset[NodeId]  # could run the apps now
    built: frozenset[NodeId]  # have the serving releases prepared
    stop_grace_s: float = 0.0  # the longest time that the apps' runs may take to stop
