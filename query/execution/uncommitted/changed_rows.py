"""Buffer a transaction's changed rows in Python objects; most are never read before the commit.

Rows are flushed to temporary tables (`query.execution.uncommitted.overlay`) when a statement has to read them, which
costs ten times as much.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.context import interrupts
from query.execution.commit.chunks import ChangedRows, StreamedRows
from query.types import Value

KNOWN_MAX = 1000


@dataclass(frozen=True, slots=True)
class ChangedRow:
    """The new state of an inserted, updated or deleted row."""

    number: int  # row id; negative for a new row, which gets its final id when the commit is applied
    stamp: int
    values: tuple[Value, ...] | None  # of all columns that are not dropped; None if the row is deleted


class BufferedWrites:
    """A transaction's writes to one table, kept in order in a Python list until a query needs them in SQLite.

    Args:
        table: The definition that the transaction sees.
        base: The committed definition.
    """

    def __init__(self, table: Table, base: Table | None) -> None:
        self.table, self.base = table, base
        self.writes: list[tuple[int, Sequence[ChangedRow]]] = []
        self.count = 0
        self.is_shown_in_part = False
        """Whether a flush to the temporary table began and was interrupted."""

    def add(self, version: int, rows: Sequence[ChangedRow]) -> None:
        """Buffer the rows of one write. `version` is the write's sequence number in its transaction."""
        self.writes.append((version, rows))
        self.count += len(rows)

    def undo(self, version: int) -> None:
        """Discard the buffered writes that follow the transaction's write number `version`."""
        while self.writes and self.writes[-1][0] > version:
            self.count -= len(self.writes.pop()[1])

    def rows(self) -> Iterable[ChangedRow]:
        """Return the latest version of each row, the most recently changed one last."""
        if len(self.writes) == 1:
            return self.writes[0][1]
        found: dict[int, ChangedRow] = {}
        for _, rows in self.writes:
            for row in interrupts.checked(rows):
                found.pop(row.number, None)
                found[row.number] = row
        return found.values()


class LiveColumns:
    """A per-table cache of the columns to include in a commit entry."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, frozenset[int] | None], tuple[Table, tuple[int, ...], Sequence[int]]] = {}

    def of(self, table: Table, touched: frozenset[int] | None) -> tuple[tuple[int, ...], Sequence[int]]:
        """Return the numbers of the columns that are not dropped, and their positions in a row.

        Args:
            touched: Restrict the result to these columns; None for all.
        """
        known = self._known.get((table.oid, touched))
        if known is None or known[0] is not table:
            live = [column.number for column in table.columns if not column.dropped]
            places = [place for place, number in enumerate(live) if touched is None or number in touched]
            if len(self._known) >= KNOWN_MAX:
                self._known.clear()
            known = self._known[table.oid, touched] = table, tuple([live[place] for place in places]), places
        return known[1:]


def for_the_store(
    table: Table,
    entry: int,
    rows: Iterable[ChangedRow],
    live: LiveColumns,
    touched: frozenset[int] | None,
    *,
    emptied: bool = False,
    new: StreamedRows | None = None,
) -> ChangedRows | None:
    """Split a table's changed rows into inserts, updates and deletes for the commit; None if nothing changed.

    Args:
        entry: The log index of the table's definition.
        touched: The columns that updates have set; None if any may have changed.
        new: The inserted rows, if `rows` leaves them out.
    """
    inserted: list[Sequence[Value]] = []
    updated: list[ChangedRow] = []
    deleted: list[Sequence[Value]] = []
    for row in interrupts.checked(rows):
        if row.number < 0:
            if row.values is not None:
                inserted.append(row.values)
        elif row.values is None:
            deleted.append((row.number, row.stamp))
        else:
            updated.append(row)
    if not (inserted or new or updated or deleted or emptied):
        return None
    columns, places = live.of(table, touched if updated and not (inserted or new) else None)
    changed = [(row.number, row.stamp, *[(row.values or ())[place] for place in places]) for row in updated]
    return ChangedRows(table.oid, entry, columns, new or inserted, changed, deleted, emptied)
