"""The partition table: each partition's current holders and, during a move, its incoming replicas.

A partition has at most one move at a time. During it, a write needs a quorum of both the old and the new holders. The
move can therefore be `finished` or `abandoned` without losing an acknowledged write.

A request for a partition carries the layout `version` that the caller used to choose the node:

- If it is older than the partition's (`Layout.accepts` is false), the node refuses and names the required version. The
  caller catches up to it and retries once.
- If it is newer than the node's own layout, the node catches up before it answers.

Partitions whose placement is unchanged keep serving callers with older tables, so a membership change does not fail
requests for data that stays in place.

Source: joint quorums as in Raft's joint consensus (thesis §4.3); a centrally computed table as in Garage
(`doc/book/design/internals.md`, "Layout").
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import replace

from mesh.dataclass import dataclass
from mesh.names import NodeId

PARTITION_BITS = 10
PARTITIONS = 1 << PARTITION_BITS
"""Enough partitions to balance twenty nodes within a percent, and few enough that the table is one small record."""

COPIES = 3
"""The replication factor. A partition's copies are spread over as many zones as possible."""

Indexes = tuple[int, ...]
"""Indexes into `Layout.nodes`, ascending."""


def partition_of(key: bytes) -> int:
    """Return a key's partition: the first ten bits of its hash. This mapping must never change.

    The ring has 1,024 equal arcs. Random tokens would make the longest arc seven times the mean, and are only useful
    when the ring also selects the nodes, which the table does here.

    Args:
        key: Any bytes; similar keys are spread evenly.
    """
    digest = hashlib.blake2b(key, digest_size=8, person=b"freecloud-ring").digest()
    return int.from_bytes(digest, "big") >> (64 - PARTITION_BITS)


@dataclass(frozen=True, slots=True)
class Place:
    """The placement of one partition.

    Args:
        holders: The nodes that hold it now.
        incoming: The nodes that will hold it after its move, including those that stay; empty unless it is moving.
        since: The layout version at which this placement began. Removing a holder during a move changes it, so a node
            rechecks it before reporting the move as complete.
    """

    holders: Indexes
    incoming: Indexes
    since: int


@dataclass(frozen=True, slots=True)
class Layout:
    """The partition table at one version.

    Args:
        version: Incremented whenever any placement changes.
        nodes: The sorted node ids that placements refer to by index.
        places: The placement of each partition.
        members_hash: A hash of the members that the table was computed for; empty once a move was abandoned.

    Raises:
        ValueError: A node index is out of range, or the number of placements is wrong.
    """

    version: int
    nodes: tuple[NodeId, ...]
    places: tuple[Place, ...]
    members_hash: bytes

    def __post_init__(self) -> None:
        if len(self.places) != PARTITIONS:
            raise ValueError(f"{len(self.places)} partitions and not {PARTITIONS}")
        named = {index for place in self.places for index in (*place.holders, *place.incoming)}
        if named and not 0 <= min(named) <= max(named) < len(self.nodes):
            raise ValueError("a partition lies on a node that the layout does not name")

    def holders(self, partition: int) -> tuple[NodeId, ...]:
        """Return the nodes that store a partition now; fewer than the replication factor in a small cluster."""
        return self._node_ids(self.places[partition].holders)

    def incoming(self, partition: int) -> tuple[NodeId, ...]:
        """Return the nodes that will hold a partition after its move; empty unless it is moving."""
        return self._node_ids(self.places[partition].incoming)

    def all_holders(self, partition: int) -> tuple[NodeId, ...]:
        """Return all nodes that take a partition's writes and may serve its reads, current holders first."""
        place = self.places[partition]
        return self._node_ids(place.holders + tuple(index for index in place.incoming if index not in place.holders))

    def moving(self) -> dict[int, int]:
        """Return the moving partitions in ascending order, each with the version at which its move began."""
        return {partition: place.since for partition, place in enumerate(self.places) if place.incoming}

    def accepts(self, partition: int, version: int) -> bool:
        """Return whether a caller with this layout version knows the partition's current placement."""
        return version >= self.places[partition].since

    def is_written(self, partition: int, acknowledged: Collection[NodeId]) -> bool:
        """Return whether a write was acknowledged by a majority of the nodes that store the partition.

        While the partition is moving, a majority of its destination nodes is required too.
        """
        sides = [side for side in (self.holders(partition), self.incoming(partition)) if side]
        return bool(sides) and all(sum(node in acknowledged for node in side) > len(side) // 2 for side in sides)

    def finished(self, moves: Mapping[int, int]) -> Layout:
        """Return the layout with these moves completed, so that the incoming replicas become the holders.

        Args:
            moves: Maps each partition to the `Place.since` of its move. Superseded moves are ignored.
        """
        return self._ended({partition: (since, self.places[partition].incoming) for partition, since in moves.items()})

    def abandoned(self, moves: Mapping[int, int]) -> Layout:
        """Return the layout with these moves cancelled, so that the current holders keep the partitions.

        Args:
            moves: As for `finished`.
        """
        ended = self._ended({partition: (since, self.places[partition].holders) for partition, since in moves.items()})
        return self if ended is self else replace(ended, members_hash=b"")

    def _ended(self, moves: Mapping[int, tuple[int, Indexes]]) -> Layout:
        version = self.version + 1
        places = list(self.places)
        for partition, (since, holders) in moves.items():
            if places[partition].incoming and places[partition].since == since:
                places[partition] = Place(holders, (), version)
        ended = tuple(places)
        return self if ended == self.places else replace(self, version=version, places=ended)

    def _node_ids(self, indexes: Indexes) -> tuple[NodeId, ...]:
        return tuple([self.nodes[index] for index in indexes])
