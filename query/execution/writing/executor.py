"""Add a statement's changes to the transaction's uncommitted rows, with constraint checks and referential actions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from mesh.dataclass import dataclass
from query.catalog.catalog import Catalog
from query.catalog.definitions import ShardedTable, Table
from query.emit.changes import EmittedChange
from query.emit.queries import EmittedQuery
from query.errors import unsupported
from query.execution.concurrency.locks import NO_KEY_UPDATE, NO_LOCK, REMOVAL, Keys
from query.execution.connection import Connection
from query.execution.fast_path.short_reads import ShortReads
from query.execution.uncommitted.changed_rows import ChangedRow
from query.execution.uncommitted.overlay import Overlay
from query.execution.writing.cascades import Cascades, ChangeBatch, Write
from query.execution.writing.constraints import ConstraintChecker, keyed_columns, moved, unique_keys, values_in
from query.execution.writing.deferred_constraints import DeferredConstraints
from query.execution.writing.row_evaluator import Outcome, RowEvaluator
from query.shards.writing.prefetching import prefetch
from query.types import Value

Row = tuple[Value, ...]


@dataclass(frozen=True, slots=True)
class Part:
    """One sub-statement of a statement with a data-modifying WITH; see `query.bind.modifying_ctes`."""

    number: int  # the id by which later parts read its rows; 0 for the main statement
    does: EmittedQuery | EmittedChange


@dataclass(frozen=True, slots=True)
class Changed:
    """The changes of a statement or sub-statement to one table, and the row locks that they need."""

    written: EmittedChange
    table: Table
    outcome: Outcome
    numbers: set[int]  # ids of the committed rows to lock
    strength: int  # of their locks

    @property
    def rows(self) -> Iterator[tuple[int, int, int]]:
        """The table oid, row id and version stamp of each changed row."""
        return ((self.table.oid, row.number, row.stamp) for row in self.outcome.rows)


def changed(written: EmittedChange, table: Table, outcome: Outcome, catalog: Catalog) -> Changed:
    """Bundle a statement's changed rows with the row locks that they need. This is slow for many rows."""
    numbers = {row.number for row in outcome.rows if row.number > 0}
    return Changed(written, table, outcome, numbers, strength_of(written, table, catalog))


