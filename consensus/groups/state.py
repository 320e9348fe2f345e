"""The state machine of one Raft group of the object index: a SQLite file, plus proposal sessions and member data.

A group cannot read the cluster state while applying, because the two logs have no common order. So its leader copies
what it needs into the group's own log: each node's valid Raft store id, and which data keys are retired.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from contextlib import AbstractContextManager

from consensus.fsm.part_batch import PartBatch
from consensus.fsm.parts import CHECK, StoredPart
from consensus.groups.directory import GroupRecord, Stores
from consensus.ledger.apply_credentials import OLD_KEY
from consensus.ledger.ledger_entries import LEDGER, ForPart, OpenSession, Proposal, Result, encode_result
from consensus.ledger.ledger_facts import Context, done, refused
from consensus.ledger.records import Session
from consensus.ledger.sessions import add_session, cached_result, store_result
from consensus.raft.messages import Configuration, LogEntry, ReplicaMark, SnapshotMeta
from consensus.replica.group_effects import PeerFact, PeerFacts, StateMachine
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError, UpgradeNeeded
from mesh.levels import GATE
from mesh.names import NodeId
from mesh.versioned import Codec

OWN = "group"
"""The `ForPart` name of a group's own bookkeeping entries, which are idempotent and need no session."""

SESSIONS_MAX, SESSIONS_PER_NODE_MAX = 1000, 80
"""Limits on proposal sessions, per group and per node. A node uses up to 64 at once."""

GROUP = Codec()


@GROUP.message("group.enrol")
@dataclass(frozen=True, slots=True)
class Enrol:
    """The Raft entry that registers the id of a node's on-disk log, so that the group can detect a later disk wipe.

    Only the leader appends it, while the node is outside the configuration, so votes cast with a lost log no longer
    matter.
    """

    node_id: NodeId
    store_id: bytes


@GROUP.message("group.seals")
@dataclass(frozen=True, slots=True)
class KeyFloor:
    """The Raft entry that makes a group refuse new data encrypted ("sealed") with a key older than `generation`."""

    epoch: int  # the cluster state's epoch, because a recovery may lose key generations
    generation: int


@GROUP.message("group.snapshot")
@dataclass(frozen=True, slots=True)
class GroupSnapshot:
    applied: int
    stores: Stores
    key_floor: tuple[int, int]
    sessions: tuple[Session, ...]  # by id
    mark: bytes  # the state file's snapshot marker


def for_group(change: Enrol | KeyFloor) -> ForPart:
    """Wrap a Raft group's own bookkeeping (registering a node's log id, or retiring encryption keys) in a log entry."""
    return ForPart(OWN, GROUP.encode(change))


def genesis(record: GroupRecord) -> tuple[SnapshotMeta, bytes]:
    """Return the initial snapshot from which every node starts this group."""
    configuration = Configuration(
        frozenset(node_id for node_id, _ in record.voters), frozenset(), frozenset(), record.main
    )
    return SnapshotMeta(0, 0, configuration), GROUP.encode(GroupSnapshot(0, record.voters, (0, 0), (), b""))


def enrolled(machine: StateMachine) -> PeerFacts:
    """Return a lookup of the Raft log store id that the group has recorded for each node, to detect wiped logs.

    Clones of a node are detected separately; see `SleepingGroup.admit`.
    """
    assert isinstance(machine, GroupState), "the ledger has facts of its own"

    def fact_of(node_id: NodeId) -> PeerFact | None:
        store_id = machine.stores.get(node_id)
        return None if store_id is None else PeerFact(ReplicaMark(node_id, store_id, 0, b""), may_vote=True)

    return fact_of


