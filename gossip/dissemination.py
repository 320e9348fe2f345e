"""The broadcast queue: each node retransmits each update λ·log n times, least-transmitted first.

Source: SWIM (DSN'02) §4.1 (infection-style dissemination); memberlist's `queue.go` for "newer replaces older".
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import ceil, log10
from operator import attrgetter

from gossip.messages import GOSSIP, UPDATE_OVERHEAD_BYTES, Claim, RecordAdvert, Suspect, Update
from mesh.names import NodeId


def transmissions_max(members: int, factor: int) -> int:
    """Return how many times one node sends one update: λ·⌈log10(n + 1)⌉."""
    return factor * ceil(log10(max(1, members) + 1))


_Key = tuple[NodeId, str]


@dataclass(slots=True)
class _Broadcast:
    key: _Key
    encoded: bytes
    order: int  # arrival order
    sent: int = 0
    sort_key: int = field(init=False)  # sort key: fewest transmissions first, then newest first

    def __post_init__(self) -> None:
        self.sort_key = -self.order

    def count_transmission(self) -> None:
        self.sent += 1
        self.sort_key = (self.sent << 48) - self.order


_SORT_KEY = attrgetter("sort_key")


class Dissemination:
    """The queue of gossip updates that this node still has to broadcast.

    Per member it holds at most one alive, suspect or dead message, the confirmations of a suspicion, and one
    announcement of new node metadata.
    """

    def __init__(self) -> None:
        self._broadcasts: dict[_Key, _Broadcast] = {}
        self._confirming: dict[NodeId, list[_Key]] = {}  # confirmations; dropped together with their suspicion
        self._order = 0
        self.deferred = 0
        """Number of times that an update did not fit in a packet and had to wait for the next one."""

    def __len__(self) -> int:
        return len(self._broadcasts)

    def push(self, update: Update) -> None:
        """Queue an update for broadcast, replacing the queued updates that it supersedes."""
        subject = subject_of(update)
        if isinstance(update, RecordAdvert):
            self._put((subject, "record"), update)
            return
        self._supersede(subject)
        self._put((subject, "state"), update)

    def confirm(self, suspect: Suspect) -> None:
        """Queue a confirmation of a suspicion, without replacing the original Suspect message."""
        subject = subject_of(suspect)
        key = (subject, f"confirmed by {suspect.accuser}")
        self._confirming.setdefault(subject, []).append(key)
        self._put(key, suspect)

    def _put(self, key: _Key, update: Update) -> None:
        self._order += 1
        self._broadcasts[key] = _Broadcast(key, GOSSIP.encode(update), self._order)

    def _supersede(self, subject: NodeId) -> None:
        """Drop the queued alive, suspect or dead message about a member, and any confirmations of a suspicion."""
        for key in (*self._confirming.pop(subject, ()), (subject, "state")):
            self._broadcasts.pop(key, None)

    def forget(self, node_id: NodeId) -> None:
        """Drop all queued updates about a removed member."""
        self._supersede(node_id)
        self._broadcasts.pop((node_id, "record"), None)

    def take(self, budget_bytes: int, *, transmissions: int, first: tuple[bytes, ...] = ()) -> tuple[bytes, ...]:
        """Return the encoded updates to piggyback on one packet, and count one transmission for each.

        Args:
            budget_bytes: The limit on their total size, including overhead.
            transmissions: An update leaves the queue after this many sends.
            first: A few encoded updates to put first (Lifeguard's buddy system). They do not count as transmissions.
        """
        taken = list(first)
        budget_bytes -= sum(len(encoded) + UPDATE_OVERHEAD_BYTES for encoded in first)
        for broadcast in sorted(self._broadcasts.values(), key=_SORT_KEY):
            size = len(broadcast.encoded) + UPDATE_OVERHEAD_BYTES
            if size > budget_bytes:
                self.deferred += 1
                continue
            if broadcast.encoded not in taken:
                taken.append(broadcast.encoded)
                budget_bytes -= size
            broadcast.count_transmission()
            if broadcast.sent >= transmissions:
                del self._broadcasts[broadcast.key]
        return tuple(taken)

    def is_broadcasting(self, node_id: NodeId) -> bool:
        """Return whether a liveness update about the member is still queued for broadcast."""
        return (node_id, "state") in self._broadcasts


def subject_of(update: Update) -> NodeId:
    """Return the id of the member that an update is about."""
    if isinstance(update, RecordAdvert):
        return update.node_id
    return update.body.node_id if isinstance(update, Claim) else update.claim.body.node_id
