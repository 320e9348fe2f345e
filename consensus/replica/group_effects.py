"""The settings, state-machine interface and output types of `consensus.replica.group`.

On each node a group is either a *replica*, which is in the Raft configuration, or an *observer*, which pulls the
committed log from any peer. The mode follows the configuration automatically.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Mapping
from contextlib import AbstractContextManager
from dataclasses import field
from enum import Enum
from typing import Protocol

from consensus.log.log_records import GroupWrite
from consensus.raft.config import RaftConfig
from consensus.raft.messages import Configuration, LogEntry, ReplicaMark, SnapshotMeta
from consensus.raft.outputs import Event, Outgoing, RaftStatus, ReadReady, ReadRefused
from consensus.replica.pull import CHUNK_BYTES, Pull
from mesh.dataclass import dataclass
from mesh.names import MeshId, NodeId


class Unfinished(Exception):
    """Applying an entry would block the event loop for too long; repeat the same call to continue it.

    No other entry is applied until that call returns. Inside a `batch`, this is raised before any work starts.
    """


class StateMachine(Protocol):
    """A deterministic state machine that applies a group's committed entries, as in `consensus.ledger.ledger_state`."""

    @property
    def applied(self) -> int:
        """The index of the last applied entry."""

    @property
    def members_at(self) -> int:
        """The log index at which the member records may last have changed, so that callers can cache them.

        They hold each node's log id, latest startup and right to vote.
        """

    @property
    def is_complete(self) -> bool:
        """False while a missing data file, such as a database, blocks applying. Call `Group.resume` once it arrives."""

    @property
    def has_files(self) -> bool:
        """Whether some state lives in files, which a snapshot's recipient must fetch separately."""

    def accept_data_loss(self, term: int) -> None:
        """Stop waiting for data files that are missing, and continue from `term` with the local data.

        An operator decides this, in a recovery from quorum loss.
        """

    @property
    def gap_term(self) -> int:
        """The term at which a disaster recovery accepted the loss of a state machine data file; 0 if none did.

        Replaying entries of earlier terms does not reproduce this state; see `consensus.fsm.parts.GaplessPart`.
        """

    def restore_gap(self, terms: Container[int]) -> None:
        """At startup, stop waiting for missing data files that an earlier disaster recovery declared lost.

        The recovery counts only if its Raft term is among `terms`, the terms in the local log.
        """

    def batch(self) -> AbstractContextManager[None]:
        """Return a context manager that writes all entries applied within it to the state machine's files together."""

    def apply(self, index: int, term: int, payload: bytes) -> bytes:
        """Apply a NORMAL entry and return its result. Any exception but `Unfinished` or `NoSpace` stops the node."""

    def advance(self, index: int) -> None:
        """Advance the applied index past a Raft-internal entry, such as a no-op or a configuration."""

    def boots_in(self, entries: Iterable[LogEntry]) -> dict[LogEntry, ReplicaMark]:
        """Preview the node startups that these unapplied entries record, so that Raft can reject stale peers."""

    def snapshot(self) -> bytes:
        """Serialize the state for a Raft snapshot, except data kept in separate files, such as SQLite databases."""

    def check(self, payload: bytes) -> None:
        """Raise DamagedError unless `payload` is a valid snapshot. Changes nothing."""

    def restore(self, payload: bytes) -> None:
        """Replace the state with a snapshot. On DamagedError the state is unchanged."""


@dataclass(frozen=True, slots=True)
class PeerFact:
    """The cluster state's record of a node's Raft log id, its latest process start, and whether it may vote."""

    mark: ReplicaMark  # the node's store id and newest registered boot
    may_vote: bool  # False if the node's log is new and it has not been promoted to voter since
    is_copy: bool = False  # this node runs from a copy of its state directory, which nobody has accepted yet

    @property
    def store_id(self) -> bytes:
        return self.mark.store_id


PeerFacts = Callable[[NodeId], PeerFact | None]
"""Looks up a node's `PeerFact` in the replicated state; returns None for an unknown node."""


STALL_S = 0.5
"""The default of `GroupConfig.stall_s`."""


