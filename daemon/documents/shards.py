"""The shards of SQL tables, and the nodes and attached servers that hold them."""

from __future__ import annotations

from typing import Literal, TypedDict

HolderState = Literal["ok", "unreachable", "problem", "damaged", "draining", "detaching", "removed"]
ExtraState = Literal["current", "behind", "away", "problem"]
ShardState = Literal["ok", "moving", "degraded", "unavailable", "buffered"]


class ShardHolder(TypedDict):
    """A node or an attached PostgreSQL server that stores shards."""

    id: str  # Node id, or pg:NAME
    name: str  # Node name, or pg:NAME
    zone: str  # Zone of the node; empty if it has none
    state: HolderState  # `damaged`: it has lost shards and copies them again
    detail: str  # Cause of the state; may be empty
    capacity_bytes: int  # Weight in the placement of shards: the space that it offers
    shards: int  # Shards that it holds
    incoming: int  # Shards that it is copying
    rows: int | None  # Rows that it stores; null if it did not answer
    size_bytes: int | None  # Size of those rows, without indexes; null if it did not answer


class Shard(TypedDict):
    """One shard of the SQL tables, with its state and placement. All sharded tables use the same set of shards."""

    number: int  # 0 to 1023; named shards have higher numbers
    name: str  # Name from a table's shard_map; empty for a numbered shard
    state: ShardState  # `degraded`: too few reachable copies; `unavailable`: none; `buffered`: every node has its rows
    holders: list[str]  # Names of its holders
    incoming: list[str]  # Names of the holders that are copying it
    pinned: list[str]  # Names of the holders that it is restricted to; empty if it is not pinned
    rows: int | None  # Rows in one copy, without the buffer; null if no holder answered
    size_bytes: int | None  # Size of those rows, without indexes; null if no holder answered


class ExtraCopies(TypedDict):
    """The extra copies that a part-time node keeps of all shards but the pinned ones, as it last reported them."""

    id: str  # Node id
    name: str  # Node name
    state: ExtraState  # `behind`: it is catching up; `away`: it is asleep or off
    detail: str  # Why it cannot store its copies; empty if it can
    shards: int  # Shards of which its copy is current
    behind: int  # Shards of which its copy is older or missing


class ShardBuffer(TypedDict):
    """The size of recent writes to sharded tables, which every node buffers until they are copied into their shards."""

    rows: int  # Changed rows
    size_bytes: int  # Space in use
    size_bytes_max: int  # Limit at which writes wait and then fail


class Shards(TypedDict):
    """The placement and the sizes of all shards."""

    holders: list[ShardHolder]  # Sorted by name
    shards: list[Shard]  # Sorted by number; empty if no table was ever sharded
    buffer: ShardBuffer | None  # Null if no table was ever sharded
    warnings: list[str]  # Problems that need attention
    extra_copies: list[ExtraCopies]  # One for each part-time node, sorted by name


class ShardPinned(TypedDict):
    """The result of pinning a named shard to chosen nodes or servers, or of unpinning it. Its data moves afterwards."""

    name: str  # Name of the shard
    pinned: list[str]  # Names of the holders that it is restricted to; empty if it is not pinned


class ShardsForgotten(TypedDict):
    """The result of giving up the rows of lost shards."""

    shards: list[int]  # Numbers of the shards that were emptied
    adopted: list[int]  # Numbers of the shards that continue from a node's extra copy instead, which may be older
