"""Raft's wire messages and persistent records, one class each.

Every message travels in an `Envelope`, whose term is always the sender's current term. A pre-vote carries its proposed
future term in the body instead.

Source: thesis figure 3.1 (append, vote), §9.6 (pre-vote), §6.4 (read index), figure 5.3 (snapshot chunks), §3.10
(leadership transfer).
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

RAFT = Codec(Limits(total_bytes_max=1024 * 1024 + 16 * 1024))
"""The codec of messages and of CONFIG entries. A batch holds at most 64 entries and 1 MiB with their overhead."""

ENTRY_OVERHEAD_BYTES = 32
"""Bytes counted per entry in addition to its payload, so that empty entries also count towards size limits."""


class EntryKind(Enum):
    NORMAL = 1  # a command for the state machine
    CONFIG = 2  # an encoded Configuration; the state machine ignores it
    NOOP = 3  # what a new leader appends to commit its term (thesis §6.4); the state machine ignores it


@dataclass(frozen=True, slots=True)
class LogEntry:
    index: int  # from 1, without gaps
    term: int
    kind: EntryKind
    payload: bytes

    def size_bytes(self) -> int:
        return len(self.payload) + ENTRY_OVERHEAD_BYTES


def size_of(entries: Sequence[LogEntry]) -> int:
    """Return the total size of the entries in bytes. This is a hot path, so it avoids a method call per entry."""
    if len(entries) == 1:
        return len(entries[0].payload) + ENTRY_OVERHEAD_BYTES
    return sum([len(entry.payload) for entry in entries]) + ENTRY_OVERHEAD_BYTES * len(entries)


def tail_within(entries: Sequence[LogEntry], bytes_max: int) -> int:
    """Return how many entries at the end of `entries` fit into `bytes_max`."""
    if size_of(entries) <= bytes_max:
        return len(entries)
    for count, entry in enumerate(reversed(entries)):
        bytes_max -= entry.size_bytes()
        if bytes_max < 0:
            return count
    return len(entries)


@dataclass(frozen=True, slots=True)
class HardState:
    """The current term and vote, which must be durable before any message that depends on them is sent."""

    term: int
    vote: NodeId | None  # whom this replica voted for in this term


@dataclass(frozen=True, slots=True)
class Solo:
    """The time for which the main node of two has been the only voter; see `consensus.raft.solo`."""

    absent: NodeId
    terms: tuple[tuple[int, int], ...]  # the first index and the number of each term since then


@RAFT.message("raft.configuration")
@dataclass(frozen=True, slots=True)
class Configuration:
    """A group's voters and learners. If `voters_outgoing` is not empty it is joint, and both majorities are needed."""

    voters: frozenset[NodeId]
    voters_outgoing: frozenset[NodeId]
    learners: frozenset[NodeId]  # may overlap voters_outgoing: a voter on its way to become a learner
    main: NodeId | None = added(31, None)  # of exactly two `voters`, the one that may continue alone
    main_outgoing: NodeId | None = added(31, None)  # the same of `voters_outgoing`
    solo: Solo | None = added(31, None)

    @property
    def is_joint(self) -> bool:
        return bool(self.voters_outgoing)

    def is_voter(self, node_id: NodeId) -> bool:
        return node_id in self.voters or node_id in self.voters_outgoing

    def includes(self, node_id: NodeId) -> bool:
        return node_id in self.voters or node_id in self.voters_outgoing or node_id in self.learners

    def keeps(self, node_id: NodeId) -> bool:
        """Return whether the node remains a voter or learner once a joint change is complete."""
        return node_id in self.voters or node_id in self.learners

    def everyone(self) -> tuple[NodeId, ...]:
        """Return all voters and learners, sorted because set order differs between processes."""
        return tuple(sorted(self.voters | self.voters_outgoing | self.learners))

    def all_voters(self) -> tuple[NodeId, ...]:
        return tuple(sorted(self.voters | self.voters_outgoing))


def configuration_of(voters: frozenset[NodeId], learners: frozenset[NodeId] = frozenset()) -> Configuration:
    """Return a non-joint configuration."""
    return Configuration(voters, frozenset(), learners)


@dataclass(frozen=True, slots=True)
class SnapshotMeta:
    """A snapshot's last included index and term, and the last *committed* configuration at that index.

    Index 0 is the beginning of the group and holds its initial configuration.
    """

    index: int
    term: int
    configuration: Configuration


@dataclass(frozen=True, slots=True)
class ReplicaMark:
    """Identifies a sender by node id, log id and process run, so wiped, restored or cloned nodes can be rejected."""

    node_id: NodeId
    store_id: bytes  # generated when the log is created
    boot_counter: int  # incremented and fsynced at every boot
    boot_nonce: bytes  # random for each boot
    follows: tuple[tuple[int, bytes], ...] = ()
    """(counter, nonce) of the earlier boots that this log store descends from, oldest first; () if unknown.

    The first is known to be registered in the cluster state, unless it is the store's first boot. The others may be.
    """

    def descends_from(self, known: ReplicaMark) -> bool:
        """Return whether the sender's history of startups includes `known`, the latest one that the cluster recorded.

        If not, the sender runs on an old copy of its disk. Boot counters alone cannot show this: a stale copy that is
        restarted often enough overtakes the recorded counter. If `known` predates that whole history (`follows`),
        return True, because the local cluster state may be lagging.
        """
        boot = (known.boot_counter, known.boot_nonce)
        return not self.follows or known.boot_counter < self.follows[0][0] or boot in self.follows


# --- elections ------------------------------------------------------------------------------------------------


@RAFT.message("raft.pre-vote-request")
@dataclass(frozen=True, slots=True)
class PreVoteRequest:
    """Asks whether the receiver would vote for the sender in `for_term`. It changes neither its term nor its vote."""

    for_term: int
    last_index: int
    last_term: int