@dataclass(frozen=True, slots=True)
class GroupConfig:
    """The settings of a Raft group.

    Args:
        raft: The settings of the Raft algorithm.
        snapshot_entries: Snapshot after this many applied entries (etcd: 10,000).
        snapshot_bytes: Also snapshot when the entries since the last snapshot reach both this size and that snapshot's
            size, because they are all held in memory.
        idle_entries: A lower entry threshold, which keeps the log of a rarely written group small.
        idle_s: Use `idle_entries` once the last snapshot is this old.
        cheap_s: Use `idle_entries` from this age if the state is smaller than the new entries, so a snapshot is cheap.
        commit_note_s: The commit index is persisted with a later write, or alone after this delay, so that a restarted
            node knows which members to trust before there is a leader.
        pending_max: The most proposals that may wait for their results on this node.
        lost_s: A replica that hears no leader for this long asks its peers whether it was left behind.
        stall_s: A leader whose event loop stalls for this long steps down, and a follower allows its leader as much.
        chunk_bytes: The chunk size of snapshot transfers.
    """

    raft: RaftConfig = field(default_factory=RaftConfig)
    snapshot_entries: int = 10_000
    snapshot_bytes: int = 8 * 1024 * 1024
    idle_entries: int = 1000
    idle_s: float = 300.0
    cheap_s: float = 30.0
    commit_note_s: float = 0.5
    pending_max: int = 1024
    lost_s: float = 3.0
    stall_s: float = STALL_S
    chunk_bytes: int = CHUNK_BYTES


class Mode(Enum):
    OBSERVER = "observer"
    REPLICA = "replica"


# --- output -----------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class SaveSnapshot:
    """A request to the driver to save a snapshot.

    Call `SnapshotStore.save`, then `Group.snapshot_saved`, or `Group.snapshot_not_saved` if the disk is full.
    """

    meta: SnapshotMeta
    payload: bytes
    is_install: bool = False  # a peer's snapshot, which replaces the state once it is durable


@dataclass(frozen=True, slots=True)
class ProposalOutcome:
    """The outcome of a proposal. `result` is None if it is unknown whether the entry was or will be applied."""

    token: int
    index: int
    result: bytes | None


@dataclass(frozen=True, slots=True)
class Fenced:
    """This replica must stop, because its log has diverged from the group's committed history."""

    why: str
    is_replaced: bool = False  # a clone of this node is registered instead, so this one must not resync
    is_newer: bool = False  # it has the only copy of acknowledged changes, so it must not resync either


@dataclass(frozen=True, slots=True)
class GroupOutput:
    """The effects that a group's driver must perform, gathered since the last call.

    1. `send`: send at any time after the messages from `Group.take_messages`. Loss, duplication, reordering and delay
       are allowed.
    2. `write`: pass to `LogStore.write` with the other groups' writes, send `Group.take_acknowledgements`, then call
       `Group.written`. One write is outstanding at a time. Retry on a full disk; any other failure ends the process.
    3. `save`: see `SaveSnapshot`. One is outstanding at a time.
    4. `compact_to`: call `LogStore.compact`, unless 0.
    5. `pull`: send the request, then call `Group.pull_answered` or `Group.pull_failed`.

    Effects already taken with `Group.take_outcomes` or `Group.take_write` are left out. Take an output after either.
    """

    send: tuple[Outgoing, ...]
    write: GroupWrite | None
    save: SaveSnapshot | None
    compact_to: int
    pull: Pull | None
    outcomes: tuple[ProposalOutcome, ...]
    reads: tuple[ReadReady | ReadRefused, ...]
    events: tuple[Event | Fenced, ...]
    applied_to: int  # the state machine's applied index
    has_more: bool = False  # more work is due; it was held back so that this output goes first


@dataclass(frozen=True, slots=True)
class GroupStatus:
    mesh_id: MeshId
    epoch: int
    reserved_epoch: int  # the highest epoch number reserved for a recovery
    mode: Mode
    leader: NodeId | None
    is_leader: bool  # leads, and its no-op entry is committed
    term: int
    commit: int
    applied: int
    last_index: int
    snapshot_index: int
    configuration: Configuration
    heard_at: float  # when this node was last known to be in sync with a live leader; -inf if never
    raft: RaftStatus | None
    limit_hits: Mapping[str, int]  # how often each Raft limit was hit, by setting name
