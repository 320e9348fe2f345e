"""Rows that a transaction has changed, in memory: most are never looked at before they are committed.

Those that a statement has to see are laid into temporary tables then (`execution.overlay`), which costs ten times as
much.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.context import interrupts
from query.execution.pieces import ChangedRows, StreamedRows
from query.types import Value

KNOWN_MAX = 1000


@dataclass(frozen=True, slots=True)
class ChangedRow:
    """One row as it is from now on."""

    number: int  # negative: it is new, and gets its number when it is applied
    stamp: int
    values: tuple[Value, ...] | None  # of all columns that are not dropped; None: it is gone


class Unseen:
    """Those of one table, by the versions of the overlay.

    Args:
        table: As the transaction has it.
        base: As the store has it.
    """

    def __init__(self, table: Table, base: Table | None) -> None:
        self.table, self.base = table, base
        self.writes: list[tuple[int, Sequence[ChangedRow]]] = []
        self.count = 0
        self.is_shown_in_part = False
        """Somebody began to lay them into a temporary table, and was interrupted."""

    def add(self, version: int, rows: Sequence[ChangedRow]) -> None:
        """These come on top of what was there."""
        self.writes.append((version, rows))
        self.count += len(rows)

    def undo(self, version: int) -> None:
        """Be as it was at this version."""
        while self.writes and self.writes[-1][0] > version:
            self.count -= len(self.writes.pop()[1])

    def rows(self) -> Iterable[ChangedRow]:
        """Each as it is now, the one that was changed last at the end."""
        if len(self.writes) == 1:
            return self.writes[0][1]
        found: dict[int, ChangedRow] = {}
        for _, rows in self.writes:
            for row in interrupts.checked(rows):
                found.pop(row.number, None)
                found[row.number] = row
        return found.values()


class LiveColumns:
    """The columns that an entry speaks of, worked out once for each table."""

    def __init__(self) -> None:
        self._known: dict[tuple[int, frozenset[int] | None], tuple[Table, tuple[int, ...], Sequence[int]]] = {}

    def of(self, table: Table, touched: frozenset[int] | None) -> tuple[tuple[int, ...], Sequence[int]]:
        """The numbers of those that are not dropped, and their places in a row.

        Args:
            touched: None but these are wanted; None: all.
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
    """What becomes of a table; None: nothing.

    Args:
        entry: That the table's definition is from.
        touched: The columns that changes of its rows have set; None: any.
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
