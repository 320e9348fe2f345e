"""Applies an entry's row changes, checking that each row is unchanged since the transaction read it.

Deletes run first, then updates, then inserts, so that a freed unique key causes no temporary conflict. Updated rows
that exchange unique keys are deleted and reinserted.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import repeat, starmap
from typing import Any, Protocol

import apsw
import msgpack

from consensus.fsm.sqlite_state import SqliteState
from mesh.dataclass import dataclass
from query.catalog.definitions import ShardedTable, Table
from query.store.catalog import Catalog
from query.store.deferred_drops import DeferredDrops
from query.store.entries import RowsSeen, TableChanges
from query.store.multi_row import multi_row
from query.store.references import References, Runs, runs
from query.store.refusals import stale
from query.store.unique_keys import taken

Rows = list[list[Any]]
"""Rows decoded from msgpack, each a list of values."""

TEXTS_KEPT = 1000


@dataclass(frozen=True, slots=True)
class KnownTable:
    """Cached facts about a table's unique keys, foreign keys and sharding. Recomputed when the catalog changes."""

    table: Table
    is_alone: bool
    keyed: frozenset[int]
    is_near_shards: bool


class Buffer(Protocol):
    """The interface for recording a sharded table's row changes until the nodes that store its shards copy them.

    The local SQLite table is only a buffer of recently changed rows.
    """

    def truncate(self) -> Iterator[None]:
        """Invalidate all of the table's rows on the shard nodes."""

    def take_ids(self, count: int) -> int:
        """Reserve `count` consecutive row ids, and return the first."""

    def mark(self, rows: Runs) -> None:
        """Record that these sharded rows were updated or deleted, so that their shards copy the change."""

    def mark_inserted(self, first: int, last: int) -> Iterator[None]:
        """Record that the rows with these ids from `take_ids` were inserted, yielding between steps."""


