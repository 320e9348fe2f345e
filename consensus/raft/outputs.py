"""The outputs of a Raft replica: effects, read results, events, refusals and status."""

from __future__ import annotations

from enum import Enum

from consensus.raft.messages import Configuration, Envelope, HardState, LogEntry, SnapshotMeta
from mesh.dataclass import dataclass
from mesh.names import NodeId


class RaftRole(Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


# --- effects --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class PersistTicket:
    """Identifies one disk write. Pass it to `Raft.persisted` once the write is durable; only the newest is valid."""

    number: int
    term: int
    last_index: int


@dataclass(frozen=True, slots=True)
class Persist:
    """One disk write. The driver must perform its parts in field order and fsync them together.

    `reset_to`: discard the whole log and restart it after this snapshot, which is already durable.
    `truncate_from`: delete the entries from this index on.
    """

    ticket: PersistTicket
    hard_state: HardState | None
    reset_to: SnapshotMeta | None
    truncate_from: int | None
    entries: tuple[LogEntry, ...]


@dataclass(frozen=True, slots=True)
class Outgoing:
    to: NodeId
    envelope: Envelope


@dataclass(frozen=True, slots=True)
class Beat:
    """One heartbeat message addressed to several replicas."""

    to: tuple[NodeId, ...]
    envelope: Envelope


@dataclass(frozen=True, slots=True)
class NeedSnapshot:
    """Asks the driver for snapshot bytes from `offset` on, for a follower. Answer with `Raft.snapshot_chunk`.

    `index` identifies the snapshot being transferred; 0 means the newest. If that snapshot no longer exists, answer
    with the first chunk of the newest.
    """

    to: NodeId
    index: int
    offset: int


@dataclass(frozen=True, slots=True)
class ReceivedChunk:
    """The next chunk of an incoming snapshot. Offset 0 starts a new snapshot and discards the earlier chunks."""

    meta: SnapshotMeta
    offset: int
    payload: bytes
    done: bool


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """Asks the driver to install a fully received snapshot.

    The driver verifies, writes, fsyncs and renames it, restores the state machine, and calls `snapshot_installed`. If
    the snapshot is corrupt, it calls `snapshot_failed`, and the log is unchanged.
    """

    meta: SnapshotMeta


# --- answers --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ReadReady:
    """A linearizable read may proceed: `index` is applied locally and covers all writes completed before the read."""

    token: int
    index: int


@dataclass(frozen=True, slots=True)
class ReadRefused:
    token: int
    reason: str


@dataclass(frozen=True, slots=True)
class Refusal:
    """A request was rejected and changed nothing. `leader` is the node that might accept it, if known."""

    leader: NodeId | None
    reason: str


class NotLeader(Refusal):
    """The request was rejected because this replica is not the leader."""


class Busy(Refusal):
    """A retryable rejection by the leader: a limit was hit, or a transfer or membership change is in progress."""


class NotAllowed(Refusal):
    """A non-retryable rejection, for example of an oversized entry or a change that would leave no live quorum."""


# --- events ---------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class BecameLeader:
    """Event: this replica won an election. Do not announce it as leader until its no-op commits (`LeaderReady`)."""

    term: int


@dataclass(frozen=True, slots=True)
class LeaderReady:
    """This term's no-op is committed: this replica leads, and knows all that was committed before."""

    term: int
    index: int


@dataclass(frozen=True, slots=True)
class BecameFollower:
    term: int
    leader: NodeId | None


@dataclass(frozen=True, slots=True)
class SteppedDown:
    term: int
    why: str


@dataclass(frozen=True, slots=True)
class ConfigurationChanged:
    """A new configuration is in effect, committed or not. It reverts if its entry is truncated."""

    index: int
    configuration: Configuration


@dataclass(frozen=True, slots=True)
class NewerEpochSeen:
    """Event: a peer's message shows that the cluster was recovered from quorum loss without this replica.

    The replica must save its log tail and become a learner.
    """

    epoch: int
    sender: NodeId


@dataclass(frozen=True, slots=True)
class MessageFenced:
    """Event: a Raft message was dropped because its sender was wiped, restored or cloned, or has since restarted."""

    sender: NodeId
    why: str


@dataclass(frozen=True, slots=True)
class TransferEnded:
    target: NodeId
    done: bool


Event = (
    BecameLeader
    | LeaderReady
    | BecameFollower
    | SteppedDown
    | ConfigurationChanged
    | NewerEpochSeen
    | MessageFenced
    | TransferEnded
)


@dataclass(frozen=True, slots=True)
class Output:
    """The work for the driver since the last `take_output`, like etcd's `Ready`.

    The driver's obligations:

    1. Send `send` at any time, preferably in order. Messages may be lost, duplicated, reordered or delayed.
    2. Write `persist`, call `Raft.persisted(ticket)`, then send `send_after_persist`. No further write is issued
       before `persisted`. If the write fails, call `Raft.disk_failed` and end the process.
    3. Store `chunks` in order, then perform `install` (see `InstallSnapshot`).
    4. Apply `committed` in order, then call `Raft.applied_to`. These entries are already durable locally.
    5. Entries up to `compact_to` may be deleted from disk, because a durable snapshot covers them.
    """

    persist: Persist | None
    send: tuple[Outgoing, ...]
    send_after_persist: tuple[Outgoing, ...]
    committed: tuple[LogEntry, ...]
    reads: tuple[ReadReady | ReadRefused, ...]
    snapshot_needed: tuple[NeedSnapshot, ...]
    chunks: tuple[ReceivedChunk, ...]
    install: InstallSnapshot | None
    compact_to: int
    events: tuple[Event, ...]


NO_OUTPUT = Output(None, (), (), (), (), (), (), None, 0, ())
"""The empty output. It is the most common result, so it is a singleton that callers can test with `is`."""


# --- status ---------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """A follower as the leader sees it."""

    node_id: NodeId
    state: str
    match: int
    next_index: int
    inflight_messages: int
    inflight_bytes: int
    heard_s_ago: float
    is_learner: bool
    may_vote: bool  # alive and caught up, so it can be promoted to voter


@dataclass(frozen=True, slots=True)
class RaftStatus:
    role: RaftRole
    term: int
    leader: NodeId | None
    ready: bool  # leads, and its own no-op is committed
    commit: int
    applied: int
    first_index: int
    last_index: int
    stable_index: int
    snapshot_index: int
    configuration: Configuration
    configuration_index: int
    uncommitted_bytes: int
    reads_waiting: int
    transferring_to: NodeId | None
    progress: tuple[PeerStatus, ...]  # empty unless leading
