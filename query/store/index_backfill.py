"""Online index builds: each node backfills a large table's new index in the background while it applies entries.

SQLite's CREATE INDEX would block the applying of entries. But SQLite maintains every existing index, and uses a partial
index only for queries that repeat its WHERE clause. A new index therefore starts empty, with `_stamp > 0` in its WHERE,
which is true of every row and appears in no query. No-op UPDATEs then add the rows, sorted for locality. When the index
is complete, that condition is removed.

SQLite cannot create an empty index on a non-empty table, so the index is created on an empty clone and reassigned in
`sqlite_schema`. While an index is incomplete, the writer keeps `writable_schema` on, so that deleting a row that the
index lacks is not reported as corruption.

Expression indexes need another method, because SQLite scans the whole index for an entry that it cannot find. Their
WHERE clause excludes the *gap*, the range of row ids not yet indexed. Rows are added in id order by briefly negating
their `_stamp`, and the gap is narrowed in the same transaction.

Sources: sqlite.org/partialindex.html, section 3; sqlite.org/lang_altertable.html, section 7; `OP_IdxDelete` in vdbe.c.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

import apsw

from consensus.fsm import encrypted_sqlite
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_copies import StateView
from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.store.catalog import Catalog
from query.store.physical import create_like, order_of
from query.store.row_sizes import rows_of_a_step
from query.store.schema_edits import edit_schema

FIRST = -(2**63)

LARGE_ROWS = 10_000
"""Tables with more rows get their indexes backfilled. A smaller table is indexed directly, in about 10 ms."""

RUN_ROWS = 250_000
"""Rows sorted in memory at a time during an index backfill, which takes about 20 MiB.

