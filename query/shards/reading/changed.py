"""Combine a transaction's uncommitted changes with the committed rows of a sharded table."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from query.catalog.definitions import Table
from query.shards.reading.committed import Source
from query.shards.reading.copies import Copy, CopyTooLarge, is_worth_a_copy
from query.shards.reading.merging import id_list
from query.shards.reading.pruning import Condition
from query.shards.reading.scanning import Batch
from query.shards.reading.selecting import Selection, Stopwatch, column_list, where

FEW_ROWS = 200
"""So many rows are scanned faster than a copy is made."""


class ChangedRows:
    """Reads a transaction's uncommitted changes to one sharded table.

    The SQLite table that holds the changes has few indexes, so a join may need an indexed in-memory copy of it.
    """

    def __init__(self, source: Source, oid: int) -> None:
        self._source, self._sqlite, self._name = source, source.sqlite, f"main.x{oid}"
        self._changes = -1  # of the connection, when the following were valid
        self._count = 0
        self._spent = Stopwatch()
        self._copy: Copy | None = None

    def without_changed(self, committed: Iterable[Batch]) -> Iterator[Batch]:
        """Remove the rows that the transaction has updated or deleted."""
        text = f"SELECT value FROM json_each(?) WHERE (SELECT 1 FROM {self._name} WHERE _id = value)"
        for batch in filter(None, committed):
            changed = {number for (number,) in self._sqlite.execute(text, (id_list(batch),))}
            yield [row for row in batch if row[0] not in changed] if changed else batch

    def rows(self, table: Table, columns: Sequence[int], conditions: Sequence[Condition]) -> Iterable[Batch]:
        """Return the transaction's rows that match, in the order in which they were written."""
        if (changes := self._sqlite.total_changes()) != self._changes:
            self._count = self._sqlite.execute(f"SELECT max(_n) FROM {self._name}").get or 0
            self._changes, self._spent, self._copy = changes, Stopwatch(), None
        with suppress(CopyTooLarge):  # the rows are in memory already, so they are scanned instead
            if self._copy is None and self._count > FEW_ROWS and is_worth_a_copy(self._spent, self._count):
                self._count = 0
                live = [column.number for column in table.columns if not column.dropped]
                rows, source = self._selected(table, live, ()), self._source
                self._copy = Copy(table, live, rows, 0, source.copies_bytes_max)
            if (copy := self._copy) is not None and copy.columns.issuperset(columns):
                self._copy = None
                found = copy.rows(columns, conditions, order="shard")
                self._copy = copy
                return found
        return self._spent.timed(self._selected(table, columns, conditions))

    def _selected(self, table: Table, columns: Sequence[int], conditions: Sequence[Condition]) -> Iterable[Batch]:
        """Select rows with `_n` in the place of the shard."""
        match, values = where(table, conditions)
        current = f"FROM {self._name} WHERE _over IS NULL AND NOT _gone AND {match}"
        return Selection(self._sqlite, f"SELECT _id, _n, _stamp{column_list(columns)} {current} ORDER BY _n", values)
