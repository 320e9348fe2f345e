"""Finds a statement's rows on a second SQLite connection, where it can pause while the session calls a function.

A running statement pins its connection's snapshot and schema, so the function cannot use the same one. The second
connection gets a copy of the uncommitted rows that the statement reads. Nothing that is written to it is committed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

import apsw
import trio

from query.catalog.definitions import ShardedTable, Table
from query.context import interrupts
from query.emit.changes import EmittedChange
from query.execution.concurrency.locks import NO_KEY_UPDATE
from query.execution.connection import Connection
from query.execution.fast_path.small_changes import as_query
from query.execution.planning.invalidation import is_affected
from query.execution.planning.plans import Plan, StalePlan
from query.execution.transaction import Transaction
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay import Overlay, tables_of
from query.execution.writing.deferred_constraints import DeferredConstraints
from query.execution.writing.executor import Part, WriteExecutor
from query.prepared import Row
from query.routines.journal import Journal
from query.shards.writing.rechecks import stamp_query
from query.types import Value

if TYPE_CHECKING:
    from query.session.state import SessionState

PAUSED_MAX = 16
"""The most statements of a process that pause at once. Each has its own thread, because its functions need others."""

COPIED_ROWS = 1000
"""Rows that are copied in one batch."""

_PLACES: trio.lowlevel.RunVar[set[object]] = trio.lowlevel.RunVar("pausing statements")


@contextmanager
def place_to_pause() -> Iterator[bool]:
    """Reserve one of the `PAUSED_MAX` places, and yield whether one was free. Waiting for one could deadlock."""
    _PLACES.set(taken := _PLACES.get(set()))
    place = object()
    if len(taken) < PAUSED_MAX:
        taken.add(place)
    try:
        yield place in taken
    finally:
        taken.discard(place)


def parts_before_triggers(plan: Plan) -> list[Part]:
    """Return the parts of a statement that run before its first trigger."""
    parts: list[Part] = []
    for part in plan.parts:
        if isinstance(part.does, EmittedChange) and part.does.firing and part.does.firing.proposed:
            return [*parts, Part(part.number, as_query(part.does.firing.proposed))]
        parts.append(part)
    return parts


class PausingConnection(Connection):
    """A connection that sees the tables of one statement as the session does. Use it only in a statement's thread.

    Args:
        on_rows: Called with the text and the rows of each part's query.
    """

    def __init__(self, state: SessionState, plan: Plan, on_rows: Callable[[str, list[Row]], None]) -> None:
        super().__init__(state.tools.access.connect())
        self._state, self._transaction, self._plan, self._on_rows = state, state.own_transaction(), plan, on_rows
        self._parts = parts_before_triggers(plan)
        self._overlay = Overlay(self.sqlite)
        self._changed: list[Table] = []  # by the transaction
        self._outdated: list[Table] = []  # changed by others since the transaction's snapshot
        self.routines, self.is_calling = state.connection.routines, True
        self.serve(state.tools.access, self._overlay, state.tools.runner)
        self.begin(partial(state.moment, state.statement_us))
        interrupts.watch(self.sqlite)

    def take_snapshot(self) -> int:
        """Begin to read, and return about how many rows `find_rows` has to copy first. May raise `StalePlan`."""
        transaction, session, overlay = self._transaction, self._state.connection, self._state.tools.overlay
        self.sqlite.execute("BEGIN")
        stored, newest = transaction.stored, self._state.shared.catalogs.read(self.sqlite)
        if not transaction.has_snapshot and is_affected(self._plan.privileges, stored, newest):
            raise StalePlan
        count, own = 0, {table.oid for table in overlay.tables}
        for oid in _tables_read(self._parts):
            if not isinstance(table := transaction.catalog.find(oid), Table):
                continue
            is_same = (self.changed_by(oid), newest.entry_of(oid)) == (session.changed_by(oid), stored.entry_of(oid))
            if transaction.has_snapshot and not is_same and (base := stored.find(oid)) is not None:
                self._outdated.append(table)
                sharded = f"SELECT next_id FROM shard_tables WHERE oid = {oid}"
                size = sharded if isinstance(base, ShardedTable) else f"SELECT max(_id) FROM store.t{oid}"
                count += session.sqlite.execute(size).get or 0
            elif oid in own:
                self._changed.append(table)
            if oid in own:
                overlay.see(f"t{oid}")
                count += session.sqlite.execute(f"SELECT max(_n) FROM x{oid}").get or 0
        return count

    def find_rows(self, inputs: Sequence[Value]) -> None:
        """Run the statement up to where it would write. The rows of its parts are left in `Transaction.returned`."""
        transaction = self._transaction
        self._copy_tables()
        transaction.returned = {}
        executor = WriteExecutor(self, self._overlay, transaction.catalog, self._write, DeferredConstraints())
        executor.find_together(self._parts, inputs, transaction.returned)

    def execute(self, text: str, inputs: Sequence[Value] = ()) -> apsw.Cursor:
        cursor = super().execute(text, inputs)
        if all(text != part.does.text for part in self._parts):
            return cursor
        self._on_rows(text, rows := list(cursor))
        return self.cursor_over(rows)

    def close(self) -> None:
        if self._overlay.shards is not None:
            self._overlay.shards.end_transaction()
        self._overlay.shards = self.routines = None
        self.sqlite.close(force=True)  # an error's traceback may hold a cursor

    def _copy_tables(self) -> None:
        original, copy = self._state.tools.overlay, self._overlay
        copy.follow(self._transaction.stored)
        copy.reach(original.extent)
        for table in self._changed:
            shown = original.shown(table.oid)
            (copy.empty if shown is not None and shown.emptied else copy.show)(table, self._base(table))
            self._copy(table, original.rows_of(table))
        for table in self._outdated:
            copy.empty(table, self._base(table))
            listed = "".join(f", c{column.number}" for column in table.columns if not column.dropped)
            with closing(self._state.connection.execute(f"SELECT _id, _stamp{listed} FROM t{table.oid}")) as rows:
                self._copy(table, (ChangedRow(row[0], row[1], row[2:]) for row in rows))
            for index in self._transaction.catalog.btrees(table.oid):
                if all(columns := [part.column for part in index.parts]):
                    copy.index(table, index.oid, columns)

    def _copy(self, table: Table, rows: Iterable[ChangedRow]) -> None:
        remaining = iter(rows)
        while batch := list(islice(remaining, COPIED_ROWS)):
            self._write(table, batch, None)
            self._overlay.spill(self._state.tools.access.spill)

    def _base(self, table: Table) -> Table | None:
        assert self._overlay.stored is not None, "the tables have been copied"
        return base if isinstance(base := self._overlay.stored.find(table.oid), Table) else None

    def _write(self, table: Table, rows: Sequence[ChangedRow], touched: frozenset[int] | None) -> None:
        self._overlay.write(table, self._base(table), rows, touched)


class FoundRows:
    """The rows that the parts of a write gave on the second connection.

    The write uses them instead of reading again, when it might find other rows than those that it made its calls for.
    """

    def __init__(self, plan: Plan, journal: Journal) -> None:
        self._queries = parts_before_triggers(plan)
        self._parts, self._journal = plan.parts[: len(self._queries)], journal
        self._rows: dict[str, list[Row]] = {}
        self._position: dict[bytes, int] = {}
        self._is_valid = False

    def add(self, text: str, rows: list[Row]) -> None:
        self._rows[text], self._position = rows, self._journal.position()

    def get(self, text: str, plan: Plan, transaction: Transaction) -> list[Row] | None:
        """Return the rows of a part's query, or None if it has to run."""
        if text == next(iter(self._rows)):
            transaction.tools.runner.require_thread()
            texts = [part.does.text for part in parts_before_triggers(plan)]
            self._is_valid = texts == list(self._rows) and self._are_current(transaction)
            if self._is_valid:
                self._journal.skip_to(self._position)
        return self._rows.get(text) if self._is_valid else None

    async def lock_targets(self, transaction: Transaction) -> None:
        """Lock the committed rows that the write would change, so that others stop changing them."""
        for part, query in zip(self._parts, self._queries, strict=True):
            if isinstance(part.does, EmittedChange) and part.does.kind != "insert":
                numbers = {row[0] for row in self._rows[query.does.text] if isinstance(row[0], int) and row[0] > 0}
                while numbers and not await transaction.take_rows({part.does.table: numbers}, NO_KEY_UPDATE):
                    transaction.tools.runner.refuse_late()

    def _are_current(self, transaction: Transaction) -> bool:
        """Return whether the target rows are unchanged, and no part depends on what an upsert finds."""
        sqlite = transaction.tools.connection.sqlite
        for part, rows in zip(self._parts, self._rows.values(), strict=True):
            if not isinstance(change := part.does, EmittedChange):
                continue
            if change.conflict is not None and part is not self._parts[-1]:
                return False
            text = stamp_query(transaction.stored, change.table)
            for row in interrupts.checked(rows):
                if isinstance(row[0], int) and row[0] > 0 and sqlite.execute(text, row[:2]).get != row[1]:
                    return False
        return True


def _tables_read(parts: Sequence[Part]) -> frozenset[int]:
    texts = [part.does.text for part in parts]
    for part in parts:
        if isinstance(part.does, EmittedChange) and (conflict := part.does.conflict) is not None:
            texts += [text for text, _ in (*conflict.lookups, conflict.returning or ("", 0))]
    return frozenset().union(*map(tables_of, texts))
