"""Which groups there are: a part of the ledger, which stays the only authority.

A group is founded by one entry that names all its first voters, so that every node can begin with the same state and
nothing is ever acknowledged by a founder alone. From then on its own log says who votes.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, done, missing, refused
from consensus.replica.epochs import EPOCH_MARK_BITS, epoch_of
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec

PART = "groups"

GROUPS_LEVEL = 9
"""Of a mesh whose nodes all know what this is."""

SLOTS = range(1, 17)
"""The groups that there can be; the ledger is 0."""

SLOT_BITS = 8

DIRECTORY = Codec()

Stores = tuple[tuple[NodeId, bytes], ...]
"""Nodes, each with the id of its log; sorted."""


@DIRECTORY.message("groups.found")
@dataclass(frozen=True, slots=True)
class FoundGroup:
    """Changes nothing if there is one in this slot."""

    slot: int
    voters: Stores


@DIRECTORY.message("groups.note-epoch")
@dataclass(frozen=True, slots=True)
class NoteEpoch:
    """The group goes on without a lost majority: who returns from an older epoch only copies."""

    slot: int
    epoch: int


@dataclass(frozen=True, slots=True)
class GroupRecord:
    """What the ledger knows of one."""

    slot: int
    number: int  # in logs and messages; one that was founded in a history that was given up has another
    voters: Stores  # the first ones
    founder: NodeId
    epoch: int


@DIRECTORY.message("groups.directory")
@dataclass(frozen=True, slots=True)
class DirectorySnapshot:
    groups: tuple[GroupRecord, ...]  # by slot


def for_directory(change: FoundGroup | NoteEpoch) -> ForPart:
    """The ledger's entry that carries it."""
    return ForPart(PART, DIRECTORY.encode(change))


class Directory:
    """The agreed directory at one moment; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self) -> None:
        self._groups: dict[int, GroupRecord] = {}
        self.groups: Mapping[int, GroupRecord] = MappingProxyType(self._groups)
        """By slot."""

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = DIRECTORY.decode(payload)
        except ProtocolError as error:  # the same on every node; it was never written by this program
            return refused("unreadable", "this entry about groups cannot be read", str(error))
        match change:
            case FoundGroup(slot=slot, voters=voters) if slot in SLOTS and voters:
                mark = epoch_of(context.term) % (1 << EPOCH_MARK_BITS) >> 1  # 0 in the first epoch
                self._groups.setdefault(slot, GroupRecord(slot, mark << SLOT_BITS | slot, voters, context.proposer, 1))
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
