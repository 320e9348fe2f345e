"""Collect before-images of the sharded rows that a transaction changes, locks or references, to send with its commit.

Nodes need them to check the commit for conflicts, because they buffer only recently changed rows. A statement's images
are taken when it ends, while its rows are still cached. They stay valid, because nodes ignore the image of a row that
has a buffered change. For the same reason, a row that changed after the transaction began needs no image.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable
from query.context import interrupts
from query.execution.commit.chunks import ChangedRows, packed_lists
from query.execution.connection import Connection, Row
from query.shards.writing.prefetching import ID
from query.shards.writing.registration import Registration
from query.store.entries import RowImages
from query.types import Value

if TYPE_CHECKING:
    from query.shards.reading.scanning import Batch


class Images:
    """The original rows of sharded tables that one transaction sends with its commit, for conflict detection.

    A method that lacks a row requests it from a holder, so it must run as a job of `query.execution.runner`.
    """

    def __init__(self, connection: Connection, registration: Registration) -> None:
        self._connection = connection
        self._registration = registration
        self._rows: dict[int, dict[Value, Row | None]] = {}  # by table and `_id`; None: it needs no image
        self._referenced: dict[int, set[int]] = {}

    def take(self, stored: Catalog, rows: Iterable[tuple[int, int, int]]) -> None:
        """Keep the images of rows that a statement changes or locks, given as table, `_id` and stamp."""
        since = self._registration.begin()
        wanted: dict[int, list[int]] = {}
        for table, number, stamp in interrupts.checked(rows):
            if number > 0 and stamp <= since:
                wanted.setdefault(table, []).append(number)
            elif number > 0:
                self._rows.setdefault(table, {}).setdefault(number, None)
        for table, numbers in wanted.items():
            self._fetch(stored, table, numbers)

    def take_referenced(self, stored: Catalog, rows: Mapping[int, Collection[int]]) -> None:
        """Keep the images of rows that the transaction's new references go to."""
        for table, numbers in rows.items():
            if isinstance(stored.find(table), ShardedTable):
                self._fetch(stored, table, numbers)
                self._referenced.setdefault(table, set()).update(numbers)

    def keep(self, table: int, rows: Batch, *, are_referenced: bool = False) -> None:
        """Keep the images of committed rows that the transaction has already read with all their columns."""
        known, since = self._rows.setdefault(table, {}), self._registration.begin()
        for row in rows:
            known.setdefault(row[0], row if row[2] <= since else None)
            if are_referenced:
                self._referenced.setdefault(table, set()).add(row[0])

    def for_commit(
        self, stored: Catalog, own: Catalog, changes: Sequence[ChangedRows], shared: Iterable[tuple[int, int]]
    ) -> list[RowImages]:
        """Return the images that a commit needs, in pieces that fit into an entry.

        Args:
            own: The catalog with the transaction's definitions.
            shared: Table and `_id` of the rows that it has locked without counting them as changed.
        """
        needed: dict[int, set[Value]] = {table: set(numbers) for table, numbers in self._referenced.items()}
        for each in changes:
            needed.setdefault(each.table, set()).update(row[0] for row in (*each.updated, *each.deleted))
        for table, number in shared:
            needed.setdefault(table, set()).add(number)
        emptied = {each.table for each in changes if each.emptied}
        pieces = []
        for oid, numbers in needed.items():
            definition = stored.find(oid)
            if isinstance(definition, ShardedTable) and oid not in emptied and own.find(oid) is not None:
                self._fetch(stored, oid, numbers)
                columns = tuple(column.number for column in definition.columns if not column.dropped)
                rows = [_image(row, columns) for number in numbers if (row := self._rows[oid][number])]
                pieces += [RowImages(oid, own.entry_of(oid), columns, packed) for packed in packed_lists(rows)]
        return pieces

    def _fetch(self, stored: Catalog, table: int, numbers: Iterable[Value]) -> None:
        if not isinstance(stored.find(table), ShardedTable):
            return
        known, since = self._rows.setdefault(table, {}), self._registration.begin()
        missing: dict[Value, Row | None] = {number: None for number in numbers if number not in known}
        for row in self._connection.shards.lookup(table, ID, [(number,) for number in missing]) if missing else ():
            number, _, stamp = row[:3]
            if isinstance(stamp, int) and stamp <= since:
                missing[number] = row
        known.update(missing)  # at once, because a job can be interrupted anywhere


def _image(row: Row, columns: Sequence[int]) -> Row:
    """Turn a row of `lookup` into one of `RowImages`. A column that was added since it was read is NULL."""
    number, _, stamp, *values = row
    return number, stamp, *(values[column - 1] if column <= len(values) else None for column in columns)
