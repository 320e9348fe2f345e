"""Look up the rows that a transaction's deferred foreign keys reference, by key value, at commit time.

An earlier lookup would prove nothing, because other transactions may insert the key, or delete and reinsert it. Until
the commit only the foreign keys are recorded (`DeferredConstraints.referring`); the values come from the changed rows.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

import apsw

from query.catalog.definitions import ForeignKey, ShardedTable, Table
from query.context import interrupts
from query.errors import SqlError
from query.execution.writing.constraints import Row, matching, matching_on, not_present, places_of
from query.shards.writing.prefetching import ID, prefetch
from query.store.columns import named

if TYPE_CHECKING:
    from query.execution.transaction import Transaction


class DeferredReferences:
    """Finds the rows that deferred foreign keys reference, for a transaction that has finished writing."""

    def __init__(self, transaction: Transaction) -> None:
        self._transaction, self._tools = transaction, transaction.tools
        self._keys = [
            (table, key)
            for table in self._tools.overlay.tables
            for key in table.foreign_keys
            if key.oid in transaction.timing.referring and transaction.catalog.find(table.oid) is not None
        ]

    def last_entries(self) -> object:
        """Return the Raft index of the last write to each deferred foreign key's parent table, to detect new writes."""
        text = "SELECT entry FROM changed WHERE oid = ?"
        return [self._tools.short_reads.numbers(text, (key.target,)) for _, key in self._keys]

    def refuse_redefined(self) -> None:
        """Raise 40001 if concurrent DDL altered the child or parent table of a deferred foreign key.

        The lookup may then have missed a parent row that exists, so reporting a violation would be wrong.
        """
        stored, newest = self._transaction.stored, self._tools.short_reads.newest_catalog()
        tables = (oid for table, key in self._keys for oid in (table.oid, key.target))
        if any(newest.entry_of(oid) != stored.entry_of(oid) for oid in tables):
            raise _changed_meanwhile()

    def find(self) -> dict[int, set[int]]:
        """Return the ids of the committed rows that the transaction's deferred foreign keys reference, by table.

        Raises:
            SqlError: 23503 if one is missing; 40001 if it exists only in the snapshot, or its table was dropped.
        """
        found: dict[int, set[int]] = {}
        try:
            for table, key in self._keys:
                if rows := set(self._of(table, key)):
                    found.setdefault(key.target, set()).update(rows)
        except apsw.SQLError as error:
            raise _changed_meanwhile() from error
        if self._transaction.registration.since is not None:
            self._transaction.images.take_referenced(self._transaction.stored, found)
        return found

    def _of(self, table: Table, key: ForeignKey) -> Iterator[int]:
        target, connection = self._transaction.catalog.table(key.target), self._tools.connection
        match = matching_on(connection, target, key.target_columns)
        text = f"SELECT _id, _stamp FROM t{target.oid} WHERE {match} LIMIT 1"  # contains no client text
        wanted = dict.fromkeys(self._new_values(table, key))
        prefetch(connection, target, key.target_columns, wanted)
        for values in wanted:
            row, stamp = connection.execute(text, values).get or (None, 0)
            if row is None:
                # Not left to certification: by then the row might exist, locked by a transaction that sees no child.
                raise not_present(table, key, target, values)
            if row > 0:
                is_lost = self._transaction.has_snapshot and self._has_lost_key(target, key, row, stamp, values)
                if is_lost and self._is_stored(target, row, key.target_columns, values):
                    raise _changed_meanwhile()
                yield row

    def _has_lost_key(self, target: Table, key: ForeignKey, row: int, stamp: int, values: Row) -> bool:
        """Return whether a referenced row has been deleted, or its key changed, since the transaction's snapshot."""
        newest = self._tools.short_reads
        if isinstance(target, ShardedTable) and newest.stamp(target.oid, row, stamp) == stamp:
            return False
        return newest.row_with(target.oid, matching(named(target, key.target_columns)), values) != row

    def _new_values(self, table: Table, key: ForeignKey) -> Iterator[Row]:
        """Yield the foreign key values that the transaction has inserted or changed."""
        places, rows_of = places_of(table), self._tools.overlay.rows_of
        noted = self._transaction.timing.put_off.get((key.oid, False), ()) if key.oid in table.not_valid else None
        updated = ((row.number,) for row in rows_of(table) if row.number > 0 and row.values)
        prefetch(self._tools.connection, table, ID, updated)
        for row in interrupts.checked(rows_of(table)):
            if row.values is None:
                continue
            values = tuple([row.values[places[number]] for number in key.columns])
            if None in values or (noted is not None and values not in noted):  # the row may be older than the key
                continue
            if row.number < 0 or not self._is_stored(table, row.number, key.columns, values):
                yield values

    def _is_stored(self, table: Table, row: int, columns: tuple[int, ...], values: Row) -> bool:
        """Return whether the committed version of a row already has these values in these columns."""
        connection, match = self._tools.connection, matching(named(table, columns))
        text = f"SELECT {match} FROM {connection.committed(table.oid)} WHERE _id = ?{len(values) + 1}"
        with suppress(apsw.SQLError):  # the transaction has added the column
            return bool(connection.sqlite.execute(text, (*values, row)).get)
        return False


def _changed_meanwhile() -> SqlError:
    return SqlError("40001", "could not serialize access due to concurrent update")