class RowTables:
    """Applies row changes to the SQLite tables, inside the caller's write transaction."""

    def __init__(self, state: SqliteState, catalog: Catalog, leaving: DeferredDrops) -> None:
        self._state = state
        self._catalog = catalog
        self._leaving = leaving
        self._tables: dict[int, KnownTable] = {}

    def apply(
        self,
        table: Table,
        changes: TableChanges,
        entry: int,
        references: References,
        at_once: int,
        buffer: Buffer | None = None,
    ) -> Iterator[None]:
        """Apply a transaction's row changes to one table, yielding between steps.

        Args:
            table: The current definition.
            changes: Must have been computed with that definition.
            entry: The Raft index of the commit.
            references: Collects the changes that could violate a foreign key.
            at_once: Rows per step. Rows in different steps can exchange unique keys only after `vacate`.
            buffer: The bookkeeping for a sharded table.

        Raises:
            NotApplied: A row changed since it was read, or a unique key is violated.
        """
        if changes.emptied:
            references.note_emptied(table)
            self._leaving.empty(f"t{table.oid}")
            if buffer is not None:
                yield from buffer.truncate()
        for rows in cut(changes.deleted, at_once):
            changed = runs(row[0] for row in rows)
            references.note_leaving(table, changed)
            self._change_each(_delete_text(table.oid), rows)
            if buffer is not None:
                buffer.mark(changed)
            yield
        for rows in cut(changes.updated, at_once):
            changed = self._update(table, changes.columns, rows, entry, references)
            if buffer is not None:
                buffer.mark(changed)
            yield
        for rows in cut(changes.inserted, at_once, use_list=buffer is not None):
            if buffer is None:
                self._insert_new(table, changes.columns, rows, entry)
                last = self._state.connection.last_insert_rowid()  # SQLite assigns consecutive ids
            else:
                first = buffer.take_ids(len(rows))
                last = first + len(rows) - 1
                for number, row in enumerate(rows, first):
                    row.extend((entry, number))
                self.insert_numbered(table, changes.columns, rows)
                yield from buffer.mark_inserted(first, last)
            references.note_coming(table, changes.columns, [(last - len(rows) + 1, last)])
            yield

    def insert_numbered(self, table: Table, columns: tuple[int, ...], rows: Rows) -> None:
        """Insert rows with explicit ids. Each row's values are followed by its version (`_stamp`) and its `_id`."""
        self._insert(table, columns, rows, _numbered_text(table.oid, columns))

    def look_at(self, table: Table, seen: RowsSeen) -> None:
        """Raise `NotApplied` if any share-locked row has changed since it was read."""
        same = "".join(f" AND c{number} IS ?" if number else " AND _stamp = ?" for number in seen.columns)
        for row in msgpack.unpackb(seen.rows):
            if self._state.row(f"SELECT 1 FROM t{table.oid} WHERE _id = ?{same}", row) is None:
                raise stale("A row was changed, or deleted, since it was read.")

    def is_alone(self, table: Table) -> bool:
        """Return whether the table is unsharded and has no foreign keys from or to it."""
        return self._known(table).is_alone

    def is_near_shards(self, table: Table) -> bool:
        """Return whether the table is sharded, or linked to a sharded table by a foreign key."""
        return self._known(table).is_near_shards

    def change(self, table: Table, changes: TableChanges, entry: int) -> None:
        """Apply row changes in one step: the fast path of `apply` for unsharded tables without foreign keys."""
        if changes.deleted:
            self._change_each(_delete_text(table.oid), msgpack.unpackb(changes.deleted))
        if changes.updated:
            rows = msgpack.unpackb(changes.updated)
            for row in rows:
                row.append(entry)
            self._change_keyed(table, changes.columns, rows)
        if changes.inserted:
            self._insert_new(table, changes.columns, msgpack.unpackb(changes.inserted, use_list=False), entry)

    def _known(self, table: Table) -> KnownTable:
        known = self._tables.get(table.oid)
        if known is None or known.table is not table:
            if len(self._tables) >= TEXTS_KEPT:
                self._tables.clear()
            joined = [self._catalog.table(foreign.target) for foreign in table.foreign_keys]
            joined += [other for other, _ in self._catalog.referring(table.oid)]
            is_near_shards = any(isinstance(each, ShardedTable) for each in (table, *joined))
            keyed = frozenset(self._keyed_columns(table))
            known = self._tables[table.oid] = KnownTable(table, not (joined or is_near_shards), keyed, is_near_shards)
        return known

    def vacate(self, table: Table, changes: TableChanges, references: References, at_once: int) -> Iterator[None]:
        """Temporarily set the unique-key columns that a commit updates to NULL, before its changes are applied.

        Rows can then swap keys even if they are updated in different steps. NULL may move a row into a partial index,
        so an update of its predicate's columns must also send its key columns.
        """
        keyed = self._keyed_columns(table) & set(changes.columns)
        for rows in cut(changes.updated if keyed else b"", at_once):
            references.note_leaving(table, runs(row[0] for row in rows), changes.columns)
            parts = ", ".join(f"c{number} = NULL" for number in sorted(keyed))
            text = f"UPDATE t{table.oid} SET {parts} WHERE _id = ? AND _stamp = ?"
            self._change_each(text, [row[:2] for row in rows])
            yield

    def _keyed_columns(self, table: Table) -> set[int]:
        """Return the columns in any unique key, or all columns if a unique index has an expression or a predicate."""
        found = {number for key in table.keys for number in key.columns}
        for index in self._catalog.indexes(table.oid):
            if index.unique:
                parts = {part.column for part in index.parts}
                found |= {column.number for column in table.columns} if 0 in parts or index.where else parts
        return found

    def _update(self, table: Table, columns: tuple[int, ...], rows: Rows, entry: int, references: References) -> Runs:
        changed = runs(row[0] for row in rows)
        references.note_leaving(table, changed, columns)
        for row in rows:
            row.append(entry)
        self._change_keyed(table, columns, rows)
        references.note_coming(table, columns, changed)
        return changed

    def _change_keyed(self, table: Table, columns: tuple[int, ...], rows: Rows) -> None:
        """Update rows. On a unique violation, retry by deleting and reinserting them, in case they exchange keys."""
        text = _update_text(table.oid, columns)
        if self._known(table).keyed.isdisjoint(columns):
            self._change_each(text, rows)
            return
        connection = self._state.connection
        connection.execute("SAVEPOINT changed_keys")
        try:
            self._change_each(text, rows)
        except apsw.ConstraintError:
            connection.execute("ROLLBACK TO changed_keys")
            self._replace(table, columns, rows)
        connection.execute("RELEASE changed_keys")

    def _change_each(self, text: str, rows: Rows) -> None:
        connection = self._state.connection
        if len(rows) == 1:  # the common case
            connection.execute(text, rows[0])
            changed = connection.changes()
        else:
            before = connection.total_changes()
            self._state.run_each(text, rows)
            changed = connection.total_changes() - before
        if changed != len(rows):
            raise stale("A row was changed, or deleted, since it was read.")

    def _replace(self, table: Table, columns: tuple[int, ...], rows: Rows) -> None:
        """Update rows by deleting and reinserting them, which lets them exchange unique keys."""
        every = tuple(column.number for column in table.columns)
        listed = ", ".join(["_id", *(f"c{number}" for number in every)])
        whole = []
        for row in rows:
            found = self._state.row(f"SELECT {listed} FROM t{table.oid} WHERE _id = ? AND _stamp = ?", row[:2])
            if found is None:
                raise stale("A row was changed, or deleted, since it was read.")
            values = list(found)
            for number, value in zip(columns, row[2:-1], strict=True):
                values[number] = value
            whole.append([*values, row[-1]])
        self._state.run_each(f"DELETE FROM t{table.oid} WHERE _id = ?", [row[:1] for row in rows])
        places = ", ".join("?" * (len(every) + 2))
        text = f"INSERT INTO t{table.oid} ({listed}, _stamp) VALUES ({places})"
        self._insert(table, (0, *every), whole, text)

    def _insert_new(self, table: Table, columns: tuple[int, ...], rows: Rows, entry: int) -> None:
        """Insert rows that were decoded as tuples, and let SQLite assign their ids."""
        if not {tuple}.issuperset(map(type, rows)):
            raise TypeError("an inserted row is not a list of values")
        self._insert(table, columns, rows, _insert_text(table.oid, columns), entry)

    def _insert(self, table: Table, columns: tuple[int, ...], rows: Rows, text: str, *shared: int) -> None:
        connection = self._state.connection
        before = connection.total_changes()
        try:
            if len(rows) == 1:  # the common case
                connection.execute(text, (*shared, *rows[0]))
                return
            for statement, parameters in multi_row(text, rows, *shared):
                self._state.run_each(statement, parameters)
        except apsw.ConstraintError as error:
            if "UNIQUE" not in str(error):
                raise
            row = rows[connection.total_changes() - before]
            indexes = self._catalog.indexes(table.oid)
            raise taken(self._state, table, indexes, dict(zip(columns, row, strict=False))) from error


