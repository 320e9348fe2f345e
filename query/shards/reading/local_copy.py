"""Read rows by key from the node's own copies of shards, in the calling thread and without a request."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from itertools import takewhile
from math import prod

from query.catalog.catalog import Catalog
from query.catalog.definitions import Table
from query.shards.holding.key_reader import Search
from query.shards.holding.state import CopyState
from query.shards.holding.store_view import INDEX_COLUMNS_MAX
from query.shards.messages import Holders
from query.shards.reading.pruning import EQUALITIES, Condition
from query.shards.reading.row_cache import BY_ID
from query.shards.reading.scanning import ROW_ID, Batch
from query.shards.reading.selecting import operand
from query.shards.shard_map import ShardMap
from query.shards.snapshot import TableSnapshot

KEYS_MAX = 1000
SPARE_ROWS = 200
"""A lookup may find this many more rows than it has keys. A larger result is read page by page."""

Columns = tuple[int, ...]


class Coverage:
    """The shards that one state of a node's file can serve under one shard map; compare `readable_table`."""

    def __init__(self, shard_map: ShardMap, state: CopyState, node: str) -> None:
        self.map, self.state, self.node = shard_map, state, node
        position = next((position for position, one in enumerate(shard_map.holders) if one.id == node), None)
        held = {shard: place for shard, place in shard_map.all_places().items() if place.floor}
        current = (shard for shard, place in held.items() if position in place.holders and place.floor <= state.as_of)
        self.local = frozenset(current).intersection(state.complete)
        self.remote = frozenset(held) - self.local
        """The shards that have rows outside the buffer, and need a request."""


_last: list[Coverage] = []


def coverage(shard_map: ShardMap, state: CopyState, node: str, epoch: int, index: int) -> Coverage | None:
    """Return the shards that a file can serve to a snapshot, or None if it has changes that the snapshot lacks."""
    if state.epoch != epoch or state.ceiling > index:
        return None
    for known in _last:
        if known.map is shard_map and known.state is state and known.node == node:
            return known
    made = Coverage(shard_map, state, node)
    _last[:] = made, *_last[:1]  # an older snapshot may be in use beside the newest one
    return made


class Indexes:
    """The columns of a table's indexes that the buffer and the holders both have."""

    def __init__(self, table: Table, catalog: Catalog) -> None:
        self.unique: list[Columns] = [BY_ID, *(key.columns for key in table.keys)]
        others = [key.columns for key in table.foreign_keys]
        for index in catalog.btrees(table.oid):
            numbers = tuple(part.column or -1 for part in index.parts)  # -1: an expression, which nothing matches
            if not index.where:
                (self.unique if index.unique else others).append(numbers)
        self.all = others + self.unique

    def best_for(self, equal: Collection[int]) -> Columns:
        """Return a unique key among these columns, or else the longest prefix of an index, which may be empty."""
        for key in self.unique:
            if all(number in equal for number in key):
                return key[:INDEX_COLUMNS_MAX]
        return max((tuple(takewhile(equal.__contains__, index[:INDEX_COLUMNS_MAX])) for index in self.all), key=len)


def search_for(
    table: Table, indexes: Indexes, columns: Sequence[int], conditions: Iterable[Condition]
) -> tuple[Search, list[Condition]] | None:
    """Return a lookup that finds at least the matching rows, and the conditions that it uses; None if there is none."""
    equal = {each.column: each for each in conditions if each.operator in EQUALITIES}
    used = [equal[number] for number in indexes.best_for(equal)]
    counts = tuple([len(each.values) for each in used])
    if not used or not 0 < (keys := prod(counts)) <= KEYS_MAX:
        return None
    operands = tuple([operand(table, each) for each in used])
    return Search(table.oid, operands, counts, tuple(columns), keys + SPARE_ROWS), used


def read_locally(
    holders: Holders, snapshot: TableSnapshot, search: Search, used: Iterable[Condition]
) -> tuple[Batch, frozenset[int] | None]:
    """Return the rows of the node's own copies in `_id` order, marked ones included, and the shards left to request.

    None stands for all shards.
    """
    file = holders.local_file
    found = file and file.find(search, [value for each in used for value in each.values])
    covered = found and coverage(snapshot.map, found[0], holders.local, snapshot.epoch, snapshot.index)
    if not found or not covered:
        return [], None
    rows = [row for row in found[1] if row[1] in covered.local and row[0] >= snapshot.first_id]
    return sorted(rows, key=ROW_ID), covered.remote
