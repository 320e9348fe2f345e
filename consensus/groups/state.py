"""What the log of a group beside the ledger amounts to: one stored part, and what it takes to keep that right.

A group cannot look into the ledger while it applies, for the two logs have no common order. So what it has to know of
the mesh, its leader writes into its own log: whose memory counts, and which keys are too old.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from contextlib import AbstractContextManager

from consensus.fsm.part_batch import PartBatch
from consensus.fsm.parts import CHECK, StoredPart
from consensus.groups.directory import GroupRecord, Stores
from consensus.ledger.apply_credentials import OLD_SEAL
from consensus.ledger.ledger_entries import LEDGER, ForPart, OpenSession, Proposal, Result, encode_result
from consensus.ledger.ledger_facts import Context, done, refused
from consensus.ledger.records import Session
from consensus.ledger.sessions import answer_without_running, open_in, remember
from consensus.raft.messages import LogEntry, ReplicaMark, SnapshotMeta, configuration_of
from consensus.replica.group_effects import PeerFact, PeerFacts, StateMachine
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError, UpgradeNeeded
from mesh.names import NodeId
from mesh.versioned import Codec

OWN = "group"
"""In place of a part's name. Such entries may be applied twice, and need no session."""

SESSIONS_MAX, SESSIONS_OF_ONE_MAX = 1000, 80
"""A node uses up to 64 at once."""

GROUP = Codec()


@GROUP.message("group.enrol")
@dataclass(frozen=True, slots=True)
class Enrol:
    """This memory of a node is the one that counts. Appended by the leader alone, while the node is in no
    configuration: what another memory of it has promised binds nobody then."""

    node_id: NodeId
    store_id: bytes


@GROUP.message("group.seals")
@dataclass(frozen=True, slots=True)
class Seals:
    """Nothing is taken any more that was sealed under a data key before this generation."""

    epoch: int  # of the ledger that says so; a later one may have lost some generations
    generation: int


@GROUP.message("group.snapshot")
@dataclass(frozen=True, slots=True)
class GroupSnapshot:
    applied: int
    stores: Stores
    seals: tuple[int, int]
    sessions: tuple[Session, ...]  # by id
    mark: bytes  # of the part


def for_group(change: Enrol | Seals) -> ForPart:
    """The entry that carries it."""
    return ForPart(OWN, GROUP.encode(change))


def genesis(record: GroupRecord) -> tuple[SnapshotMeta, bytes]:
    """The snapshot that every node begins this group with."""
    configuration = configuration_of(frozenset(node_id for node_id, _ in record.voters))
    return SnapshotMeta(0, 0, configuration), GROUP.encode(GroupSnapshot(0, record.voters, (0, 0), (), b""))


def enrolled(machine: StateMachine) -> PeerFacts:
    """What a group's state says of nodes' memories. The ledger judges their starts (`SleepingGroup.admit`)."""
    assert isinstance(machine, GroupState), "the ledger has facts of its own"

    def fact_of(node_id: NodeId) -> PeerFact | None:
        store_id = machine.stores.get(node_id)
        return None if store_id is None else PeerFact(ReplicaMark(node_id, store_id, 0, b""), may_vote=True)

    return fact_of