class GroupState:
    """The replicated state of one Raft group of the file store's object index; implements `StateMachine`.

    Args:
        part: The file-backed sub-state-machine with the group's data; this object owns it.
    """

    def __init__(self, part: StoredPart) -> None:
        self.part = part
        self.applied = self.members_at = 0
        self.stores: dict[NodeId, bytes] = {}
        self.key_floor = (0, 0)
        """The cluster-state epoch and the oldest accepted data key generation; see `KeyFloor`."""
        self.is_in_sync = False
        """Whether the state file matches the applied index; it may instead be ahead or missing."""
        self.checks = 0
        """The number of consistency check entries applied since this object was created."""
        self._sessions: dict[bytes, Session] = {}
        self._decoded: dict[bytes, Proposal] = {}
        self._batch = PartBatch()

    def cache_decoded(self, proposals: Mapping[bytes, Proposal]) -> None:
        """Cache proposals that this node decoded as leader, so that `apply` need not decode them again."""
        self._decoded.update(proposals)

    def batch(self) -> AbstractContextManager[None]:
        return self._batch

    def apply(self, index: int, term: int, payload: bytes) -> bytes:
        """Apply a committed entry and return its encoded result; see `LedgerState.apply`."""
        assert index > self.applied, f"entry {index} was applied already, up to {self.applied}"
        if (proposal := self._decoded.pop(payload, None)) is None:
            proposal = LEDGER.decode(payload, Proposal)
            self._decoded.clear()  # another leader's entry, so the cached ones may never commit
        result = self._apply_once(proposal, Context(index, term, proposal.time_ms, proposal.proposer))
        self.advance(index)
        return result

    def boots_in(self, entries: Iterable[LogEntry]) -> dict[LogEntry, ReplicaMark]:
        """Return an empty mapping: node restarts are recorded in the cluster state's Raft log, never in this log."""
        return {}

    def advance(self, index: int) -> None:
        self.applied = max(self.applied, index)
        if not self.is_in_sync:
            self.check_part()

    def check_part(self) -> None:
        """Recheck whether the group's SQLite file is exactly at the applied index, neither ahead nor missing."""
        self.is_in_sync = self.part.required_entry is None and not self.part.is_ahead(self.applied)

    def _apply_once(self, proposal: Proposal, context: Context) -> bytes:
        entry, sessions = proposal.entry, self._sessions
        if type(entry) is OpenSession:
            return encode_result(
                done(add_session(sessions, context, total_max=SESSIONS_MAX, per_node_max=SESSIONS_PER_NODE_MAX))
            )
        if type(entry) is not ForPart:
            return encode_result(refused("unreadable", f"a {type(entry).__name__} is for the ledger"))
        if entry.part == OWN and not proposal.session_id:
            return encode_result(self._run(entry, context))
        result = cached_result(sessions, proposal)
        if result is None:
            result = encode_result(self._run(entry, context))
            store_result(sessions, proposal, result, context.index)
        return result

    def _run(self, entry: ForPart, context: Context) -> Result:
        if entry.part == OWN:
            return self._run_own(entry.payload, context)
        if entry.part != self.part.name:
            raise UpgradeNeeded(f"a Raft group contains unknown state {entry.part!r}", hint="upgrade this node")
        if 0 < entry.key_generation < self.key_floor[1]:
            return OLD_KEY
        if entry.payload == CHECK:
            self._batch.end()  # commit first, so that all nodes digest the same state
            self.checks += 1
        else:
            self._batch.begin(self.part)
        return GATE.lifted(self.part.run, entry.payload, context)

    def _run_own(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = GROUP.decode(payload)
        except ProtocolError as error:  # deterministic on every node; this version never writes such an entry
            return refused("unreadable", "this entry about the group cannot be read", str(error))
        match change:
            case Enrol(node_id=node_id, store_id=store_id):
                self.stores[node_id], self.members_at = store_id, context.index
            case KeyFloor(epoch=epoch, generation=generation):
                self.key_floor = max(self.key_floor, (epoch, generation))
            case _:
                return refused("unreadable", f"a {type(change).__name__} changes nothing")
        return done()

    @property
    def is_complete(self) -> bool:
        return self.part.required_entry is None

    @property
    def has_files(self) -> bool:
        return bool(self.part.applied or self.part.required_entry)

    @property
    def gap_term(self) -> int:
        return 0

    def restore_gap(self, terms: Container[int]) -> None:
        """Do nothing. This startup hook is for state machines, such as SQL, whose entries are invalid after data loss.

        The object index's entries stay valid even if a forced recovery lost earlier ones.
        """

    def accept_data_loss(self, term: int) -> None:
        if self.part.required_entry is not None:
            self.part.accept_data_loss(term)

    def snapshot(self) -> bytes:
        sessions = tuple(session for _, session in sorted(self._sessions.items()))
        stores, mark = tuple(sorted(self.stores.items())), self.part.snapshot(self.applied)
        return GROUP.encode(GroupSnapshot(self.applied, stores, self.key_floor, sessions, mark))

    def check(self, payload: bytes) -> None:
        self.part.check(_read(payload).mark)

    def restore(self, payload: bytes) -> None:
        snapshot = _read(payload)
        self.part.restore(snapshot.mark)
        self.applied = self.members_at = snapshot.applied
        self.stores, self.key_floor = dict(snapshot.stores), snapshot.key_floor
        self._sessions = {session.session_id: session for session in snapshot.sessions}
        self.check_part()


def _read(payload: bytes) -> GroupSnapshot:
    try:
        return GROUP.decode(payload, GroupSnapshot)
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of a Raft group", why=str(error)) from error
