"""Compute the rows that an INSERT, UPDATE or DELETE changes, and check NOT NULL and CHECK, before they are written.

Unique and foreign keys are checked later, by `query.execution.writing.constraints` and again when the commit is
certified.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.context import interrupts
from query.emit.changes import EmittedChange
from query.errors import SqlError
from query.execution.connection import Connection
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay import Overlay, tables_of
from query.execution.writing.error_details import failing_row
from query.types import Value

Row = tuple[Value, ...]

TWICE = "Ensure that no rows proposed for insertion within the same command have duplicate constrained values."


@dataclass(frozen=True, slots=True)
class Outcome:
    """The rows that a statement changes in its table, and its result for the client."""

    rows: list[ChangedRow]
    returned: list[Row]  # by RETURNING
    count: int  # the row count for the command tag
    left_alone: Sequence[int] = ()  # ids of conflicting rows that ON CONFLICT did not change


class RowEvaluator:
    """Computes the rows that an INSERT, UPDATE or DELETE changes; the caller writes them.

    Args:
        connection: The session's connection.
        overlay: The uncommitted changes on that connection.
        prefetch: Called with a table and the proposed rows before ON CONFLICT looks them up.
    """

    def __init__(
        self, connection: Connection, overlay: Overlay, prefetch: Callable[[Table, Iterable[Row]], None] | None = None
    ) -> None:
        self._prefetch = prefetch
        self._connection = connection
        self._overlay = overlay

    def find(
        self, written: EmittedChange, table: Table, inputs: Sequence[Value], show: Callable[[ChangedRow], None]
    ) -> Outcome:
        """Run the statement's query and return the rows that it changes.

        Args:
            table: The definition that this statement sees.
            inputs: The parameter values.
            show: Called with each row if later rows of the same statement have to see it.

        Raises:
            SqlError: 23502 or 23514 if a row violates NOT NULL or CHECK, or any error of an expression.
        """
        self._connection.provide(written.functions, written.system)
        found = self._connection.execute(written.text, tuple(inputs[: written.inputs]))
        try:
            return self._outcome(written, table, inputs, found, show)
        finally:
            # A traceback would keep the cursor alive, and an open cursor pins SQLite's snapshot.
            found.close(force=True)

    def _outcome(
        self,
        written: EmittedChange,
        table: Table,
        inputs: Sequence[Value],
        found: Iterator[Row],
        show: Callable[[ChangedRow], None],
    ) -> Outcome:
        rows: list[ChangedRow] = []
        returned: list[Row] = []
        width = len(written.columns)
        touched: set[Value] = set()
        left_alone: list[int] = []
        version = self._overlay.version
        if written.conflict is not None:
            found = self._settled(written, table, inputs, list(found), touched, left_alone)
        elif written.is_joined:
            found = found_once(found)
        for row in interrupts.checked(found):
            number, stamp, *rest = row
            values = tuple(rest[:width])
            if written.kind != "delete":
                check_row(written, table, values, rest[width + written.returning :])
            if written.conflict is not None and written.conflict.returning is not None:
                returned.append(_with_columns(written, inputs, row))
            elif written.returning:
                returned.append(tuple(rest[width : width + written.returning]))
            changed = ChangedRow(
                number if isinstance(number, int) else self._overlay.new_row(),
                stamp if isinstance(stamp, int) else 0,
                None if written.kind == "delete" else values,
            )
            rows.append(changed)
            if written.conflict is not None:
                touched.add(changed.number)
                show(changed)
        if (conflict := written.conflict) is not None and conflict.returning is not None:
            text, count = conflict.returning
            if reads_table := table.oid in tables_of(text):  # RETURNING must see the table's old state
                self._overlay.undo(version)
            returned = [row for given in returned for row in self._connection.execute(text, given[:count])]
            for changed in rows if reads_table else ():
                show(changed)
        return Outcome(rows, returned, len(rows), left_alone)

    # --- ON CONFLICT ------------------------------------------------------------------------------------------

    def _settled(
        self,
        written: EmittedChange,
        table: Table,
        inputs: Sequence[Value],
        found: Sequence[Row],
        touched: set[Value],
        left_alone: list[int],
    ) -> Iterator[Row]:
        """Apply ON CONFLICT: yield the rows to insert and the updated conflicting rows, and skip the rest.

        Args:
            touched: The ids of the rows that the statement has changed so far.
            left_alone: Receives the ids of conflicting rows that stay unchanged.
        """
        conflict = written.conflict
        assert conflict is not None, "there is one to settle"
        end = 2 + len(written.columns)
        if self._prefetch is not None:
            self._prefetch(table, (row[2:end] for row in found))
        in_the_way = partial(row_in_the_way, self._connection, written, inputs)
        before = [in_the_way(row) if conflict.reads_table else None for row in found]
        for row, old in zip(found, before, strict=True):
            check_row(written, table, row[2:end], row[end + written.returning :])  # even if the row is skipped
            there = in_the_way(row) if old is None or old[0] in touched else old
            if there is None:
                yield row
            elif conflict.updates and there[0] in touched:
                raise affected_twice()
            elif conflict.updates and there[-1]:
                yield there[:-1]
            elif isinstance(there[0], int):
                left_alone.append(there[0])


def check_row(written: EmittedChange, table: Table, values: Row, checks: Sequence[Value]) -> None:
    """Raise 23502 or 23514 if a row breaks NOT NULL, or if one of the results of its checks is false."""
    if None in values:
        live = [column for column in table.columns if not column.dropped]
        for column, value in zip(live, values, strict=True):
            if value is None and column.not_null:
                place = f'column "{column.name}" of relation "{table.name}"'
                what = f"null value in {place} violates not-null constraint"
                raise SqlError(
                    "23502", what, detail=failing_row(table, values), fields={"c": column.name, "t": table.name}
                )
    for name, holds in zip(written.checks, checks, strict=True):
        if holds == 0:
            what = f'new row for relation "{table.name}" violates check constraint "{name}"'
            raise SqlError("23514", what, detail=failing_row(table, values), fields={"n": name, "t": table.name})


def row_in_the_way(connection: Connection, written: EmittedChange, inputs: Sequence[Value], row: Row) -> Row | None:
    """Look up the existing row that a proposed row of INSERT ... ON CONFLICT collides with; None if there is none."""
    conflict = written.conflict
    assert conflict is not None, "there is one to settle"
    given = _with_columns(written, inputs, row)
    for text, count in conflict.lookups:
        found: Row | None = connection.execute(text, given[:count]).fetchone()
        if found is not None:
            return found
    return None


def affected_twice() -> SqlError:
    return SqlError("21000", "ON CONFLICT DO UPDATE command cannot affect row a second time", hint=TWICE)


def _with_columns(written: EmittedChange, inputs: Sequence[Value], row: Row) -> Row:
    """Build an upsert's per-row query parameters: the statement's own, the row's values by column, and its row id."""
    columns: list[Value] = [None] * max(written.columns, default=0)
    for number, value in zip(written.columns, row[2:], strict=False):
        columns[number - 1] = value
    return (*inputs, *columns, row[0])


def found_once(found: Iterator[Row]) -> Iterator[Row]:
    """Yield only the first match of each row, because a join may find a target row several times."""
    seen = set()
    for row in interrupts.checked(found):
        if row[0] not in seen:
            seen.add(row[0])
            yield row