Fewer would rewrite each index page more often, and more would exceed an idle node's memory budget.
"""

CACHE_BYTES = 16 * 1024 * 1024
"""The page cache size during an index backfill. It holds most of one sorted run, which is five times faster."""

_ALL = "_stamp > 0"
UNFILLED = f"% {_ALL}"
"""A LIKE pattern that matches the CREATE INDEX statement of an index that is still being backfilled."""

_ADDED = re.compile(rf" (?:WHERE|AND) (?:iif\(_id BETWEEN (\d+) AND (\d+), -1, 1\) \* )?{_ALL}$")

_STRING = re.compile("'[^']*'")

_UNFILLED = f"SELECT name, tbl_name FROM sqlite_schema WHERE type = 'index' AND sql LIKE '{UNFILLED}' ORDER BY name"


@dataclass(frozen=True, slots=True)
class IncompleteIndex:
    """An index that is still being backfilled."""

    name: str
    table: int
    order: str  # the index's key as a SQLite ORDER BY list
    last: int  # the highest row id to backfill; SQLite indexes newer rows itself
    has_gap: bool  # it is filled by `narrow_gap`, not by `sort` and `fill`
    begun: tuple[int, int]  # identifies this build; progress does not carry over to another of the same name


class IndexBackfill:
    """Creates empty indexes on large tables and backfills them incrementally."""

    def __init__(self, state: SqliteState, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog
        self.large_rows = LARGE_ROWS
        self._openings = 0
        self._begun: dict[str, int] = {}
        self.on_begun: Callable[[], None] = lambda: None
        """Called when there may be a new index to backfill."""
        state.on_opened(self._prepare)

    def _prepare(self, connection: apsw.Connection) -> None:
        self._openings += 1
        if connection.execute(_UNFILLED).fetchone() is not None:
            connection.pragma("writable_schema", True)
            self.on_begun()

    def is_large(self, table: int) -> bool:
        """Return whether the table has too many rows to index in one blocking statement."""
        return self._state.row(f"SELECT 1 FROM t{table} LIMIT 1 OFFSET {self.large_rows}") is not None

    def begin(self, table: Table, name: str, statement: str) -> None:
        """Create the index of a CREATE INDEX `statement` empty, for backfilling. Call inside a write transaction."""
        run = self._state.run
        place = f" ON t{table.oid} "
        assert place in statement, "it is an index of that table"
        run("PRAGMA writable_schema = ON")
        run(create_like("moulded", table))
        run(statement.replace(place, " ON moulded ", 1))
        has_expressions = self._state.row("SELECT 1 FROM pragma_index_xinfo(?) WHERE cid = -2", (name,)) is not None
        gap = (0, self._last_row(table.oid)) if has_expressions else None
        edit_schema(self._state, name, tbl_name=f"t{table.oid}", sql=_lacking(statement, gap))
        run("DROP TABLE moulded")
        self._begun[name] = self._begun.get(name, 0) + 1
        self.on_begun()

    def is_whole(self, name: str) -> bool:
        """Return whether this SQLite index exists and is fully built."""
        row = self._state.row("SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = ?", (name,))
        return row is not None and not str(row[0]).endswith(_ALL)

    def rename(self, name: str, now: str, statement: str) -> None:
        """Give an index a new name and CREATE statement on the same key, without a rebuild. Call in a transaction."""
        edit_schema(self._state, name, name=now, sql=statement)

    def first(self) -> IncompleteIndex | None:
        """Return the next index to backfill, or None if all are complete."""
        row = self._state.row(_UNFILLED)
        if row is None:
            return None
        name, table = str(row[0]), int(str(row[1])[1:])
        order = order_of(name, self._catalog.table(table), self._catalog.indexes(table))
        has_gap = _gap_of(self._statement(name)) is not None
        return IncompleteIndex(name, table, order, self._last_row(table), has_gap, self._which(name))

    def _last_row(self, table: int) -> int:
        ((last,),) = self._state.rows(f"SELECT max(_id) FROM t{table}")
        return last if isinstance(last, int) else 0

    def _statement(self, name: str) -> str:
        ((statement,),) = self._state.rows("SELECT sql FROM sqlite_schema WHERE name = ?", (name,))
        return str(statement)

    def _which(self, name: str) -> tuple[int, int]:
        return self._openings, self._begun.get(name, 0)

    def is_there(self, index: IncompleteIndex) -> bool:
        """Return whether a backfill can continue: the index was not dropped or recreated, nor the file reopened."""
        found = self._state.row("SELECT 1 FROM sqlite_schema WHERE name = ?", (index.name,))
        return found is not None and index.begun == self._which(index.name)

    @contextmanager
    def wide(self) -> Iterator[None]:
        """Enlarge the page cache during a backfill. It stays large if a write transaction is open at the end."""
        connection = self._state.connection
        connection.pragma("cache_size", -(CACHE_BYTES // 1024))
        try:
            yield
        finally:
            if not self._state.in_transaction:  # otherwise a thread may be using the connection to COMMIT
                with suppress(apsw.ConnectionClosedError):  # the file was closed meanwhile
                    connection.pragma("cache_size", -(encrypted_sqlite.CACHE_BYTES // 1024))
                    connection.execute("PRAGMA shrink_memory")

    def sort(self, index: IncompleteIndex, after: int) -> Callable[[], Sequence[int]]:
        """Return a job for a thread that finds the next row ids to backfill, in index order; none when done.

        Args:
            after: The highest row id of the previous run, or `FIRST` at the start.
        """
        return partial(_sorted, self._state.view(), index, after)

    def fill(self, index: IncompleteIndex, rows: Sequence[int]) -> None:
        """Add these rows to the index, unless it has them already. Call inside a write transaction."""
        text = f"UPDATE t{index.table} SET _stamp = _stamp WHERE _id = ?"
        self._state.run_each(text, ((row,) for row in rows))

    def has_rows_in_gap(self, index: IncompleteIndex) -> bool:
        """Return whether an expression index still has rows to backfill with `narrow_gap`."""
        gap = _gap_of(self._statement(index.name))
        return bool(gap and self._state.row(f"SELECT 1 FROM t{index.table} WHERE _id BETWEEN ? AND ?", gap))

    def narrow_gap(self, index: IncompleteIndex, count: int) -> None:
        """Backfill the next `count` rows of an expression index, fewer if they are large. Call in a transaction."""
        statement = self._statement(index.name)
        gap = _gap_of(statement)
        assert gap is not None, "it is on expressions"
        count = rows_of_a_step(self._state, f"t{index.table}", count, f"WHERE _id >= {gap[0]} ORDER BY _id")
        some = f"SELECT _id FROM t{index.table} WHERE _id BETWEEN ? AND ? ORDER BY _id LIMIT {count}"
        ((last,),) = self._state.rows(f"SELECT max(_id) FROM ({some})", gap)
        assert isinstance(last, int), "somebody has seen that there are rows"
        negate = f"UPDATE t{index.table} SET _stamp = -_stamp WHERE _id BETWEEN ? AND ?"
        self._state.run(negate, (gap[0], last))
        edit_schema(self._state, index.name, sql=_lacking(whole(statement), (last + 1, gap[1])))
        self._state.run(negate, (gap[0], last))

    def finish(self, index: IncompleteIndex) -> None:
        """Mark a backfilled index as complete, so that queries can use it. Call inside a write transaction."""
        while self.has_rows_in_gap(index):  # new rows that reuse the ids of deleted ones
            self.narrow_gap(index, LARGE_ROWS)
        edit_schema(self._state, index.name, sql=whole(self._statement(index.name)))

    def rest(self) -> None:
        """Turn SQLite's `writable_schema` back off if no index is being backfilled.

        Backfills keep it on, so that SQLite does not report rows missing from an incomplete index as corruption.
        """
        assert not self._state.in_transaction, "a rollback could bring back one that is not"
        if self._state.row(_UNFILLED) is None:
            self._state.connection.pragma("writable_schema", False)


def whole(statement: str) -> str:
    """Remove the temporary backfill condition from a CREATE INDEX statement."""
    return _ADDED.sub("", statement)


def _lacking(statement: str, gap: tuple[int, int] | None) -> str:
    sign = f"iif(_id BETWEEN {gap[0]} AND {gap[1]}, -1, 1) * " if gap else ""
    is_partial = " WHERE " in _STRING.sub("", statement)
    return f"{statement} {'AND' if is_partial else 'WHERE'} {sign}{_ALL}"


def _gap_of(statement: str) -> tuple[int, int] | None:
    found = _ADDED.search(statement)
    return (int(found[1]), int(found[2])) if found and found[1] else None


def _sorted(view: StateView, index: IncompleteIndex, after: int) -> Sequence[int]:
    with view:
        run = f"SELECT _id FROM t{index.table} WHERE _id > ? AND _id <= ? ORDER BY _id LIMIT {RUN_ROWS}"
        ((last,),) = view.rows(f"SELECT max(_id) FROM ({run})", (after, index.last))
        text = f"SELECT _id FROM t{index.table} NOT INDEXED WHERE _id > ? AND _id <= ? ORDER BY {index.order}"
        return array("q", (row for (row,) in view.rows(text, (after, last)) if isinstance(row, int)))
