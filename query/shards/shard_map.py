"""The Raft-replicated record of which nodes or external servers store each shard, and how current they are."""

from __future__ import annotations

from collections.abc import Iterable

from consensus.layout.table import PARTITIONS
from mesh.dataclass import dataclass
from mesh.versioned import Codec, Limits

SHARD_MAP = Codec(Limits(total_bytes_max=4 * 1024 * 1024))
"""Large enough for every map within the limits of `transitions`."""

INSTANCE_PREFIX = "pg:"
"""A holder's id is a node's id, or this prefix and the name of an attached PostgreSQL instance."""


@dataclass(frozen=True, slots=True)
class Holder:
    """The shard map's record of a node or external server that stores shards, with its last reported progress."""

    id: str
    as_of: int = 0  # it has a durable copy of all changes up to this log index; it falls if the file is lost
    lacking: tuple[int, ...] = ()  # shards that the map gives it, and of which it has no complete copy
    problem: str = ""
    weight: int = 0  # the capacity in MiB that the shards were divided by


@dataclass(frozen=True, slots=True)
class Place:
    """The placement of one shard: the servers that store or are receiving it, as indexes into `ShardMap.holders`."""

    holders: tuple[int, ...] = ()  # with a complete copy
    target: tuple[int, ...] = ()  # during a move, the incoming holders and those that stay for now; else empty
    floor: int = 0  # changes up to this index may have left the buffer; 0: the buffer has the whole shard


@dataclass(frozen=True, slots=True)
class NamedShard:
    """A user-named shard and its placement. A table's `shard_map` option assigns shard key values to it by name."""

    number: int  # `keys.named_shard`
    name: str
    place: Place = Place()
    pinned: tuple[str, ...] = ()  # holder ids; empty: any


@dataclass(frozen=True, slots=True)
class ExtraCopy:
    """The last reported progress of a part-time node's extra copies. It is only shown, and decides nothing."""

    id: str
    as_of: int = 0
    lacking: tuple[int, ...] = ()  # shards whose copy was not current to `as_of`
    problem: str = ""


@SHARD_MAP.message("shards.map", version=2, upgrades={1: lambda fields: [*fields, [], 0]})
@dataclass(frozen=True, slots=True)
class ShardMap:
    """The placement and replication progress of all shards, as of one Raft log index."""

    version: int = 0  # the index of the last change to anything but `horizon`, floors and the holders' reports
    horizon: int = 0  # a transaction that began below this index cannot commit; holders copy up to it
    holders: tuple[Holder, ...] = ()
    places: tuple[Place, ...] = (Place(),) * PARTITIONS
    named: tuple[NamedShard, ...] = ()
    extras: tuple[ExtraCopy, ...] = ()
    reverted_at: int = 0  # the last entry that replaced the holders of shards by an older copy

    def place(self, shard: int) -> Place:
        if shard < PARTITIONS:
            return self.places[shard]
        return next((one.place for one in self.named if one.number == shard), Place())

    def all_places(self) -> dict[int, Place]:
        return dict(enumerate(self.places)) | {one.number: one.place for one in self.named}

    def ids(self, positions: tuple[int, ...]) -> list[str]:
        return [self.holders[position].id for position in positions]

    def pinned(self) -> dict[int, tuple[str, ...]]:
        """Return the holder ids of each pinned shard."""
        return {one.number: one.pinned for one in self.named if one.pinned}

    def copied_extra(self) -> list[int]:
        """Return the shards of which part-time nodes keep extra copies: all but the pinned ones."""
        return [*range(PARTITIONS), *(one.number for one in self.named if not one.pinned)]

    def extra_lag(self, node: str) -> int:
        """Count the shards of which a part-time node is not known to have all rows that have left the buffer."""
        copy = next((one for one in self.extras if one.id == node), ExtraCopy(node))
        lacking, places = frozenset(copy.lacking), self.all_places()
        floors = ((shard, places[shard].floor) for shard in self.copied_extra())
        return sum(floor > (0 if shard in lacking else copy.as_of) for shard, floor in floors)

    def assigned(self, holder: str) -> list[int]:
        """Return the shards that a holder has or is receiving."""
        position = next((position for position, one in enumerate(self.holders) if one.id == holder), None)
        places = self.all_places().items() if position is not None else ()
        return [shard for shard, place in places if position in place.holders or position in place.target]


def reported(current: ShardMap, holder: str, as_of: int, complete: Iterable[int]) -> Holder:
    """Return a holder's report in the form that `Advance` and `Assign` carry."""
    has = frozenset(complete)
    return Holder(holder, as_of, tuple(shard for shard in current.assigned(holder) if shard not in has))