def cut(packed: bytes, at_once: int, *, use_list: bool = True) -> Iterator[Rows]:
    """Decode msgpack rows lazily, yielding up to `at_once` at a time. Tuples cost the garbage collector less."""
    if not packed:
        return
    if at_once == sys.maxsize:  # most entries have a row or two
        if rows := msgpack.unpackb(packed, use_list=use_list):
            yield rows
        return
    unpacker = msgpack.Unpacker(use_list=use_list)
    unpacker.feed(packed)
    left = unpacker.read_array_header()
    while left > 0:
        count = min(left, at_once)
        yield list(starmap(unpacker.unpack, repeat((), count)))
        left -= count


def _delete_text(table: int) -> str:
    return f"DELETE FROM t{table} WHERE _id = ? AND _stamp = ?"


@lru_cache(TEXTS_KEPT)
def _insert_text(table: int, columns: Sequence[int]) -> str:
    names = "".join(f", c{number}" for number in columns)
    return f"INSERT INTO t{table} (_stamp{names}) VALUES (?1{', ?' * len(columns)})"


@lru_cache(TEXTS_KEPT)
def _numbered_text(table: int, columns: Sequence[int]) -> str:
    names = "".join(f"c{number}, " for number in columns)
    places = "?, " * len(columns)
    return f"INSERT INTO t{table} ({names}_stamp, _id) VALUES ({places}?, ?)"


@lru_cache(TEXTS_KEPT)
def _update_text(table: int, columns: Sequence[int]) -> str:
    """Return an UPDATE that changes a row only if its version (`_stamp`) is still the one that was read.

    Its parameters are the row id, the old version, the values and the new version.
    """
    parts = "".join(f"c{number} = ?{place}, " for place, number in enumerate(columns, 3))
    return f"UPDATE t{table} SET {parts}_stamp = ?{len(columns) + 3} WHERE _id = ?1 AND _stamp = ?2"
