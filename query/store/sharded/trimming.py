"""Applies shard map changes, and deletes rows from the Raft-replicated store once all their shard's nodes have them."""

from __future__ import annotations

import heapq
from collections.abc import Generator, Iterable, Iterator
from itertools import chain, islice

from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_facts import Context
from consensus.replica.epochs import epoch_of
from query.catalog.definitions import ShardedTable
from query.shards.keys import named_shard
from query.shards.shard_map import SHARD_MAP, ShardMap
from query.shards.snapshot import CREATE_SHARD_TABLES, MORE_TO_TRIM, decode_map, has_shards, read_map
from query.shards.transitions import MapEntry, next_map, with_named
from query.store.references import ROWS_AT_ONCE, runs
from query.store.row_sizes import STEP_BYTES
from query.store.sharded.marks import Marks, select

TRIM_MARKS_MAX = 10_000
TRIM_BYTES_MAX = 16 * 1024 * 1024
"""The most bytes that one Raft entry trims from the shard buffer, so that later commits do not wait long."""

_PAGE_MARKS_MIN = 12

_MARKED_SHARDS = """WITH RECURSIVE found (shard) AS (SELECT min(shard) FROM shard_marks UNION ALL
    SELECT (SELECT min(shard) FROM shard_marks WHERE shard > found.shard) FROM found WHERE shard IS NOT NULL)
    SELECT shard FROM found WHERE shard IS NOT NULL"""

_PAGE = """SELECT entry, oid, id, shard, live, bytes FROM shard_marks INDEXED BY shard_marks_by_shard
    WHERE shard = ? AND (entry, oid, id) > (?, ?, ?) AND entry <= ? ORDER BY entry, oid, id LIMIT ?"""

_Mark = tuple[int, int, int, int, int, int]
"""A buffered change to a sharded row: (Raft index, table oid, row id, shard, is live, bytes)."""


def create_shard_tables(state: SqliteState) -> None:
    """Create the internal SQLite tables for the shard map and for changes that await copying, unless they exist."""
    if not has_shards(state.connection):
        for statement in CREATE_SHARD_TABLES:
            state.run(statement)


def change_map(state: SqliteState, entry: MapEntry, context: Context) -> Generator[None, None, str]:
    """Apply a Raft entry to the shard map, and delete local rows that their shards have copied, in steps.

    Return `MORE_TO_TRIM` if more such rows remain than one entry may delete, or else "".
    """
    index = context.index
    create_shard_tables(state)
    state.run("INSERT OR REPLACE INTO shard_epochs VALUES (?, ?)", (epoch_of(context.term), index))
    current = read_map(state.connection)
    changed = next_map(current, entry, index)
    is_done = yield from _trim(state, changed, index)
    changed = _with_used_names(state, changed, index)
    if changed != current:
        _write_map(state, changed, index)
    return "" if is_done else MORE_TO_TRIM


def name_shards(state: SqliteState, table: int, definition: ShardedTable | None) -> None:
    """Record which shard names a table's explicit key-to-shard mapping uses.

    Call `update_named` next, to add them to the cluster's shard map.
    """
    state.run("DELETE FROM shard_names WHERE oid = ?", (table,))
    names = sorted({entry.shard for entry in definition.directory}) if definition else []
    state.run_each(
        "INSERT OR IGNORE INTO shard_names VALUES (?, ?, ?)", [(named_shard(name), table, name) for name in names]
    )


def update_named(state: SqliteState, index: int) -> None:
    """Add the shards named in tables' key-to-shard directories to the shard map, and remove unused ones.

    Raises:
        NotApplied: There would be too many shards.
    """
    current = read_map(state.connection)
    if (changed := _with_used_names(state, current, index)) is not current:
        _write_map(state, changed, index)


def _with_used_names(state: SqliteState, current: ShardMap, index: int) -> ShardMap:
    """Return the shard map with its user-named shards updated to those that tables' key-to-shard mappings use.

    An unused shard stays until its nodes have copied its pending changes. Until then they still store deleted rows,
    which would reappear if a table used the name again.
    """
    names = dict(select(state, "SELECT shard, min(name) FROM shard_names GROUP BY shard"))
    for one in current.named:
        if one.number not in names and state.row("SELECT 1 FROM shard_marks WHERE shard = ?", (one.number,)):
            names[one.number] = one.name
    return with_named(current, names, index)


def _write_map(state: SqliteState, changed: ShardMap, index: int) -> None:
    written = SHARD_MAP.encode_oldest(changed)
    decode_map(written)  # a map that cannot be read would make every sharded table unreadable
    state.run("INSERT OR REPLACE INTO shard_map VALUES (1, ?, ?)", (index, written))


def _trim(state: SqliteState, shard_map: ShardMap, index: int) -> Generator[None, None, bool]:
    """Delete queued row changes that all nodes of their shard have copied; return whether all such are gone.

    The oldest go first, whatever their shard, because rows that were written together share pages.
    """
    places = shard_map.all_places()
    floors = [(shard, places[shard].floor) for (shard,) in select(state, _MARKED_SHARDS) if shard in places]
    streams = []
    for count, (shard, floor) in enumerate(floors, 1):
        of_shard = _marks_up_to(state, shard, floor)
        if floor and (first := next(of_shard, None)) is not None:
            streams.append(chain([first], of_shard))
        if count % (ROWS_AT_ONCE // _PAGE_MARKS_MIN) == 0:
            yield
    due = heapq.merge(*streams)
    removed: list[tuple[int, int, int, int, int]] = []
    total = 0
    while len(removed) < TRIM_MARKS_MAX and total < TRIM_BYTES_MAX:
        some = _remove_rows(state, islice(due, min(ROWS_AT_ONCE, TRIM_MARKS_MAX - len(removed))))
        if not some:
            break
        removed += some
        total += sum(mark[4] for mark in some)
        yield
    is_done = next(due, None) is None
    marks = Marks(state, index)
    yield from marks.remove(removed)
    marks.save()
    return is_done


def _marks_up_to(state: SqliteState, shard: int, floor: int) -> Iterator[_Mark]:
    """Yield the records of row changes queued for a shard to copy, up to Raft index `floor`, oldest first.

    The query's page size starts small and doubles, because most shards contribute only a few.
    """
    after: tuple[int, ...] = 0, 0, 0
    count = _PAGE_MARKS_MIN
    while True:
        page = select(state, _PAGE, (shard, *after, floor, count))
        yield from page
        if len(page) < count:
            return
        after, count = page[-1][:3], min(2 * count, ROWS_AT_ONCE)


def _remove_rows(state: SqliteState, due: Iterable[_Mark]) -> list[tuple[int, int, int, int, int]]:
    """Delete local rows that their shards have already copied, up to one step's byte budget.

    Return the records of the changes that were handled, which the caller deletes with `Marks.remove`.
    """
    taken, total = [], 0
    buffered: dict[int, list[int]] = {}
    for entry, table, row, shard, live, size in due:
        taken.append((table, row, shard, entry, size))
        if live:
            buffered.setdefault(table, []).append(row)
        total += size
        if total >= STEP_BYTES:
            break
    for table, rows in buffered.items():
        state.run_each(f"DELETE FROM t{table} WHERE _id BETWEEN ? AND ?", runs(rows))
        state.run("UPDATE shard_tables SET trimmed = 1 WHERE oid = ? AND NOT trimmed", (table,))
    return taken
