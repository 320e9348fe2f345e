"""The cluster state's authoritative list of the Raft groups that replicate the file store's object index.

One entry creates a group and names all its initial voters, so every node starts from the same state and the founder
never acknowledges a write alone. After that, the group's own log determines its voters.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.groups import SLOTS
from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, done, missing, refused
from consensus.replica.epochs import EPOCH_MARK_BITS, epoch_of
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec

PART = "groups"


SLOT_BITS = 8

DIRECTORY = Codec()

Stores = tuple[tuple[NodeId, bytes], ...]
"""Sorted pairs of a node id and the id of that node's Raft log store."""


@DIRECTORY.message("groups.found")
@dataclass(frozen=True, slots=True)
class FoundGroup:
    """The entry that creates the Raft group for one slot (shard) of the object index, unless it has one."""

    slot: int
    voters: Stores
    main: NodeId | None = added(31, None)


@DIRECTORY.message("groups.note-epoch")
@dataclass(frozen=True, slots=True)
class NoteEpoch:
    """The entry that records a Raft group's new epoch (generation) after a forced recovery from quorum loss.

    Nodes still in an older epoch may only copy the log, without voting, until they have caught up.
    """

    slot: int
    epoch: int


@dataclass(frozen=True, slots=True)
class GroupRecord:
    """The cluster state's record of one of the object index's Raft groups: its id, first voters and last recovery."""

    slot: int
    number: int  # used in logs and messages; differs from that of a group created in an abandoned epoch
    voters: Stores  # the initial voters
    founder: NodeId
    epoch: int
    main: NodeId | None = added(31, None)  # of the initial voters


@DIRECTORY.message("groups.directory")
@dataclass(frozen=True, slots=True)
class DirectorySnapshot:
    groups: tuple[GroupRecord, ...]  # by slot


def for_directory(change: FoundGroup | NoteEpoch) -> ForPart:
    """Wrap a change to the list of Raft groups in an entry for the cluster state's Raft log."""
    return ForPart(PART, DIRECTORY.encode(change))


class Directory:
    """The sub-state-machine that lists the object index's Raft groups; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self) -> None:
        self._groups: dict[int, GroupRecord] = {}
        self.groups: Mapping[int, GroupRecord] = MappingProxyType(self._groups)
        """The index groups' records, by slot."""

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = DIRECTORY.decode(payload)
        except ProtocolError as error:  # deterministic on every node; this version never writes such an entry
            return refused("unreadable", "this entry about groups cannot be read", str(error))
        match change:
            case FoundGroup(slot=slot, voters=voters, main=main) if slot in SLOTS and voters:
                mark = epoch_of(context.term) % (1 << EPOCH_MARK_BITS) >> 1  # 0 in the first epoch
                record = GroupRecord(slot, mark << SLOT_BITS | slot, voters, context.proposer, 1, main)
                self._groups.setdefault(slot, record)
                return done()
            case NoteEpoch(slot=slot, epoch=epoch):
                if slot not in self._groups:
                    return missing(f"no group {slot}")
                self._groups[slot] = replace(self._groups[slot], epoch=max(epoch, self._groups[slot].epoch))
                return done()
        return refused("unreadable", f"this {type(change).__name__} changes nothing")

    def snapshot(self, at: int = 0) -> bytes:
        records = tuple(record for _, record in sorted(self._groups.items()))
        return DIRECTORY.encode(DirectorySnapshot(records)) if records else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        records = _read(payload)
        self._groups.clear()
        self._groups.update({record.slot: record for record in records})


def _read(payload: bytes) -> tuple[GroupRecord, ...]:
    try:
        return DIRECTORY.decode(payload, DirectorySnapshot).groups if payload else ()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the Raft group directory", why=str(error)) from error
