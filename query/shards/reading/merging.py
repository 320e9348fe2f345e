"""Merge rows fetched from shard replicas with the node's buffer of recent changes, dropping outdated versions."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator

import apsw

from query.shards.reading.scanning import ROW_ID, Batch

MARKS_BETWEEN = "SELECT id, shard FROM shard_marks WHERE oid = ? AND id BETWEEN ? AND ? LIMIT ?"
MARKS_AMONG = "SELECT id, shard FROM shard_marks WHERE oid = ? AND id IN (SELECT value FROM json_each(?))"


def unmarked(sqlite: apsw.Connection, table: int, batch: Batch) -> Batch:
    """Remove the rows that the connection's snapshot has marked from a batch in `_id` order."""
    if not batch:
        return batch
    enough = len(batch) + 8
    marks = sqlite.execute(MARKS_BETWEEN, (table, batch[0][0], batch[-1][0], enough)).fetchall()
    if len(marks) == enough:
        marks = sqlite.execute(MARKS_AMONG, (table, id_list(batch))).fetchall()
    if not marks:
        return batch
    marked = set(marks)
    return [row for row in batch if row[:2] not in marked]


def id_list(batch: Batch) -> str:
    """Return the `_id` values as a JSON array."""
    return str([row[0] for row in batch])


def merged(one: Iterable[Batch], other: Iterable[Batch]) -> Iterator[Batch]:
    """Merge two streams in `_id` order that have no row in common."""
    lefts, rights = filter(None, one), filter(None, other)
    left, right = next(lefts, None), next(rights, None)
    while left is not None and right is not None:
        if left[-1][0] > right[-1][0]:
            left, lefts, right, rights = right, rights, left, lefts
        end = bisect_right(right, left[-1][0], key=ROW_ID)
        yield sorted(left + right[:end], key=ROW_ID) if end else left
        left, right = next(lefts, None), right[end:] or next(rights, None)
    if rest := left or right:
        yield rest
    yield from lefts
    yield from rights
