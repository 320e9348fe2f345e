"""Changes of a few rows that concern no others, with all that follows from their text worked out once.

Most statements that change something are such ones, and come again and again. What they find is read as short queries
are (`execution.short_reads`); what is left to do for each is here.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from query.emit.changes import WrittenChange
from query.emit.queries import Written
from query.execution.changed_rows import ChangedRow
from query.execution.rules import is_plain, parents_of, scope_of, unique_keys
from query.execution.settling import strength_of
from query.execution.short_reads import ShortRead, ShortReads
from query.prepared import Row


class SmallChange:
    """One of them, for one catalog and place."""

    __slots__ = (
        "_checked",
        "_end",
        "_is_delete",
        "_required",
        "concerns_others",
        "freed_key",
        "is_plain",
        "parents",
        "read",
        "scope",
        "strength",
        "table",
        "touched",
    )

    def __init__(self, written: WrittenChange, read: ShortRead) -> None:
        self.read = read
        self.table = table = read.stored.table(written.table)
        self.concerns_others = written.concerns_others
        """What is not left to the store, if other statements of the transaction follow."""
        self.is_plain = is_plain(written, table, read.stored)
        """All of it can be left to the store."""
        self.scope = () if read.tables else scope_of(written, table, read.stored)
        self.strength = strength_of(written, table, read.stored)
        self.parents = parents_of(written, table)
        self.freed_key = next(iter(unique_keys(table, read.stored)), 0) if written.kind == "delete" else 0
        """See `Rules.note_removal`; 0: none."""
        self.touched = written.changed if written.kind == "update" else None
        """The columns that may be others than before; None: any."""
        self._is_delete = written.kind == "delete"
        self._end = 2 + len(written.columns)
        self._checked = bool(written.checks)
        live = [column for column in table.columns if not column.dropped]
        self._required = [2 + place for place, column in enumerate(live) if column.not_null]

    def rows(self, found: Sequence[Row], new_row: Callable[[], int]) -> list[ChangedRow] | None:
        """What becomes of what was found; None: a rule is broken.

        Args:
            new_row: Gives the number of a row that is new.
        """
        rows = []
        for row in found:
            number, stamp, values = row[0], row[1], None
            if not self._is_delete:
                values = row[2 : self._end]
                if None in values and any(row[place] is None for place in self._required):
                    return None
                if self._checked and 0 in row[self._end :]:
                    return None
            if number is None:
                rows.append(ChangedRow(new_row(), 0, values))
            else:
                rows.append(ChangedRow(number, stamp, values))  # type: ignore[arg-type]  # the table is STRICT
        return rows


def small_change(written: WrittenChange, read: ShortRead, reads: ShortReads) -> SmallChange | None:
    """A change, if it is one; None: it may take long, or there is more to it.

    Args:
        read: How its rows are found, by `as_query`.
        reads: Know what is short.
    """
    if written.conflict is not None or written.is_joined or written.returning or not reads.is_short(read.written):
        return None
    return SmallChange(written, read) if written.firing is None else None


def as_query(written: WrittenChange) -> Written:
    """What finds the rows of a change."""
    return Written(written.text, written.functions, written.inputs, written.system)