@RAFT.message("raft.pre-vote-reply")
@dataclass(frozen=True, slots=True)
class PreVoteReply:
    """The answer to a pre-vote. It repeats `for_term`, so that it counts even if the voter's own term is behind."""

    for_term: int
    granted: bool


@RAFT.message("raft.vote-request")
@dataclass(frozen=True, slots=True)
class VoteRequest:
    """RequestVote for the envelope's term. `transfer` is set if the leader asked for the election (thesis §3.10)."""

    last_index: int
    last_term: int
    transfer: bool


@RAFT.message("raft.vote-reply")
@dataclass(frozen=True, slots=True)
class VoteReply:
    granted: bool


@RAFT.message("raft.timeout-now")
@dataclass(frozen=True, slots=True)
class TimeoutNow:
    """Leadership transfer: instructs the receiver to campaign immediately, without a pre-vote."""


@RAFT.message("raft.term-over")
@dataclass(frozen=True, slots=True)
class TermOver:
    """The reply to a stale leader, which steps down on seeing the newer term. Ignoring it could deadlock the group."""


@RAFT.message("raft.epoch-over")
@dataclass(frozen=True, slots=True)
class EpochOver:
    """The reply to any Raft message from a node that missed a forced recovery from quorum loss (a new epoch)."""


# --- the log --------------------------------------------------------------------------------------------------


@RAFT.message("raft.append")
@dataclass(frozen=True, slots=True)
class Append:
    prev_index: int
    prev_term: int
    commit: int  # the leader's
    entries: tuple[LogEntry, ...]


@RAFT.message("raft.appended")
@dataclass(frozen=True, slots=True)
class Appended:
    """A successful AppendEntries reply: the follower's log durably matches the leader's up to `match`.

    `match` is negated while the follower still has to download a state machine's data file. Its log alone is not a
    complete copy, so it must not count towards a commit.
    """

    match: int


@RAFT.message("raft.append-refused")
@dataclass(frozen=True, slots=True)
class AppendRefused:
    """An AppendEntries rejection: the logs differ at `rejected`, and may match at `hint_index` (thesis §3.5)."""

    rejected: int
    hint_index: int
    hint_term: int  # 0: unknown


NO_REPLY = -1
"""The value of `Heartbeat.round` that means that no reply is needed."""


@RAFT.message("raft.heartbeat")
@dataclass(frozen=True, slots=True)
class Heartbeat:
    commit: int  # never above what this receiver acknowledged
    round: int  # the leader's newest read round, or UNASKED


@RAFT.message("raft.heartbeat-reply")
@dataclass(frozen=True, slots=True)
class HeartbeatReply:
    round: int


# --- reads ----------------------------------------------------------------------------------------------------


@RAFT.message("raft.read-request")
@dataclass(frozen=True, slots=True)
class ReadRequest:
    number: int  # request id, unique within one boot of the requester


@RAFT.message("raft.read-reply")
@dataclass(frozen=True, slots=True)
class ReadReply:
    number: int
    boot_nonce: bytes  # the requester's, so that it can discard replies meant for an earlier boot
    index: int  # -1: refused


@RAFT.message("raft.read-probe")
@dataclass(frozen=True, slots=True)
class ReadProbe:
    """Asks a voter for its term, and the leader for its commit index too; see `consensus.replica.group_reads`."""

    number: int  # the sender's round
    applied: int


@RAFT.message("raft.term-reply")
@dataclass(frozen=True, slots=True)
class TermReply:
    """The reply to a `ReadProbe` from a replica that has no read index to give. The term is in the envelope."""

    number: int


@RAFT.message("raft.index-reply")
@dataclass(frozen=True, slots=True)
class IndexReply:
    """The leader's reply to a `ReadProbe`. The index is valid once `quorum` of `boots` have replied in its term."""

    number: int
    index: int
    quorum: int
    boots: tuple[bytes, ...]  # the boot nonces of the voters that are known not to be wiped, restored or cloned
    entries: tuple[LogEntry, ...]  # committed entries that an observer lacks


# --- snapshots ------------------------------------------------------------------------------------------------


@RAFT.message("raft.snapshot-chunk")
@dataclass(frozen=True, slots=True)
class SnapshotChunk:
    meta: SnapshotMeta
    offset: int
    payload: bytes
    done: bool


@RAFT.message("raft.snapshot-reply")
@dataclass(frozen=True, slots=True)
class SnapshotReply:
    """The receiver has the first `offset` bytes of the snapshot at `index`; the next chunk begins there."""

    index: int
    offset: int


Body = (
    PreVoteRequest
    | PreVoteReply
    | VoteRequest
    | VoteReply
    | TimeoutNow
    | TermOver
    | EpochOver
    | Append
    | Appended
    | AppendRefused
    | Heartbeat
    | HeartbeatReply
    | ReadRequest
    | ReadReply
    | ReadProbe
    | TermReply
    | IndexReply
    | SnapshotChunk
    | SnapshotReply
)

FROM_LEADER = (Append, Heartbeat, SnapshotChunk, TimeoutNow)
"""The message types that only the leader of the envelope's term can send."""

DIRECT_READS = frozenset((ReadProbe, TermReply, IndexReply))
"""The message types that `Group` handles outside Raft, because observers use them too."""

REPLIES = (PreVoteReply, VoteReply, Appended, AppendRefused, HeartbeatReply, SnapshotReply, TermOver)
"""The message types that are ignored unless the sender is in the receiver's configuration."""


@RAFT.message("raft.envelope", version=2)
@dataclass(frozen=True, slots=True)
class Envelope:
    group: int
    epoch: int
    term: int
    sender: ReplicaMark
    body: Body
