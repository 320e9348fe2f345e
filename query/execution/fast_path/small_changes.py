"""The fast path for simple writes of a few rows, with everything that depends only on the statement precomputed.

Most writes are of this kind, and are repeated often. `query.execution.fast_path.short_reads` computes their rows, and
this module checks and converts them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from query.emit.changes import EmittedChange
from query.emit.queries import EmittedQuery
from query.execution.fast_path.short_reads import ShortRead, ShortReads
from query.execution.sequence.forecast import NEXTVAL
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.writing.constraints import is_plain, parents_of, scope_of, unique_keys
from query.execution.writing.executor import strength_of
from query.prepared import Row

if TYPE_CHECKING:
    from query.shards.keyed.writes import ShardedWrite


class SmallChange:
    """A small INSERT, UPDATE or DELETE prepared to run on the event loop, for one catalog and one set of settings."""

    __slots__ = (
        "_checked",
        "_end",
        "_is_delete",
        "_required",
        "concerns_others",
        "draws",
        "freed_key",
        "has_simple_locks",
        "is_plain",
        "parents",
        "read",
        "scope",
        "serial",
        "sharded",
        "strength",
        "table",
        "touched",
    )

    def __init__(self, written: EmittedChange, read: ShortRead) -> None:
        self.read = read
        self.table = table = read.stored.table(written.table)
        self.concerns_others = written.concerns_others
        """Whether the write needs unique or foreign key checks now, if more statements of the transaction follow."""
        self.is_plain = is_plain(written, table, read.stored)
        """Whether the checks at commit time suffice for all its unique and foreign keys."""
        self.scope = () if read.tables else scope_of(written, table, read.stored)
        self.sharded: ShardedWrite | None = None
        """Its further checks, if it involves sharded tables."""
        self.strength = strength_of(written, table, read.stored)
        self.parents = parents_of(written, table)
        self.freed_key = next(iter(unique_keys(table, read.stored)), 0) if written.kind == "delete" else 0
        """The unique key on which a DELETE takes a dummy lock, or 0; see `ConstraintChecker.note_removal`."""
        self.draws = not NEXTVAL.isdisjoint(written.functions)
        """Whether it calls `nextval`."""
        self.serial = written.serial
        self.has_simple_locks = not (self.concerns_others or self.freed_key or self.draws)
        """Whether it locks only its table and its rows, and finding those rows has no effects."""
        self.touched = written.changed if written.kind == "update" else None
        """The columns that may change; None for any."""
        self._is_delete = written.kind == "delete"
        self._end = 2 + len(written.columns)
        self._checked = bool(written.checks)
        live = [column for column in table.columns if not column.dropped]
        self._required = [2 + place for place, column in enumerate(live) if column.not_null]

    def rows(self, found: Sequence[Row], new_row: Callable[[], int]) -> list[ChangedRow] | None:
        """Convert the rows that SQLite computed for a write to row changes; None if one violates NOT NULL or CHECK.

        Args:
            new_row: Allocates the id of an inserted row.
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


def small_change(written: EmittedChange, read: ShortRead, reads: ShortReads) -> SmallChange | None:
    """Prepare a write for the fast path. Return None if it may be slow or uses a feature that the path lacks.

    Args:
        read: The query that computes its rows, from `as_query`.
        reads: Decides whether that query qualifies.
    """
    if written.conflict is not None or written.is_joined or written.returning or not reads.is_short(read.written):
        return None
    return SmallChange(written, read) if written.firing is None else None


def as_query(written: EmittedChange) -> EmittedQuery:
    """Return the query that computes a write's rows."""
    return EmittedQuery(written.text, written.functions, written.inputs, written.system)
