"""Marks, which record the row changes that shard nodes must copy, and the size of the buffer that holds those rows.

A row is in the buffer if and only if it has a live mark. Each shard that the row has left, or was deleted from, has a
dead mark (a tombstone). A mark holds the Raft index of the row's last change in that shard.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import batched
from operator import itemgetter
from typing import Any

import apsw

from consensus.fsm.encrypted_sqlite import translate_error
from consensus.fsm.sqlite_state import SqliteState
from mesh.dataclass import dataclass
from query.catalog.definitions import Column, ShardedTable
from query.shards.keys import shard_function
from query.shards.messages import ROW_BYTES_MAX
from query.store.columns import stored_type
from query.store.references import ROWS_AT_ONCE, Runs
from query.store.refusals import ROW_TOO_LARGE, NotApplied

MARK_BYTES = 48
"""The bytes charged to the shard buffer for each change record (mark), in addition to its row's values."""

NUMBER_BYTES = 8

SORTED_MARKS = 10_000
"""Change records (marks) that bulk operations sort by shard at a time. Unsorted, each would touch a new index page."""


@dataclass(frozen=True, slots=True)
class Sharding:
    """A sharded table's compiled key-to-shard function and row size query."""

    table: ShardedTable
    shard_of: Callable[[object], int]
    measure: str  # selects the `_id`, shard key and size of each buffered row in a range


def sharding_of(table: ShardedTable) -> Sharding:
    size = _sum([_size(column) for column in table.columns if not column.dropped])
    measure = f"SELECT _id, c{table.shard_key}, {size} FROM t{table.oid} WHERE _id BETWEEN ? AND ? ORDER BY _id"
    return Sharding(table, shard_function(table), measure)


def _size(column: Column) -> str:
    """Return the SQL for a value's size. Numbers have a fixed size, because their text depends on SQLite's version."""
    name = f"c{column.number}"
    if stored_type(column) == "INTEGER":
        return str(NUMBER_BYTES)
    return f"iif(typeof({name}) IN ('text', 'blob'), octet_length({name}), {NUMBER_BYTES})"


def _sum(terms: Sequence[str]) -> str:
    """Return a SQL sum of the terms as a balanced tree, because SQLite limits expression depth."""
    half = len(terms) // 2
    return f"({_sum(terms[:half])} + {_sum(terms[half:])})" if half else terms[0]