class GroupState:
    """The agreed state at one index; see `StateMachine`.

    Args:
        part: What the group is for; it belongs to this.
    """

    def __init__(self, part: StoredPart) -> None:
        self.part = part
        self.applied = self.members_at = 0
        self.stores: dict[NodeId, bytes] = {}
        self.seals = (0, 0)
        """As in `Seals`."""
        self.is_whole = False
        """Whether what the part says is of this very index: its file may be ahead, or missing (see `parts`)."""
        self.checks = 0
        """How many entries had all look at the part, since this copy was made."""
        self._sessions: dict[bytes, Session] = {}
        self._read: dict[bytes, Proposal] = {}
        self._batch = PartBatch()

    def note_read(self, proposals: Mapping[bytes, Proposal]) -> None:
        """See `LedgerState.note_read`."""
        self._read.update(proposals)

    def batch(self) -> AbstractContextManager[None]:
        return self._batch

    def apply(self, index: int, term: int, payload: bytes) -> bytes:
        """See `LedgerState.apply`."""
        assert index > self.applied, f"entry {index} was applied already, up to {self.applied}"
        if (proposal := self._read.pop(payload, None)) is None:
            proposal = LEDGER.decode(payload, Proposal)
            self._read.clear()  # another leader's: what this one has appended may never be committed
        result = self._apply_once(proposal, Context(index, term, proposal.time_ms, proposal.proposer))
        self.advance(index)
        return result

    def starts_in(self, entries: Iterable[LogEntry]) -> dict[LogEntry, ReplicaMark]:
        """Starts are the ledger's to know."""
        return {}

    def advance(self, index: int) -> None:
        self.applied = max(self.applied, index)
        if not self.is_whole:
            self.look_at_part()

    def look_at_part(self) -> None:
        """It may be whole now."""
        self.is_whole = self.part.wanted is None and not self.part.is_ahead(self.applied)

    def _apply_once(self, proposal: Proposal, context: Context) -> bytes:
        entry, sessions = proposal.entry, self._sessions
        if type(entry) is OpenSession:
            return encode_result(done(open_in(sessions, context, most=SESSIONS_MAX, most_of_one=SESSIONS_OF_ONE_MAX)))
        if type(entry) is not ForPart:
            return encode_result(refused("unreadable", f"a {type(entry).__name__} is for the ledger"))
        if entry.part == OWN and not proposal.session_id:
            return encode_result(self._run(entry, context))
        result = answer_without_running(sessions, proposal)
        if result is None:
            result = encode_result(self._run(entry, context))
            remember(sessions, proposal, result, context.index)
        return result

    def _run(self, entry: ForPart, context: Context) -> Result:
        if entry.part == OWN:
            return self._run_own(entry.payload, context)
        if entry.part != self.part.name:
            raise UpgradeNeeded(f"a Raft group contains unknown state {entry.part!r}", hint="upgrade this node")
        if 0 < entry.sealed_under < self.seals[1]:
            return OLD_SEAL
        if entry.payload == CHECK:
            self._batch.end()  # all look at the state behind the same entry
            self.checks += 1
        else:
            self._batch.begin(self.part)
        return self.part.run(entry.payload, context)

    def _run_own(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = GROUP.decode(payload)
        except ProtocolError as error:  # the same on every node; it was never written by this program
            return refused("unreadable", "this entry about the group cannot be read", str(error))
        match change:
            case Enrol(node_id=node_id, store_id=store_id):
                self.stores[node_id], self.members_at = store_id, context.index
            case Seals(epoch=epoch, generation=generation):
                self.seals = max(self.seals, (epoch, generation))
            case _:
                return refused("unreadable", f"a {type(change).__name__} changes nothing")
        return done()

    @property
    def is_complete(self) -> bool:
        return self.part.wanted is None

    @property
    def has_files(self) -> bool:
        return bool(self.part.applied or self.part.wanted)

    @property
    def gap_term(self) -> int:
        return 0

    def recall_gap(self, terms: Container[int]) -> None:
        """Its entries are applied over a gap."""

    def go_without(self, term: int) -> None:
        if self.part.wanted is not None:
            self.part.go_without(term)

    def snapshot(self) -> bytes:
        sessions = tuple(session for _, session in sorted(self._sessions.items()))
        stores, mark = tuple(sorted(self.stores.items())), self.part.snapshot(self.applied)
        return GROUP.encode(GroupSnapshot(self.applied, stores, self.seals, sessions, mark))

    def check(self, payload: bytes) -> None:
        self.part.check(_read(payload).mark)

    def restore(self, payload: bytes) -> None:
        told = _read(payload)
        self.part.restore(told.mark)
        self.applied = self.members_at = told.applied
        self.stores, self.seals = dict(told.stores), told.seals
        self._sessions = {session.session_id: session for session in told.sessions}
        self.look_at_part()


def _read(payload: bytes) -> GroupSnapshot:
    try:
        return GROUP.decode(payload, GroupSnapshot)
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of a Raft group", why=str(error)) from error
