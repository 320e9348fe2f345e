"""Which start of a node this is, and whose memory a replica's messages come from.

A node's memory may be lost, copied or rolled back behind its owner's back. These facts tell the cases apart:
`store_id`, born with the log; the counter of starts, durable before anything is sent; a random nonce of this start; the
thread of starts, whose end both the home and the ledger know; and the place of the home, which no copy shares.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Callable

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import BootMark, Member
from consensus.log.disk import Disk, read_file, replace_file
from consensus.raft.messages import ReplicaMark
from consensus.replica.group_effects import Fenced, PeerFact, PeerFacts, StateMachine
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, FencedError, UpgradeNeeded
from mesh.names import NodeId

BOOT_FILE = "boot"
NONCE_BYTES = 8
FOLLOWS_MAX = 16
"""Starts in a row of which the home does not know whether they were registered; one that forgot more begins anew."""

_MAGIC_STEM = b"fc-boot"
_MAGIC_1 = b"fc-boot1"  # the counter alone
_MAGIC = b"fc-boot2"
_STORED_1 = struct.Struct("<8sQ")
_STORED = struct.Struct("<8sQQB")
_MARK = struct.Struct("<16sQ8s")
_CRC = struct.Struct("<I")


@dataclass(frozen=True, slots=True)
class Start:
    """One start of a node, and what its home remembers of those before it."""

    boot: BootMark
    follows: tuple[BootMark, ...]  # the ledger names one of these, if it names a start of this very memory
    copied: bool  # the home does not lie where it was written: what its original promised since is not in it


def next_start(disk: Disk, store_id: bytes, random_bytes: Callable[[int], bytes], *, place: int = 0) -> Start:
    """Count this start, durably, and name it.

    Args:
        disk: The folder that holds the counter: the home itself, not the log's folder.
        store_id: The log's.
        random_bytes: Where the nonce comes from.
        place: A number that a copy of the home has another of.

    Raises:
        DamagedError: The counter is unreadable. It is not begun anew: a lower one would look like an old copy.
        UpgradeNeeded: A newer program wrote it.
    """
    counter, written_at, follows = _load(disk) if BOOT_FILE in disk.list() else (0, place, ())
    written_at = written_at or place  # an older version did not note it
    boot = BootMark(store_id, counter + 1, random_bytes(NONCE_BYTES))
    # The first is the one that was surely registered; of the others it is not known.
    kept = (*follows[:1], *follows[1:][-(FOLLOWS_MAX - 2) :], boot)
    _save(disk, boot.counter, written_at, kept)
    return Start(boot, follows, copied=written_at != place)


def boot_counter(disk: Disk) -> int:
    """Return the counter of the last start, or 0 if there was none. Raises as `next_start` does."""
    return _load(disk)[0] if BOOT_FILE in disk.list() else 0


def next_boot(disk: Disk, store_id: bytes, random_bytes: Callable[[int], bytes]) -> BootMark:
    """`next_start` for who looks at nothing but its name."""
    return next_start(disk, store_id, random_bytes).boot


def note_registered(disk: Disk, boot: BootMark, *, place: int = 0) -> None:
    """The ledger names this start: the next one follows on it alone, and the home belongs where it lies."""
    _save(disk, boot.counter, place, (boot,))


def _load(disk: Disk) -> tuple[int, int, tuple[BootMark, ...]]:
    payload = read_file(disk, BOOT_FILE)
    packed, crc = payload[: -_CRC.size], payload[-_CRC.size :]
    if crc == _CRC.pack(zlib.crc32(packed)):
        if packed.startswith(_MAGIC_STEM) and packed[:8] not in (_MAGIC_1, _MAGIC):
            raise UpgradeNeeded(
                "the boot counter was written by a newer version of freecloud", hint="upgrade this node"
            )
        if packed[:8] == _MAGIC_1 and len(packed) == _STORED_1.size:
            return _STORED_1.unpack(packed)[1], 0, ()
        if packed[:8] == _MAGIC and len(packed) >= _STORED.size:
            _, counter, place, count = _STORED.unpack_from(packed)
            if len(packed) == _STORED.size + count * _MARK.size:
                marks = _MARK.iter_unpack(packed[_STORED.size :])
                return counter, place, tuple(BootMark(*mark) for mark in marks)
    raise DamagedError(
        "the boot counter is damaged",
        why=f"file {BOOT_FILE}",
        hint="move this file and the log directory away; the node will resync from the other nodes",
        code="damaged.boot",
    )


def _save(disk: Disk, counter: int, place: int, follows: tuple[BootMark, ...]) -> None:
    packed = _STORED.pack(_MAGIC, counter, place, len(follows))
    packed += b"".join(_MARK.pack(mark.store_id, mark.counter, mark.nonce) for mark in follows)
    replace_file(disk, BOOT_FILE, packed + _CRC.pack(zlib.crc32(packed)))


def mark_of(node_id: NodeId, boot: BootMark, follows: tuple[BootMark, ...] = ()) -> ReplicaMark:
    """How this start signs its Raft messages; `follows`: as in `Start`, for whoever judges whether it remembers."""
    thread = tuple((mark.counter, mark.nonce) for mark in follows if mark.store_id == boot.store_id)
    return ReplicaMark(node_id, boot.store_id, boot.counter, boot.nonce, thread)


def peer_facts(machine: StateMachine) -> PeerFacts:
    """What the ledger says of each node's memory, for the group's Raft replica."""
    assert isinstance(machine, LedgerState), "only the ledger knows members"

    made: dict[NodeId, tuple[Member, PeerFact]] = {}  # asked after each entry, and seldom another

    def fact_of(node_id: NodeId) -> PeerFact | None:
        member = machine.members.get(node_id)
        if member is None:
            return None
        known = made.get(node_id)
        if known is None or known[0] is not member:
            fact = PeerFact(mark_of(node_id, member.boot), may_vote=not member.relearn)
            known = made[node_id] = (member, fact)
        return known[1]

    return fact_of


class Doubt:
    """This node's own doubt about its memory: a copied home has not what its original promised since.

    As long as there is any, it takes no part in the group: it copies, and promises nothing. Either the mesh has it
    begin anew, or its owner opens an epoch from it.
    """

    def __init__(self, me: NodeId, *, doubted: bool) -> None:
        self._me = me
        self.doubted = doubted

    def peer_facts(self, machine: StateMachine) -> PeerFacts:
        """`peer_facts`, and the doubt about this node."""
        known = peer_facts(machine)

        def fact_of(node_id: NodeId) -> PeerFact | None:
            if node_id != self._me or not self.doubted:
                return known(node_id)
            return PeerFact(ReplicaMark(node_id, b"", 0, b""), may_vote=False)  # another memory than this one

        return fact_of


def fenced_error(event: Fenced) -> FencedError:
    """How a fence is told: `fenced.clone` ends the node, after `fenced.diverged` it begins anew with an empty log."""
    if event.is_replaced:
        return FencedError(
            "another copy of this node has taken its place",
            why=event.why,
            hint="run each state directory on one machine only: delete the copy, or join with an empty directory",
            code="fenced.clone",
        )
    return FencedError(
        "this node's Raft state has diverged from the mesh",
        why=event.why,
        hint="the state is moved to lost+found, and the node resyncs from the other nodes",
        code="fenced.diverged",
    )