class WriteExecutor:
    """Executes a transaction's writes: computes the rows, stores them, checks constraints and runs cascades.

    Args:
        connection: The session's connection.
        overlay: The uncommitted changes on that connection.
        catalog: The transaction's catalog.
        write: Makes changed rows visible to the transaction.
        timing: Its SET CONSTRAINTS state.
        newest: Reads the latest committed state, if the transaction has a fixed snapshot.
    """

    def __init__(
        self,
        connection: Connection,
        overlay: Overlay,
        catalog: Catalog,
        write: Write,
        timing: DeferredConstraints,
        newest: ShortReads | None = None,
    ) -> None:
        self._connection = connection
        self._overlay = overlay
        self._catalog = catalog
        self._write = write
        # A bound method would form a cycle, which keeps the transaction's rows until a full garbage collection.
        self._changing = RowEvaluator(connection, overlay, partial(_prefetch_keys, connection, catalog))
        self.rules = ConstraintChecker(connection, catalog, overlay, timing, newest)

    @property
    def keys(self) -> Keys:
        """The key values and rows to lock for the constraint checks, in addition to the changed rows."""
        return self.rules.keys

    def check_put_off(self) -> None:
        """Run the postponed checks of deferred constraints that are now due."""
        self.rules.check_put_off()

    def check_upserted(self, changes: Sequence[Changed]) -> None:
        """Recheck the unique keys of upserted rows, and raise 23505 if another row has taken one meanwhile."""
        for each in changes:
            if each.written.conflict is not None:
                self.rules.check_unique(each.table, each.outcome.rows, None)

    def change(self, written: EmittedChange, inputs: Sequence[Value]) -> list[Changed]:
        """Execute one INSERT, UPDATE or DELETE. Return the changes of its cascades, followed by its own."""
        found, before = self._find(written, inputs)
        if not written.concerns_others:
            self._write(found.table, found.outcome.rows, touched_by(written))
            return [self._for_locking(found, {})]
        return self._settle([found], [self.show(found) if before is None else before])

    def together(
        self, parts: Sequence[Part], inputs: Sequence[Value], returned: dict[int, Sequence[Row]]
    ) -> list[Changed]:
        """Execute a statement with a data-modifying WITH. Return the changes of its cascades, followed by its own.

        Each part sees the tables as they were before the statement.

        Args:
            returned: Receives the result rows of each part, by its number.
        """
        found = self.find_together(parts, inputs, returned)
        refuse_twice(found)
        return self._settle(found, [self.show(each) for each in found])

    def find_together(
        self, parts: Sequence[Part], inputs: Sequence[Value], returned: dict[int, Sequence[Row]]
    ) -> list[Changed]:
        """Compute the changes of all sub-statements of a data-modifying WITH in one snapshot, without writing them."""
        before = self._overlay.version
        found = []
        # An open query pins SQLite's snapshot.
        snapshot = self._connection.sqlite.execute("SELECT 1 FROM store.changed UNION ALL SELECT 2")
        try:
            self._overlay.is_query_open = True
            for part in parts:
                if isinstance(part.does, EmittedQuery):
                    returned[part.number] = list(self._connection.run(part.does, inputs))
                    continue
                one, shown = self._find(part.does, inputs)
                returned[part.number] = one.outcome.returned
                found.append(one)
                if shown is not None:
                    self._overlay.undo(before)
        finally:
            snapshot.close()
            self._overlay.is_query_open = False
        return found

    def _find(self, written: EmittedChange, inputs: Sequence[Value]) -> tuple[Changed, dict[int, Row] | None]:
        """Compute the rows that an INSERT, UPDATE or DELETE changes.

        An upsert writes its rows as it goes, so their old values are returned too, for the foreign key checks.
        """
        table = self._catalog.table(written.table)
        before: dict[int, Row] = {}

        def show(row: ChangedRow) -> None:
            if changes_old(written):
                before.update(self.rules.keys_before(table, [row]))
            self._write(table, [row], None)

        outcome = self._changing.find(written, table, inputs, show)
        for number in outcome.left_alone:
            self.rules.note_row(NO_KEY_UPDATE if changes_old(written) else NO_LOCK, table, number)
        found = changed(written, table, outcome, self._catalog)
        return found, before if written.conflict is not None and outcome.rows else None

    def show(self, change: Changed) -> dict[int, Row]:
        """Make changed rows visible to their transaction, and return their old values if foreign keys need them."""
        rows = change.outcome.rows
        before = self.rules.keys_before(change.table, rows) if changes_old(change.written) else {}
        self._write(change.table, rows, touched_by(change.written))
        return before

    def check_keys(self, changes: list[Changed], before: Sequence[dict[int, Row]]) -> list[Changed]:
        """Check the unique keys of written rows, and return the changes with the lock strength that they need."""
        for each in changes:
            if each.written.kind != "delete":
                self.rules.check_unique(each.table, each.outcome.rows, touched_by(each.written), each.written.conflict)
        return list(map(self._for_locking, changes, before, strict=False))

    def cascades(self) -> Cascades:
        return Cascades(self._connection, self._catalog, self._changing, self.rules, self._write)

    def _settle(self, changes: list[Changed], before: Sequence[dict[int, Row]]) -> list[Changed]:
        """Enforce unique and foreign keys once all rows are written. Return the cascaded changes, then `changes`."""
        changes = self.check_keys(changes, before)
        if any(before):
            return [self._for_locking(each, {}) for each in self._follow(changes, before)] + changes
        for each in changes:
            self.rules.check_targets(each.table, each.outcome.rows, {})
        return changes

    def _for_locking(self, change: Changed, before: dict[int, Row]) -> Changed:
        """Downgrade row locks to FOR NO KEY UPDATE if no key value changed, as when an ORM sets all columns."""
        if change.strength != REMOVAL or not change.numbers:
            return change
        if before:
            old = [row for row in change.outcome.rows if row.number > 0]
            if not moved(change.table, keyed_columns(change.table, self._catalog), old, before):
                return replace(change, strength=NO_KEY_UPDATE)
        if change.written.kind != "insert":  # an upsert locks keys in any case
            self.rules.note_removal(change.table, min(change.numbers))
        return change

    def _follow(self, changes: Sequence[Changed], before: Sequence[dict[int, Row]]) -> list[Changed]:
        """Run the referential actions and then check foreign keys, because actions may change the statement's rows."""
        waves = [
            ChangeBatch(each.table, {row.number: row for row in each.outcome.rows}, keys)
            for each, keys in zip(changes, before, strict=True)
        ]
        cascades = self.cascades()
        cascades.follow(waves)
        for each, keys in zip(changes, before, strict=True):
            again = cascades.latest.get(each.table.oid, {})
            self.rules.check_targets(each.table, [row for row in each.outcome.rows if row.number not in again], keys)
        for oid, latest in cascades.latest.items():
            self.rules.check_targets(self._catalog.table(oid), list(latest.values()), cascades.before.get(oid, {}))
        return [
            changed(written, self._catalog.table(written.table), Outcome(rows, [], len(rows)), self._catalog)
            for written, rows in cascades.done.values()
        ]


def _prefetch_keys(connection: Connection, catalog: Catalog, table: Table, proposed: Iterable[Row]) -> None:
    """Fetch from the shards the rows whose unique keys may conflict with the rows of an INSERT ... ON CONFLICT."""
    if isinstance(table, ShardedTable):
        rows = [ChangedRow(0, 0, values) for values in proposed]
        for columns in unique_keys(table, catalog).values():
            prefetch(connection, table, columns, values_in(table, columns, rows))


def refuse_twice(changes: Sequence[Changed]) -> None:
    """Raise 0A000 if two parts of a statement change the same row. In PostgreSQL the plan decides which one wins."""
    rows = [row[:2] for each in changes if changes_old(each.written) for row in each.rows] if changes[1:] else []
    if len(set(rows)) < len(rows):
        raise unsupported("modifying the same row in two parts of a WITH statement")


def changes_old(written: EmittedChange) -> bool:
    """Return whether a statement may update or delete existing rows."""
    return written.kind != "insert" or (written.conflict is not None and written.conflict.updates)


def touched_by(written: EmittedChange) -> frozenset[int] | None:
    """Return the columns that an UPDATE sets, or None (any column) for other statements."""
    return written.changed if written.kind == "update" else None


def strength_of(written: EmittedChange, table: Table, catalog: Catalog) -> int:
    """Return a write's row lock strength. An UPDATE that sets no key column does not block foreign key checks."""
    if written.kind != "update":
        return REMOVAL
    return REMOVAL if written.concerns_others and keyed_columns(table, catalog) & written.changed else NO_KEY_UPDATE
