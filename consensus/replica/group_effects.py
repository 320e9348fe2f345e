"""All that goes into and comes out of a group's replica; two pages of vocabulary for `group`.

A group on a node is in one of two modes: *replica*, in the group's Raft configuration; or *observer*, which copies the
committed log from any peer. It changes by itself when the configuration does.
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
from consensus.replica.pull import PIECE_BYTES, Pull
from mesh.dataclass import dataclass
from mesh.names import MeshId, NodeId


class Unfinished(Exception):
    """An entry takes longer than a loop may be held up: a part of it is done, and the same call goes on with it.

    Nothing else is applied until it returns. Within a `batch` nothing is begun.
    """


class StateMachine(Protocol):
    """What a group's committed entries are applied to. Deterministic; `consensus.ledger.ledger_state` is one."""

    @property
    def applied(self) -> int:
        """The index of the last applied entry."""

    @property
    def members_at(self) -> int:
        """The last index at which it may have changed what it says of nodes (see `PeerFact`)."""

    @property
    def is_complete(self) -> bool:
        """False while something is lacking without which nothing can be applied; then `Group.resume`."""

    @property
    def has_files(self) -> bool:
        """Whether a part of the state lies in files, which whoever is sent a snapshot has to fetch besides."""

    def go_without(self, term: int) -> None:
        """What is lacking is lost for good, by an operator's decision: be complete with what there is, from this term
        on."""

    @property
    def gap_term(self) -> int:
        """The entries before this term do not lead to this state (see `consensus.fsm.parts.GaplessPart`); 0: all do."""

    def recall_gap(self, terms: Container[int]) -> None:
        """See `consensus.fsm.parts.GaplessPart`."""

    def batch(self) -> AbstractContextManager[None]:
        """What is applied within is written to files together."""

    def apply(self, index: int, term: int, payload: bytes) -> bytes:
        """Apply a NORMAL entry; returns its result. Raises `Unfinished`, or what has to stop the node."""

    def advance(self, index: int) -> None:
        """The entry at this index was Raft's own."""

    def starts_in(self, entries: Iterable[LogEntry]) -> dict[LogEntry, ReplicaMark]:
        """The restarts that these entries, which are the next, register if they are committed; changes nothing."""

    def snapshot(self) -> bytes:
        """The whole state, but for what lies in files of its own (see `consensus.fsm.parts.StoredPart`)."""

    def check(self, payload: bytes) -> None:
        """DamagedError unless these bytes are such a snapshot; changes nothing."""

    def restore(self, payload: bytes) -> None:
        """Become the state of a snapshot; DamagedError leaves it as it was."""


@dataclass(frozen=True, slots=True)
class PeerFact:
    """What the agreed state says of a node's memory."""

    mark: ReplicaMark  # its memory, and the newest start of it that was registered
    may_vote: bool  # False: its log is new, and it was not made a voter anew since

    @property
    def store_id(self) -> bytes:
        return self.mark.store_id


PeerFacts = Callable[[NodeId], PeerFact | None]
"""The agreed state's word on a node; None if it has none."""


STALL_S = 0.5
"""The default of `GroupConfig.stall_s`."""


@dataclass(frozen=True, slots=True)
class GroupConfig:
    """The constants of a group.

    Args:
        raft: Of its Raft replica.
        snapshot_entries: A snapshot is taken when so many entries were applied since the last (etcd: 10,000),
        snapshot_bytes: or entries of so many bytes, and as many as the last snapshot had: all of them lie in memory,
        calm_entries, calm_s: or only so many, but the last one is so old: who is seldom written to stays small,
        cheap_s: or is so old, and all of the state is less than what has come since: then it costs next to nothing.
        commit_note_s: What was committed is noted on the disk with a later write, or alone after this time; so that a
            restarted node knows its members, and hence whom to trust, before there is a leader.
        pending_max: Proposals waiting for their result here.
        lost_s: A replica that heard no leader for so long asks its peers whether the group went on without it.
        stall_s: A leader whose event loop stalls for this long steps down, and a follower allows its leader as much.
        piece_bytes: Of a snapshot on its way to somebody else.
    """

    raft: RaftConfig = field(default_factory=RaftConfig)
    snapshot_entries: int = 10_000
    snapshot_bytes: int = 8 * 1024 * 1024
    calm_entries: int = 1000
    calm_s: float = 300.0
    cheap_s: float = 30.0
    commit_note_s: float = 0.5
    pending_max: int = 1024
    lost_s: float = 3.0
    stall_s: float = STALL_S
    piece_bytes: int = PIECE_BYTES


class Mode(Enum):
    OBSERVER = "observer"
    REPLICA = "replica"


# --- out ------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class SaveSnapshot:
    """Write it with `SnapshotStore.save`, then `Group.snapshot_saved`; if the disk is full, `snapshot_not_saved`."""

    meta: SnapshotMeta
    payload: bytes
    is_install: bool = False  # it is somebody else's, and becomes the state when it is durable


@dataclass(frozen=True, slots=True)
class Settled:
    """A proposal's end. `result` None: it will not be told here whether it is, or will be, applied."""

    token: int
    index: int
    result: bytes | None


@dataclass(frozen=True, slots=True)
class Fenced:
    """This replica has to stop: the group's agreed history is not the one that it has."""

    why: str
    is_replaced: bool = False  # another copy of this node is known now; nothing here is to be begun anew


@dataclass(frozen=True, slots=True)
class GroupOutput:
    """What is to be done since the last call.

    The driver's duties:
    1. `send` at any time, behind what `Group.take_messages` gave before. Losing, doubling, reordering and delaying is
       allowed.
    2. `write` with `LogStore.write`, together with the other groups'; then send `Group.take_acknowledgements`, and tell
       `Group.written`. One is outstanding at a time. A failed write is the end of the process; with the disk full it is
       tried again later.
    3. `save`: see there. One is outstanding at a time.
    4. `compact_to`: `LogStore.compact`, unless 0.
    5. `pull`: ask that peer, then `Group.pull_answered` or `Group.pull_failed`.

    What was taken ahead, by `Group.take_settled` or `Group.take_write`, is not in it; an output is taken after those.
    """

    send: tuple[Outgoing, ...]
    write: GroupWrite | None
    save: SaveSnapshot | None
    compact_to: int
    pull: Pull | None
    settled: tuple[Settled, ...]
    reads: tuple[ReadReady | ReadRefused, ...]
    events: tuple[Event | Fenced, ...]
    applied_to: int  # how far the state machine is now
    has_more: bool = False  # of what is due now: it was kept back behind this, for which somebody waits


@dataclass(frozen=True, slots=True)
class GroupStatus:
    mesh_id: MeshId
    epoch: int
    announced: int  # the highest number of an epoch that anybody was about to open
    mode: Mode
    leader: NodeId | None
    is_leader: bool  # and its own no-op is committed
    term: int
    commit: int
    applied: int
    last_index: int
    snapshot_index: int
    configuration: Configuration
    heard_at: float  # when this copy was last known to be that of a live leader; -inf: never
    raft: RaftStatus | None
    reached: Mapping[str, int]  # how often a limit of Raft has held something back, by its setting
