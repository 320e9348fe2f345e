"""Prove that a batch's unique keys are free without looking each of them up.

That is possible if they differ from each other, and no other row has a key between their lowest and their highest, as
with serial keys and sorted files.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from query.catalog.definitions import ShardedTable, Table
from query.execution.bulk.columns import Columns
from query.execution.writing.constraints import unique_keys
from query.prepared import Row
from query.store.columns import compared, named, stored_type

if TYPE_CHECKING:
    from query.execution.transaction import Transaction


class KeyRanges:
    """Tracks the lowest and the highest value of each unique key during one COPY."""

    def __init__(self) -> None:
        self._ranges: dict[int, tuple[Row, Row]] = {}

    def free_keys(self, transaction: Transaction, table: Table, columns: Columns) -> dict[int, list[Row]] | None:
        """Return each unique key's values in a batch that is about to be written, or None if one may be taken."""
        found: dict[int, list[Row]] = {}
        for oid, numbers in unique_keys(table, transaction.catalog).items():
            if not _is_plain(transaction, table, oid, numbers):
                return None
            keys = found[oid] = list(zip(*(columns[number] for number in numbers), strict=True))
            if not all(column.not_null for column in named(table, numbers)):
                keys[:] = [key for key in keys if None not in key]
            if keys and not self._are_free(transaction, table, oid, numbers, keys):
                return None
        return found

    def _are_free(
        self, transaction: Transaction, table: Table, oid: int, numbers: Sequence[int], keys: list[Row]
    ) -> bool:
        overlay, ordered = transaction.tools.overlay, sorted(keys)
        low, high = ordered[0], ordered[-1]
        lowest, highest = self._ranges.get(oid, (low, high))
        is_apart = oid in self._ranges and (low > highest or high < lowest)
        self._ranges[oid] = min(low, lowest), max(high, highest)
        if len(set(keys)) < len(keys):
            return False
        names = [f"store.t{table.oid}"] if transaction.stored.find(table.oid) is not None else []
        if not (is_apart and overlay.is_encoded(table.oid)):  # encoded rows have all passed through here
            overlay.index(table, oid, numbers)
            names += [f"x{table.oid}"] if overlay.shown(table.oid) is not None else []
        key, bound = ", ".join(f"c{number}" for number in numbers), ", ".join("?" * len(numbers))
        texts = (f"SELECT 1 FROM {name} WHERE ({key}) >= ({bound}) AND ({key}) <= ({bound}) LIMIT 1" for name in names)
        return not any(transaction.tools.connection.sqlite.execute(text, (*low, *high)).get for text in texts)


def _is_plain(transaction: Transaction, table: Table, oid: int, numbers: tuple[int, ...]) -> bool:
    """Return whether a key is due now, covers all rows, has an index here, and sorts in Python as in SQLite."""
    if isinstance(table, ShardedTable) or transaction.has_snapshot:
        return False
    stored = transaction.stored.find(table.oid)
    if stored is not None and (stored != table or oid not in unique_keys(table, transaction.stored)):
        return False
    if any(key.oid == oid and transaction.timing.is_deferred(key) for key in table.keys):
        return False
    indexes = (index for index in transaction.catalog.indexes(table.oid) if index.oid == oid)
    if any(index.where or len(index.parts) > len(numbers) for index in indexes):
        return False
    return not any(compared(column, "") or stored_type(column) == "ANY" for column in named(table, numbers))
