"""Reassigns partition copies between nodes until each holds its share, with as few moves as possible.

A node's partitions are the bits of one integer, so finding what one node could give another takes three operations on
1,024 bits. A missing copy is held by a *gap*, a virtual node whose share is zero. Filling, repairing and balancing a
table are then the same operation: nodes over their share give to nodes under it. Most transfers are direct. Where zone
limits or an existing copy forbid that, the shortest chain through other nodes is used.

Source: augmenting paths, Ford and Fulkerson (1956), on a graph whose vertices are the nodes; Garage finds its layout by
a flow too (`src/rpc/layout/version.rs`), over partitions, zones and nodes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

from consensus.layout.table import PARTITIONS
from mesh.dataclass import dataclass

Bits = int
"""A set of partitions, one bit each."""

ALL: Bits = (1 << PARTITIONS) - 1
NO_ZONE = -1

CHAINS_MAX = PARTITIONS
"""Most augmenting paths per rebalance. Each places one copy and few are needed, so more would indicate a cycle."""


@dataclass(frozen=True, slots=True)
class NodeTarget:
    """A node's constraints and target share during rebalancing.

    Args:
        zone: Its zone's number; `NO_ZONE` for a virtual node that holds missing copies.
        takes: Whether it may receive partitions that it did not hold before.
        share: How many partitions it should hold.
    """

    zone: int
    takes: bool
    share: int


class Exchange:
    """Rebalances an assignment of partition copies to nodes.

    Args:
        takers: The nodes in a deterministic order, followed by the virtual nodes that hold missing copies.
        held: The partitions that each node holds.
        was: The partitions that each node originally held; returning one of them needs no copying.
        zone_limit: How many copies of one partition a zone may hold.
    """

    def __init__(
        self, takers: Sequence[NodeTarget], held: Sequence[Bits], was: Sequence[Bits], zone_limit: int
    ) -> None:
        self.held = list(held)
        self._takers = takers
        self._was = was
        self._excess = [bits.bit_count() - taker.share for taker, bits in zip(takers, held, strict=True)]
        self._draw = 0
        zones = {taker.zone for taker in takers if taker.zone != NO_ZONE}
        self._full = zone_limit - 1
        copies = sum(taker.zone == NO_ZONE for taker in takers)
        self._crowds = {zone: [0] * copies for zone in zones}  # [i]: partitions with more than i copies there
        for taker, bits in zip(takers, held, strict=True):
            if taker.zone != NO_ZONE:
                _enter(self._crowds[taker.zone], bits)

    def run(self) -> None:
        """Reassign partition copies until no node above its target count can pass one to a node below its target."""
        self._directly()
        for _ in range(CHAINS_MAX):
            chain = self._chain()
            if not chain:
                return
            for giver, taker in chain:
                partitions = self._could_give(giver, taker)
                if not partitions:
                    break  # an earlier step moved the partition that this one needs; search again
                self._give(giver, taker, partitions)

    def fill(self) -> None:
        """Assign each partition copy that has no node yet, exceeding nodes' targets or zone limits if necessary.

        Such copies remain only when the nodes that should take them are full.
        """
        for gap, taker in enumerate(self._takers):
            while taker.zone == NO_ZONE and self._give_anywhere(gap):
                pass

    def _give_anywhere(self, gap: int) -> bool:
        for limit in range(self._full, len(next(iter(self._crowds.values()), ()))):
            self._full = limit
            able = [node for node in range(len(self._takers)) if self._could_give(gap, node)]
            if able:
                taker = min(able, key=lambda node: (self._excess[node], node))
                self._give(gap, taker, self._could_give(gap, taker))
                return True
        return False

    def _directly(self) -> None:
        """Move one partition at a time from the node furthest over its share to the node furthest under it."""
        open_takers = {node for node, excess in enumerate(self._excess) if excess < 0}
        while open_takers:
            taker = min(open_takers, key=lambda node: (self._excess[node], node))
            for giver in self._givers():
                partitions = self._could_give(giver, taker)
                if partitions:
                    self._give(giver, taker, partitions)
                    break
            else:
                open_takers.discard(taker)
            if self._excess[taker] >= 0:
                open_takers.discard(taker)

    def _givers(self) -> list[int]:
        """Return the nodes that hold more partitions than their target.

        Placeholder nodes for unassigned copies come first, because a missing copy is worse than an imbalance.
        """
        found = [node for node, excess in enumerate(self._excess) if excess > 0]
        return sorted(found, key=lambda node: (self._takers[node].zone != NO_ZONE, -self._excess[node], node))

    def _chain(self) -> list[tuple[int, int]]:
        """Return the shortest chain of (from, to) partition moves from an overloaded node to an underloaded one."""
        givers = self._givers()
        came_from = dict.fromkeys(givers, -1)
        waiting = deque(givers)
        while waiting:
            giver = waiting.popleft()
            for taker in range(len(self._takers)):
                if taker in came_from or not self._could_give(giver, taker):
                    continue
                came_from[taker] = giver
                if self._excess[taker] < 0:
                    return list(_links(came_from, taker))
                waiting.append(taker)
        return []

    def _could_give(self, giver: int, taker: int) -> Bits:
        """Return the partitions that `giver` could move to `taker`, narrowed to those that need the least copying."""
        to = self._takers[taker]
        if to.zone == NO_ZONE:
            return 0
        found = self.held[giver] & ~self.held[taker]
        if to.zone != self._takers[giver].zone:
            found &= ~self._crowds[to.zone][self._full]
        returned = found & self._was[taker]
        if returned or not to.takes:
            return returned
        return found & ~self._was[giver] or found

    def _give(self, giver: int, taker: int, partitions: Bits) -> None:
        """Move one of `partitions` from `giver` to `taker`.

        A deterministic linear congruential generator picks which. In any regular order the same few nodes would share
        the same partitions, and would do all the copying when one of them fails.
        """
        self._draw = (self._draw * 1_664_525 + 1_013_904_223) % (1 << 32)
        start = self._draw * PARTITIONS >> 32
        partition = _first(partitions >> start << start or partitions)
        self.held[giver] ^= partition
        self.held[taker] ^= partition
        self._excess[giver] -= 1
        self._excess[taker] += 1
        if self._takers[giver].zone != NO_ZONE:
            _leave(self._crowds[self._takers[giver].zone], partition)
        _enter(self._crowds[self._takers[taker].zone], partition)


def _first(partitions: Bits) -> Bits:
    return partitions & -partitions


def _links(came_from: dict[int, int], last: int) -> Iterator[tuple[int, int]]:
    """Yield the (from, to) node pairs of the chain of partition moves that ends at `last`, in reverse order."""
    while came_from[last] != -1:
        yield came_from[last], last
        last = came_from[last]


def _enter(crowd: list[Bits], partitions: Bits) -> None:
    for level, bits in enumerate(crowd):
        crowd[level] = bits | partitions
        partitions &= bits


def _leave(crowd: list[Bits], partitions: Bits) -> None:
    for level in reversed(range(len(crowd))):
        bits = crowd[level]
        crowd[level] = bits & ~partitions
        partitions &= ~bits
