"""Shard pruning: choose the shards that a statement's filters can match, and encode the filters for scan requests."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import msgpack

from consensus.layout.table import PARTITIONS
from mesh.dataclass import dataclass
from query.catalog.definitions import RANGE, ShardedTable
from query.shards.keys import shard_function, shards_of
from query.shards.messages import Comparison
from query.store.columns import stored_type
from query.types import Value

EQUALITIES = ("in", "key")

VALUES_MAX = 5000
VALUES_BYTES_MAX = 256 * 1024
"""Limits on the comparisons of one request. The reader applies those that do not fit by itself."""

STEPS_MAX = 4 * PARTITIONS
"""A range of more steps than this has rows in nearly every shard."""

PYTHON_TYPES: dict[str, tuple[type, ...]] = {
    "INTEGER": (int,),
    "TEXT": (str,),
    "BLOB": (bytes,),
    "ANY": (int, float, bytes),
}
"""For each stored type, the values that SQLite compares with it without converting either side."""


@dataclass(frozen=True, slots=True)
class Condition:
    """A filter on one column of a sharded table, with its operator and values. `Comparison` is its wire form."""

    column: int  # 0: `_id`
    operator: str
    values: tuple[Value, ...]  # in stored form; exactly one for <, <=, > and >=


def select_shards(table: ShardedTable, conditions: Iterable[Condition]) -> Sequence[int]:
    """Return, in order, the shards that can have a row for which all conditions hold."""
    types = PYTHON_TYPES[stored_type(table.columns[table.shard_key - 1])]
    shard_of = shard_function(table)
    on_key = [
        each
        for each in conditions
        if each.column == table.shard_key and all(value is None or isinstance(value, types) for value in each.values)
    ]
    choices = [
        {shard_of(value) for value in each.values if value is not None}
        for each in on_key
        if each.operator in EQUALITIES
    ]
    if table.distribution.strategy == RANGE and (steps := _steps(table.shard_step, on_key)) is not None:
        choices.append({shard_of(step * table.shard_step) for step in steps})
    return sorted(set.intersection(*choices)) if choices else shards_of(table)


def _steps(size: int, conditions: Iterable[Condition]) -> range | None:
    """Return the steps of a range table between the conditions' bounds, or None if that excludes too little."""
    lows, highs = [], []
    for each in conditions:
        if each.operator not in EQUALITIES and isinstance(value := each.values[0], int):
            if each.operator in (">", ">="):
                lows.append(value + (each.operator == ">"))
            else:
                highs.append(value - (each.operator == "<"))
    if not lows or not highs:
        return None
    if max(lows) > min(highs):
        return range(0)
    first, last = max(lows) // size, min(highs) // size
    return range(first, last + 1) if last - first < STEPS_MAX else None


def comparisons_of(conditions: Iterable[Condition]) -> tuple[Comparison, ...]:
    """Encode the conditions that fit into one request."""
    found, count, size = [], 0, 0
    for each in conditions:
        if count + len(each.values) > VALUES_MAX:
            continue
        packed = msgpack.packb(each.values)
        if size + len(packed) <= VALUES_BYTES_MAX:
            found.append(Comparison(each.column, each.operator, packed))
            count, size = count + len(each.values), size + len(packed)
    return tuple(found)