def select(state: SqliteState, statement: str, bindings: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
    """Return all rows of a query, so that the caller may change the tables while it uses them."""
    try:
        return state.connection.execute(statement, bindings).fetchall()
    except apsw.Error as error:
        raise translate_error(error, state.path) from error


class Marks:
    """Queues and dequeues, for one Raft entry, the row changes that the nodes storing a table's shards must copy.

    A queued change is called a mark. `save` writes the queue's total size. No state is kept between entries.
    """

    def __init__(self, state: SqliteState, index: int) -> None:
        self._state = state
        self._index = index
        self._conversions: dict[int, int] = {}
        self._new_table = 0
        self._new: list[tuple[int, int, int]] = []  # as from `_measure`
        self._count = 0
        self._converted_bytes = 0
        self.grown_bytes = 0
        """The growth of the part of the buffer that counts towards its limit."""
        self.own_bytes = 0
        """The size of the marks and rows that this entry leaves in the buffer."""

    def has(self, table: int, row: int, shard: int) -> bool:
        text = "SELECT 1 FROM shard_marks WHERE oid = ? AND id = ? AND shard = ?"
        return self._state.row(text, (table, row, shard)) is not None

    def mark(self, sharding: Sharding, rows: Runs) -> None:
        """Record changed or deleted rows as pending changes for their old and new shards.

        Raises:
            NotApplied: A row is too large for a sharded table.
        """
        table, index = sharding.table, self._index
        if self._new and table.oid == self._new_table and any(last >= self._new[0][1] for _, last in rows):
            list(self.write_new())
        known = "SELECT id, shard, entry, live, bytes FROM shard_marks WHERE oid = ? AND id BETWEEN ? AND ?"
        written: dict[tuple[int, int], tuple[int, int]] = {}
        for run in rows:
            before = select(self._state, known, (table.oid, *run))
            written.update(((row, shard), (0, MARK_BYTES)) for row, shard, _, live, _ in before if live)
            for shard, row, size in self._measure(sharding, run):
                written[row, shard] = 1, size
            for row, shard, entry, _, size in before:
                if (row, shard) in written:
                    self._account(table.oid, entry, -1, -size)
        self._state.run_each(
            "INSERT OR REPLACE INTO shard_marks VALUES (?, ?, ?, ?, ?, ?)",
            [(table.oid, row, shard, index, live, size) for (row, shard), (live, size) in written.items()],
        )
        self._account(table.oid, index, len(written), sum(size for _, size in written.values()))

    def mark_new(self, sharding: Sharding, run: tuple[int, int]) -> Iterator[None]:
        """Record a range of rows that have no marks, and higher ids than all that do. Raises like `mark`.

        The marks are gathered, so `write_new` must follow the last call.
        """
        table, marks = sharding.table.oid, self._measure(sharding, run)
        if table != self._new_table:
            yield from self.write_new()
        self._new_table = table
        self._new += marks
        self._account(table, self._index, len(marks), sum(map(itemgetter(2), marks)))
        if len(self._new) >= SORTED_MARKS:
            yield from self.write_new()

    def write_new(self) -> Iterator[None]:
        """Store the gathered marks, yielding between steps."""
        marks, self._new = sorted(self._new, key=itemgetter(0)), []
        text = f"INSERT INTO shard_marks VALUES ({self._new_table}, ?2, ?1, ?4, 1, ?3)"
        entry = (self._index,)
        for some in batched(marks, ROWS_AT_ONCE, strict=False):
            yield
            self._state.run_each(text, [mark + entry for mark in some])

    def _measure(self, sharding: Sharding, run: tuple[int, int]) -> list[tuple[int, int, int]]:
        """Return the shard, row id and bytes (with overhead) of each locally stored sharded row in an id range."""
        rows, shard_of = select(self._state, sharding.measure, run), sharding.shard_of
        if (size := max(map(itemgetter(2), rows), default=0)) > ROW_BYTES_MAX:
            detail = f'A row of "{sharding.table.name}" has {size} bytes; the limit is {ROW_BYTES_MAX}.'
            raise NotApplied("54000", ROW_TOO_LARGE, detail)
        return [(shard_of(key), row, MARK_BYTES + size) for row, key, size in rows]

    def remove(self, marks: Iterable[tuple[int, int, int, int, int]]) -> Iterator[None]:
        """Delete records of row changes that were queued for shards to copy, yielding between steps.

        Each is given as (table, row id, shard, Raft index, size).
        """
        marks = sorted(marks, key=itemgetter(2))
        for some in batched(marks, ROWS_AT_ONCE, strict=False):
            for table, _, _, entry, size in some:
                self._account(table, entry, -1, -size)
            text = "DELETE FROM shard_marks WHERE oid = ? AND id = ? AND shard = ?"
            self._state.run_each(text, [mark[:3] for mark in some])
            yield

    def remove_all(self, table: int) -> Iterator[None]:
        """Delete all records of a table's row changes that await copying to shards, yielding between steps."""
        text = "SELECT oid, id, shard, entry, bytes FROM shard_marks WHERE oid = ? ORDER BY id, shard LIMIT ?"
        yield from self.write_new()
        while marks := select(self._state, text, (table, SORTED_MARKS)):
            yield from self.remove(marks)

    def _account(self, table: int, entry: int, count: int, size: int) -> None:
        if table not in self._conversions:
            ((self._conversions[table],),) = select(
                self._state, "SELECT converted FROM shard_tables WHERE oid = ?", (table,)
            )
        self._count += count
        if entry == self._conversions[table]:
            self._converted_bytes += size
            return
        self.grown_bytes += size
        if entry == self._index:
            self.own_bytes += size

    def save(self) -> None:
        """Update the stored count and size of row changes that await copying to shards. Call it once, last."""
        self._state.run(
            "UPDATE shard_buffer SET marks = marks + ?, bytes = bytes + ?, converted_bytes = converted_bytes + ?",
            (self._count, self.grown_bytes, self._converted_bytes),
        )
