"""Expose sharded tables to one session's SQLite connection as virtual tables.

Two are declared when a statement first names a table that is sharded in the committed catalog. For oid 17, `main.s17`
shows the committed rows: those on shard replicas, and the recent changes buffered in `store.t17`. `main.t17` adds the
transaction's own changes, and hides `store.t17`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from itertools import chain
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

import apsw

from query.access import Access
from query.catalog.definitions import ShardedTable, Table
from query.context import interrupts
from query.execution.runner import Runner
from query.execution.uncommitted.uninterruptible_writes import UninterruptibleWrites
from query.shards.reading.changed import ChangedRows
from query.shards.reading.committed import CommittedRows, Source, changed_meanwhile
from query.shards.reading.planning import ROWS_MIN, ScanPlan, declaration
from query.shards.reading.pruning import EQUALITIES, Condition
from query.shards.reading.routing import Router, relocated
from query.shards.reading.row_cache import Key
from query.shards.reading.scanning import Batch
from query.shards.reading.virtual_table import VirtualTable
from query.shards.snapshot import TableSnapshot, read_table

if TYPE_CHECKING:
    from query.execution.uncommitted.overlay import Overlay

MODULE = "sharded"

COPIES_PER_SORT = 4
"""The in-memory copies of a process may use as much memory as this many sorts: a quarter of `sql_memory_mib`."""

REPLAN_FACTOR = 8
"""Statements are planned again when a table has grown or shrunk by this factor."""


class ShardedReads:
    """Manages the SQLite virtual tables through which one session reads sharded tables.

    It keeps them consistent with the catalog and with the transaction's uncommitted changes.
    """

    def __init__(self, sqlite: apsw.Connection, access: Access, overlay: Overlay, runner: Runner) -> None:
        self.access = access
        self.router = Router(access.holders, interrupts.check, self._newest, runner.require_thread)
        self.wants_whole_rows = False
        """The running statement writes or locks, so it needs images, and looks rows up in many SQLite statements."""
        self.cursors: WeakSet[object] = WeakSet()
        self._sqlite, self._overlay = sqlite, overlay
        self._writes = UninterruptibleWrites(sqlite)
        sort_bytes = access.spill.limits.sort_bytes
        self._source = Source(sqlite, self.router, COPIES_PER_SORT * sort_bytes, sort_bytes // 2)
        self._catalog = overlay.stored
        self._committed: dict[int, CommittedRows] = {}
        self._changed: dict[int, ChangedRows] = {}
        self._declared: dict[int, tuple[Table, int] | None] = {}  # with the rows then; None: it has failed
        self._virtual: dict[str, VirtualTable] = {}
        sqlite.create_module(MODULE, self, use_bestindex_object=True, read_only=True)  # type: ignore[arg-type]

    # --- for the session --------------------------------------------------------------------------------------

    def declare(self, oids: Iterable[int]) -> None:
        """Make the virtual tables of these sharded tables ready for a statement."""
        for oid in oids:
            committed = self.committed_rows(oid)
            shown = self._overlay.shown(oid)
            table = committed.table if shown is None else shown.table
            if not self._is_declared(table, max(committed.row_estimate, ROWS_MIN)):
                self._drop(oid)
                committed.snapshot()
                self._create(committed, table)
        for oid in [oid for oid in self._declared if oid not in self._committed]:
            self._drop(oid)

    @contextmanager
    def snapshot(self, oid: int) -> Iterator[TableSnapshot]:
        """Keep the connection at one state of the store, and give this table's part of it."""
        with closing(self._sqlite.execute("SELECT 1 FROM store.changed UNION ALL SELECT 2")):
            yield self.committed_rows(oid).snapshot()

    def lookup(self, oid: int, columns: Sequence[int], keys: Iterable[Key]) -> Batch:
        """Return the committed rows with one of these keys, as `_id`, shard, `_stamp` and all stored columns.

        Later statements of the transaction find these keys, and these rows by `_id`, without asking a holder.

        Args:
            columns: Their numbers; 0 is `_id`.
        """
        with self.snapshot(oid) as snapshot:
            committed = self.committed_rows(oid)
            if max(columns) > len(committed.table.columns):  # the transaction has added it
                return []
            return committed.lookup(snapshot, tuple(columns), keys)

    def has_any(self, oid: int, columns: Sequence[int], keys: Iterable[Key]) -> bool:
        """Return whether a committed row has one of these keys. Unlike `lookup`, it remembers nothing."""
        with self.snapshot(oid) as snapshot:
            return self.committed_rows(oid).has_any(snapshot, tuple(columns), keys)

    def has_columns(self, oid: int, columns: Iterable[int]) -> bool:
        """Return whether `lookup` can search a table by these columns."""
        table = self._overlay.stored and self._overlay.stored.find(oid)
        return isinstance(table, ShardedTable) and max(columns) <= len(table.columns)

    def has_changed(self, oid: int) -> bool:
        """Return whether the transaction has written, truncated or altered a table."""
        return self._overlay.has_written(oid) or self._overlay.shown(oid) is not None

    def end_statement(self) -> None:
        self._changed.clear()
        self.wants_whole_rows = False
        for committed in self._committed.values():
            committed.end_statement()

    def end_transaction(self) -> None:
        self.end_statement()
        for committed in self._committed.values():
            committed.end_transaction()

    # --- for the virtual tables -------------------------------------------------------------------------------

    def Connect(self, _connection: apsw.Connection, _module: str, _schema: str, name: str) -> Any:  # noqa: N802
        table = self._virtual[name]
        return declaration(table.columns), table

    Create = Connect

    def closed(self, cursor: object) -> None:
        """Free a query's copies as soon as it ends, because its session may then be idle for long."""
        self.cursors.discard(cursor)
        if not self.cursors and not self.wants_whole_rows:
            self.end_statement()

    def committed_rows(self, oid: int) -> CommittedRows:
        """Return the reader of a table as the stored catalog defines it."""
        catalog = self._overlay.stored
        assert catalog is not None, "a statement has begun"
        if catalog is not self._catalog:
            self._committed = {key: each for key, each in self._committed.items() if catalog.find(key) == each.table}
            for committed in self._committed.values():
                committed.follow(catalog)
            self._catalog = catalog
        if oid not in self._committed:
            if not isinstance(table := catalog.find(oid), ShardedTable):
                raise changed_meanwhile()
            self._committed[oid] = CommittedRows(self._source, table, catalog)
        return self._committed[oid]

    def rows(
        self, table: VirtualTable, snapshot: TableSnapshot, plan: ScanPlan, conditions: Sequence[Condition]
    ) -> Iterable[Batch]:
        """Return at least the rows that match: first the committed ones, then those of the transaction."""
        oid = snapshot.table
        shown = self._overlay.shown(oid) if table.has_overlay else None
        committed = () if shown is not None and shown.emptied else self._stored_rows(snapshot, plan, conditions)
        if shown is None:
            return committed
        changed = self._changed.get(oid) or self._changed.setdefault(oid, ChangedRows(self._source, oid))
        return chain(changed.without_changed(committed), changed.rows(shown.table, plan.path.columns, conditions))

    def _stored_rows(self, snapshot: TableSnapshot, plan: ScanPlan, conditions: Sequence[Condition]) -> Iterable[Batch]:
        committed, path = self.committed_rows(snapshot.table), plan.path
        width = len(committed.table.columns)
        if any(each.column > width or (not each.column and _are_new(each)) for each in conditions):
            return ()
        if not path.columns or path.columns[-1] <= width:
            return committed.rows(snapshot, path, conditions, may_write=self.wants_whole_rows)
        stored = replace(path, columns=tuple(number for number in path.columns if number <= width))
        added = (None,) * (len(path.columns) - len(stored.columns))  # by the transaction
        rows = committed.rows(snapshot, stored, conditions, may_write=self.wants_whole_rows)
        return ([row + added for row in batch] for batch in rows)

    # --- declarations -----------------------------------------------------------------------------------------

    def _is_declared(self, table: Table, rows: int) -> bool:
        if (known := self._declared.get(table.oid)) is None:
            return False
        is_similar = known[1] / REPLAN_FACTOR < rows < known[1] * REPLAN_FACTOR
        stored = self._virtual[f"s{table.oid}"].table
        return known[0] is table and stored is self._committed[table.oid].table and is_similar

    def _create(self, committed: CommittedRows, table: Table) -> None:
        oid = table.oid
        self._declared[oid] = None
        self._virtual[f"t{oid}"] = VirtualTable(self, table, has_overlay=True)
        self._virtual[f"s{oid}"] = VirtualTable(self, committed.table, has_overlay=False)
        for letter in "ts":
            self._writes.run(f"CREATE VIRTUAL TABLE main.{letter}{oid} USING {MODULE}")
        self._declared[oid] = table, max(committed.row_estimate, ROWS_MIN)

    def _drop(self, oid: int) -> None:
        if oid in self._declared:
            self._declared[oid] = None
            for letter in "ts":
                self._writes.run(f"DROP TABLE IF EXISTS main.{letter}{oid}")
                self._virtual.pop(f"{letter}{oid}", None)
            del self._declared[oid]

    # --- for the router ---------------------------------------------------------------------------------------

    def _newest(self, snapshot: TableSnapshot) -> TableSnapshot:
        """Return the node's newest snapshot if the table has not changed since this one, else only its locations."""
        with closing(self.access.connect()) as sqlite:
            sqlite.execute("BEGIN")
            text = "SELECT coalesce(entry, 0) FROM shard_tables LEFT JOIN changed USING (oid) WHERE oid = ?"
            changed = sqlite.execute(text, (snapshot.table,)).get
            if changed is None:  # it was dropped
                return snapshot
            newest = read_table(sqlite, snapshot.table)
        return newest if max(changed, newest.truncated) <= snapshot.index else relocated(snapshot, newest)


def _are_new(condition: Condition) -> bool:
    """Return whether a condition on `_id` matches only rows that the transaction has inserted."""
    return condition.operator in EQUALITIES and all(isinstance(each, int) and each < 0 for each in condition.values)
