"""Updates on their way: each is sent λ·log n times by each node that learns it, the least told first.

Source: SWIM (DSN'02) §4.1 (infection-style dissemination); memberlist's `queue.go` for "newer replaces older".
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import ceil, log10
from operator import attrgetter

from gossip.messages import GOSSIP, UPDATE_OVERHEAD_BYTES, Claim, RecordAdvert, Suspect, Update
from mesh.names import NodeId


def transmissions_max(members: int, factor: int) -> int:
    """How often one node sends one update: λ·⌈log10(n + 1)⌉."""
    return factor * ceil(log10(max(1, members) + 1))


_Key = tuple[NodeId, str]


@dataclass(slots=True)
class _Rumour:
    key: _Key
    encoded: bytes
    order: int  # of arrival
    sent: int = 0
    turn: int = field(init=False)  # the least told goes first, and of these the newest

    def __post_init__(self) -> None:
        self.turn = -self.order

    def told(self) -> None:
        self.sent += 1
        self.turn = (self.sent << 48) - self.order


_TURN = attrgetter("turn")


class Dissemination:
    """The updates that this node still has to tell.

    Bounded by what it is about: per member one state with what confirms it, and one record.
    """

    def __init__(self) -> None:
        self._rumours: dict[_Key, _Rumour] = {}
        self._confirming: dict[NodeId, list[_Key]] = {}  # beside an accusation, and superseded with it
        self._order = 0
        self.left_over = 0
        """How often an update had to wait for another packet."""

    def __len__(self) -> int:
        return len(self._rumours)

    def push(self, update: Update) -> None:
        """Tell this from now on; whatever it supersedes is no longer told."""
        subject = subject_of(update)
        if isinstance(update, RecordAdvert):
            self._put((subject, "record"), update)
            return
        self._supersede(subject)
        self._put((subject, "state"), update)

    def confirm(self, suspect: Suspect) -> None:
        """Tell this beside the accusation that it confirms."""
        subject = subject_of(suspect)
        key = (subject, f"confirmed by {suspect.accuser}")
        self._confirming.setdefault(subject, []).append(key)
        self._put(key, suspect)

    def _put(self, key: _Key, update: Update) -> None:
        self._order += 1
        self._rumours[key] = _Rumour(key, GOSSIP.encode(update), self._order)

    def _supersede(self, subject: NodeId) -> None:
        """What is told of its state is no longer true."""
        for key in (*self._confirming.pop(subject, ()), (subject, "state")):
            self._rumours.pop(key, None)

    def forget(self, node_id: NodeId) -> None:
        """Say nothing more about a member: it was removed."""
        self._supersede(node_id)
        self._rumours.pop((node_id, "record"), None)

    def take(self, budget_bytes: int, *, transmissions: int, first: tuple[bytes, ...] = ()) -> tuple[bytes, ...]:
        """Updates for one packet.

        Args:
            budget_bytes: What they may take in all, overhead included.
            transmissions: After so many sends an update is dropped.
            first: Encoded updates that must lead (the buddy system), a few; they count as no transmission.
        """
        taken = list(first)
        budget_bytes -= sum(len(encoded) + UPDATE_OVERHEAD_BYTES for encoded in first)
        for rumour in sorted(self._rumours.values(), key=_TURN):
            size = len(rumour.encoded) + UPDATE_OVERHEAD_BYTES
            if size > budget_bytes:
                self.left_over += 1
                continue
            if rumour.encoded not in taken:
                taken.append(rumour.encoded)
                budget_bytes -= size
            rumour.told()
            if rumour.sent >= transmissions:
                del self._rumours[rumour.key]
        return tuple(taken)

    def telling(self, node_id: NodeId) -> bool:
        """Whether that member's state still has to be told."""
        return (node_id, "state") in self._rumours


def subject_of(update: Update) -> NodeId:
    """The member that an update is about."""
    if isinstance(update, RecordAdvert):
        return update.node_id
    return update.body.node_id if isinstance(update, Claim) else update.claim.body.node_id
