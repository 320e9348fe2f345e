"""The table of partitions: which nodes hold each, which will once it has moved, and how a move ends.

A partition moves in one transition at a time. While it moves, what is written needs a quorum of those who hold it and
one of those who will, so that the move may end either way: `finished` when the new holders have everything, `abandoned`
when they never will. Either way nothing that was acknowledged is missing from the holders that remain.

Whoever asks a node for a partition sends the `version` of the layout by which it chose that node. The node compares:

- the caller's version is older than the partition's (`Layout.accepts` is false): refuse, and name the version needed.
  The caller reads the ledger up to there and asks again, once.
- the caller's version is newer than the node's own layout: the node reads the ledger up to there before it answers.

Partitions whose place did not change since go on serving callers with older tables: a change of the members fails
nobody who asks for what stays where it is.

Source: joint quorums as in Raft's joint consensus (thesis §4.3); a table computed by one and followed by all as in
Garage (`doc/book/design/internals.md`, "Layout").
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import replace

from mesh.dataclass import dataclass
from mesh.names import NodeId

PARTITION_BITS = 10
PARTITIONS = 1 << PARTITION_BITS
"""So many that twenty nodes balance to a percent, and so few that the whole table is one small record."""

COPIES = 3
"""Of each partition, in as many zones as there are."""

Indexes = tuple[int, ...]
"""Places in `Layout.nodes`, ascending."""


def partition_of(key: bytes) -> int:
    """The partition in which a key lies, for ever: the first ten bits of its hash.

    The ring is cut into 1,024 equal arcs. Random tokens, of which the nearest would take the key, give arcs of which
    the longest is seven times the mean; they are for rings that find the nodes too, and here the table does that.

    Args:
        key: Any bytes; keys that are alike fall far apart.
    """
    digest = hashlib.blake2b(key, digest_size=8, person=b"freecloud-ring").digest()
    return int.from_bytes(digest, "big") >> (64 - PARTITION_BITS)


@dataclass(frozen=True, slots=True)
class Place:
    """Where one partition lies.

    Args:
        holders: Who holds it now.
        heirs: Who will hold it once it has moved, those who stay among them; empty unless it moves.
        since: The layout's version with which this place began. A holder that is removed during a move makes it another
            place: who moves the partition looks here again before it says that the move has ended.
    """

    holders: Indexes
    heirs: Indexes
    since: int


@dataclass(frozen=True, slots=True)
class Layout:
    """The whole table at one version.

    Args:
        version: Raised by each change of any place.
        nodes: Those that the places name by their index, sorted.
        places: One for each partition.
        made_for: Tells the members that it was computed for from others; empty once a move was abandoned.

    Raises:
        ValueError: A place names nobody, or there are too few or too many places.
    """

    version: int
    nodes: tuple[NodeId, ...]
    places: tuple[Place, ...]
    made_for: bytes

    def __post_init__(self) -> None:
        if len(self.places) != PARTITIONS:
            raise ValueError(f"{len(self.places)} partitions and not {PARTITIONS}")
        named = {index for place in self.places for index in (*place.holders, *place.heirs)}
        if named and not 0 <= min(named) <= max(named) < len(self.nodes):
            raise ValueError("a partition lies on a node that the layout does not name")

    def holders(self, partition: int) -> tuple[NodeId, ...]:
        """Who holds this partition now: fewer than the copies wanted is a debt, to be paid when the mesh grows."""
        return self._named(self.places[partition].holders)

    def heirs(self, partition: int) -> tuple[NodeId, ...]:
        """Who will hold it once it has moved; empty unless it moves."""
        return self._named(self.places[partition].heirs)

    def asked(self, partition: int) -> tuple[NodeId, ...]:
        """Everyone who takes writes for it and may answer reads; first those who have all of it."""
        place = self.places[partition]
        return self._named(place.holders + tuple(index for index in place.heirs if index not in place.holders))

    def moving(self) -> dict[int, int]:
        """The partitions that move, ascending, each with the version in which its move began."""
        return {partition: place.since for partition, place in enumerate(self.places) if place.heirs}

    def accepts(self, partition: int, version: int) -> bool:
        """Whether a caller with the table of this version knows who holds the partition now."""
        return version >= self.places[partition].since

    def is_written(self, partition: int, acknowledged: Collection[NodeId]) -> bool:
        """Whether a write that these nodes have is safe: a quorum of the holders and, while it moves, of the heirs."""
        sides = [side for side in (self.holders(partition), self.heirs(partition)) if side]
        return bool(sides) and all(sum(node in acknowledged for node in side) > len(side) // 2 for side in sides)

    def finished(self, moves: Mapping[int, int]) -> Layout:
        """The layout after heirs have all that the holders had: they are the holders now.

        Args:
            moves: Each partition that has moved, with the `Place.since` of that move. Word of an older move comes too
                late and changes nothing.
        """
        return self._ended({partition: (since, self.places[partition].heirs) for partition, since in moves.items()})

    def abandoned(self, moves: Mapping[int, int]) -> Layout:
        """The layout after moves were given up because their heirs are out of reach: the holders keep the partitions.

        Args:
            moves: As for `finished`.
        """
        ended = self._ended({partition: (since, self.places[partition].holders) for partition, since in moves.items()})
        return self if ended is self else replace(ended, made_for=b"")

    def _ended(self, moves: Mapping[int, tuple[int, Indexes]]) -> Layout:
        version = self.version + 1
        places = list(self.places)
        for partition, (since, holders) in moves.items():
            if places[partition].heirs and places[partition].since == since:
                places[partition] = Place(holders, (), version)
        ended = tuple(places)
        return self if ended == self.places else replace(self, version=version, places=ended)

    def _named(self, indexes: Indexes) -> tuple[NodeId, ...]:
        return tuple([self.nodes[index] for index in indexes])
