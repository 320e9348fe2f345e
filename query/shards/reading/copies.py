"""Indexed in-memory copies of a table, for statements that look rows up many times.

A statement does not know in advance how many lookups it needs. It pays for lookups until they have cost as much as a
copy, and then makes one, which is never more than twice the cost of the better choice.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from weakref import WeakSet

import apsw

from query.catalog.definitions import Table
from query.context import interrupts
from query.errors import SqlError
from query.limits import Limit
from query.shards.reading.pruning import EQUALITIES, Condition
from query.shards.reading.scanning import Batch
from query.shards.reading.selecting import Selection, Stopwatch, column_list, operand, where
from query.spill.files import MIB
from query.store import equal_values
from query.store.columns import stored_type

ROW_S = 3e-6
"""The approximate time to fetch one row and add it to a copy."""

_copies: WeakSet[Copy] = WeakSet()
_lock = threading.Lock()


class CopyTooLarge(SqlError):
    def __init__(self, table: Table, bytes_max: int) -> None:
        detail = f'A join needs a copy of sharded table "{table.name}", and such copies may use {bytes_max // MIB} MiB.'
        hint = f"Create an index on the join's columns. {Limit.MEMORY.hint}"
        super().__init__("53200", "out of memory", detail=detail, hint=hint)


def is_worth_a_copy(spent: Stopwatch, rows: int) -> bool:
    """Return whether the lookups so far have taken as long as one more lookup and a copy of this many rows."""
    return spent.lookups > 1 and spent.seconds * (1 - 1 / spent.lookups) >= rows * ROW_S


class Copy:
    """An in-memory SQLite copy of some columns of a sharded table, indexed on demand for repeated lookups.

    It has a connection of its own, so it can be made while a statement is running.

    Args:
        as_of: Identifies the state that the rows are from.
        bytes_max: For all copies of the process together.

    Raises:
        CopyTooLarge: The limit is exceeded.
    """

    def __init__(self, table: Table, columns: Sequence[int], rows: Iterable[Batch], as_of: int, bytes_max: int) -> None:
        self.columns, self.as_of, self.size_bytes = frozenset(columns), as_of, 0
        self._table, self._bytes_max = table, bytes_max
        self._indexed: set[str] = {"", "_id"}
        self._sqlite = apsw.Connection(":memory:")
        self._sqlite.pragma("temp_store", "memory")
        self._sqlite.pragma("journal_mode", "off")
        interrupts.watch(self._sqlite)
        equal_values.provide(self._sqlite)
        defined = "".join(f", c{number} {stored_type(table.columns[number - 1])}" for number in columns)
        self._sqlite.execute(f"CREATE TABLE copy (_id INTEGER PRIMARY KEY, shard ANY, _stamp ANY{defined}) STRICT")
        with _lock:
            _copies.add(self)
        self._sqlite.execute("BEGIN")
        for batch in rows:
            self._sqlite.executemany(f"INSERT INTO copy VALUES (?, ?, ?{', ?' * len(columns)})", batch)
            self._check_size()
        self._sqlite.execute("COMMIT")

    def rows(self, columns: Sequence[int], conditions: Sequence[Condition], order: str = "_id") -> Selection:
        """Return the matching rows, by an index that is made on first use."""
        leading = [each for each in conditions if each.operator in EQUALITIES] or conditions[:1]
        parts = ", ".join([operand(self._table, each) for each in leading])
        if parts not in self._indexed:
            self._sqlite.execute(f"CREATE INDEX IF NOT EXISTS i{len(self._indexed)} ON copy ({parts})")
            self._indexed.add(parts)
            self._check_size()
        match, values = where(self._table, conditions)
        text = f"SELECT _id, shard, _stamp{column_list(columns)} FROM copy WHERE {match} ORDER BY {order}"
        return Selection(self._sqlite, text, values)

    def _check_size(self) -> None:
        self.size_bytes = self._sqlite.pragma("page_count") * self._sqlite.pragma("page_size")
        with _lock:
            is_too_large = sum(each.size_bytes for each in _copies) > self._bytes_max
            if is_too_large:
                _copies.discard(self)  # the error's traceback keeps it for a moment
        if is_too_large:
            raise CopyTooLarge(self._table, self._bytes_max)
