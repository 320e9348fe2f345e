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
        has_room: Whether it may receive partitions that it did not hold before.
        share: How many partitions it should hold.
    """

    zone: int
    has_room: bool
    share: int


class Exchange:
    """Rebalances an assignment of partition copies to nodes.

    Args:
        targets: The nodes in a deterministic order, followed by the virtual nodes that hold missing copies.
        held: The partitions that each node holds.
        original: The partitions that each node originally held; returning one of them needs no copying.
        zone_limit: How many copies of one partition a zone may hold.
    """

    def __init__(
        self, targets: Sequence[NodeTarget], held: Sequence[Bits], original: Sequence[Bits], zone_limit: int
    ) -> None:
        self.held = list(held)
        self._targets = targets
        self._original = original
        self._excess = [bits.bit_count() - target.share for target, bits in zip(targets, held, strict=True)]
        self._random = 0
        zones = {target.zone for target in targets if target.zone != NO_ZONE}
        self._full = zone_limit - 1
        copies = sum(target.zone == NO_ZONE for target in targets)
        self._zone_copies = {zone: [0] * copies for zone in zones}  # [i]: partitions with more than i copies there
        for target, bits in zip(targets, held, strict=True):
            if target.zone != NO_ZONE:
                _enter(self._zone_copies[target.zone], bits)

    def run(self) -> None:
        """Reassign partition copies until no node above its target count can pass one to a node below its target."""
        self._directly()
        for _ in range(CHAINS_MAX):
            chain = self._chain()
            if not chain:
                return
            for source, target in chain:
                partitions = self._movable(source, target)
                if not partitions:
                    break  # an earlier step moved the partition that this one needs; search again
                self._move(source, target, partitions)

    def fill(self) -> None:
        """Assign each partition copy that has no node yet, exceeding nodes' targets or zone limits if necessary.

        Such copies remain only when the nodes that should take them are full.
        """
        for gap, target in enumerate(self._targets):
            while target.zone == NO_ZONE and self._place_anywhere(gap):
                pass

    def _place_anywhere(self, gap: int) -> bool:
        for limit in range(self._full, len(next(iter(self._zone_copies.values()), ()))):
            self._full = limit
            able = [node for node in range(len(self._targets)) if self._movable(gap, node)]
            if able:
                target = min(able, key=lambda node: (self._excess[node], node))
                self._move(gap, target, self._movable(gap, target))
                return True
        return False

    def _directly(self) -> None:
        """Move one partition at a time from the node furthest over its share to the node furthest under it."""
        open_targets = {node for node, excess in enumerate(self._excess) if excess < 0}
        while open_targets:
            target = min(open_targets, key=lambda node: (self._excess[node], node))
            for source in self._sources():
                partitions = self._movable(source, target)
                if partitions:
                    self._move(source, target, partitions)
                    break
            else:
                open_targets.discard(target)
            if self._excess[target] >= 0:
                open_targets.discard(target)

    def _sources(self) -> list[int]:
        """Return the nodes that hold more partitions than their target.

        Placeholder nodes for unassigned copies come first, because a missing copy is worse than an imbalance.
        """
        found = [node for node, excess in enumerate(self._excess) if excess > 0]
        return sorted(found, key=lambda node: (self._targets[node].zone != NO_ZONE, -self._excess[node], node))

    def _chain(self) -> list[tuple[int, int]]:
        """Return the shortest chain of (from, to) partition moves from an overloaded node to an underloaded one."""
        sources = self._sources()
        came_from = dict.fromkeys(sources, -1)
        waiting = deque(sources)
        while waiting:
            source = waiting.popleft()
            for target in range(len(self._targets)):
                if target in came_from or not self._movable(source, target):
                    continue
                came_from[target] = source
                if self._excess[target] < 0:
                    return list(_links(came_from, target))
                waiting.append(target)
        return []

    def _movable(self, source: int, target: int) -> Bits:
        """Return the partitions that `source` could move to `target`, narrowed to those that need the least copying."""
        to = self._targets[target]
        if to.zone == NO_ZONE:
            return 0
        found = self.held[source] & ~self.held[target]
        if to.zone != self._targets[source].zone:
            found &= ~self._zone_copies[to.zone][self._full]
        returned = found & self._original[target]
        if returned or not to.has_room:
            return returned
        return found & ~self._original[source] or found

    def _move(self, source: int, target: int, partitions: Bits) -> None:
        """Move one of `partitions` from `source` to `target`.

        A deterministic linear congruential generator picks which. In any regular order the same few nodes would share
        the same partitions, and would do all the copying when one of them fails.
        """
        self._random = (self._random * 1_664_525 + 1_013_904_223) % (1 << 32)
        start = self._random * PARTITIONS >> 32
        partition = _first(partitions >> start << start or partitions)
        self.held[source] ^= partition
        self.held[target] ^= partition
        self._excess[source] -= 1
        self._excess[target] += 1
        if self._targets[source].zone != NO_ZONE:
            _leave(self._zone_copies[self._targets[source].zone], partition)
        _enter(self._zone_copies[self._targets[target].zone], partition)


def _first(partitions: Bits) -> Bits:
    return partitions & -partitions


def _links(came_from: dict[int, int], last: int) -> Iterator[tuple[int, int]]:
    """Yield the (from, to) node pairs of the chain of partition moves that ends at `last`, in reverse order."""
    while came_from[last] != -1:
        yield came_from[last], last
        last = came_from[last]


def _enter(levels: list[Bits], partitions: Bits) -> None:
    for level, bits in enumerate(levels):
        levels[level] = bits | partitions
        partitions &= bits


def _leave(levels: list[Bits], partitions: Bits) -> None:
    for level in reversed(range(len(levels))):
        bits = levels[level]
        levels[level] = bits & ~partitions
        partitions &= ~bits
