"""Indexes of large tables: there at once, and filled bit by bit, on each node by itself, while entries are applied.

SQLite makes an index in one go, and whoever applies entries waits for that. But it keeps an index that is there up to
date, and goes by a partial one only where a query says what the index's own WHERE does. So an index begins empty, with
`_stamp > 0` in its WHERE: that is so of each row, and no query says it. An UPDATE that changes nothing then puts row
after row into it, those that lie near each other together. When all are in, the WHERE goes.

An index that begins empty on a table with rows is what SQLite has no statement for. It is made on another table like
that one, which is empty, and `sqlite_schema` says then whose it is. As long as there is such an index the connection
that writes has `writable_schema`, which means here: a row that leaves, and that an index does not have yet, is no
damage.

That will not do for an index on expressions: there SQLite looks through all of it for a row that it does not find. Its
WHERE names the *gap*, the numbers of the rows that it lacks, and is false for those. They are put into it in the order
of their numbers, by a stamp that is negative for a moment, and the gap is made narrower in the same transaction.

Sources: sqlite.org/partialindex.html, section 3; sqlite.org/lang_altertable.html, section 7; `OP_IdxDelete` in vdbe.c.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

import apsw

from consensus.fsm import sealed_sqlite
from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_copies import StateView
from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.store.catalog import Catalog
from query.store.physical import create_like, order_of
from query.store.schema_edits import edit_schema
from query.store.weights import rows_of_a_step

FIRST = -(2**63)

LARGE_ROWS = 10_000
"""An index on fewer is made in some 10 ms."""

RUN_ROWS = 250_000
"""Are sorted together, in memory. With fewer each page of the index is written more often, with more they take more
than an idle node has: some 20 MiB."""

CACHE_BYTES = 16 * 1024 * 1024
"""While an index is filled: the pages of a run, mostly. Without them a row takes five times as long."""

_ALL = "_stamp > 0"
UNFILLED = f"% {_ALL}"
"""What the statement of an index is like that lacks rows."""

_ADDED = re.compile(rf" (?:WHERE|AND) (?:iif\(_id BETWEEN (\d+) AND (\d+), -1, 1\) \* )?{_ALL}$")

_STRING = re.compile("'[^']*'")

_UNFILLED = f"SELECT name, tbl_name FROM sqlite_schema WHERE type = 'index' AND sql LIKE '{UNFILLED}' ORDER BY name"


@dataclass(frozen=True, slots=True)
class Unfilled:
    """An index that lacks rows."""

    name: str
    table: int
    order: str  # of its rows, for SQLite
    last: int  # no row with a higher number is lacking: SQLite gives it those that come
    has_gap: bool  # it is filled by `narrow_gap`, not by `sort` and `fill`
    begun: tuple[int, int]  # which of this name it is: another one has none of the rows that this one was given


class Filling:
    """The indexes of a state that lack rows.

    Args:
        state, catalog: Where they are.
    """

    def __init__(self, state: SqliteState, catalog: Catalog) -> None:
        self._state = state
        self._catalog = catalog
        self.large_rows = LARGE_ROWS
        self._openings = 0
        self._begun: dict[str, int] = {}
        self.on_begun: Callable[[], None] = lambda: None
        """Called when there may be another one."""
        state.on_opened(self._prepare)

    def _prepare(self, connection: apsw.Connection) -> None:
        self._openings += 1
        if connection.execute(_UNFILLED).fetchone() is not None:
            connection.pragma("writable_schema", True)
            self.on_begun()

    def is_large(self, table: int) -> bool:
        """Whether an index on it would take too long to be made at once."""
        return self._state.row(f"SELECT 1 FROM t{table} LIMIT 1 OFFSET {self.large_rows}") is not None

    def begin(self, table: Table, name: str, statement: str) -> None:
        """Make an index without rows, within a batch; `statement` is the one that would make it at once."""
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
        """Whether there is an index of this name that has all rows."""
        row = self._state.row("SELECT sql FROM sqlite_schema WHERE type = 'index' AND name = ?", (name,))
        return row is not None and not str(row[0]).endswith(_ALL)

    def rename(self, name: str, now: str, statement: str) -> None:
        """Have this index be another one on the same, within a batch; `statement` is the one that would make that."""
        edit_schema(self._state, name, name=now, sql=statement)

    def first(self) -> Unfilled | None:
        """The next one to be filled; None: all indexes are whole."""
        row = self._state.row(_UNFILLED)
        if row is None:
            return None
        name, table = str(row[0]), int(str(row[1])[1:])
        order = order_of(name, self._catalog.table(table), self._catalog.indexes(table))
        has_gap = _gap_of(self._statement(name)) is not None
        return Unfilled(name, table, order, self._last_row(table), has_gap, self._which(name))

    def _last_row(self, table: int) -> int:
        ((last,),) = self._state.rows(f"SELECT max(_id) FROM t{table}")
        return last if isinstance(last, int) else 0

    def _statement(self, name: str) -> str:
        ((statement,),) = self._state.rows("SELECT sql FROM sqlite_schema WHERE name = ?", (name,))
        return str(statement)

    def _which(self, name: str) -> tuple[int, int]:
        return self._openings, self._begun.get(name, 0)

    def is_there(self, index: Unfilled) -> bool:
        """Whether it still has what it was given."""
        found = self._state.row("SELECT 1 FROM sqlite_schema WHERE name = ?", (index.name,))
        return found is not None and index.begun == self._which(index.name)

    @contextmanager
    def wide(self) -> Iterator[None]:
        """While rows are given to indexes, more pages are kept; and beyond that, if it is left during a batch."""
        connection = self._state.connection
        connection.pragma("cache_size", -(CACHE_BYTES // 1024))
        try:
            yield
        finally:
            if not self._state.is_changing:  # else the thread of a COMMIT may have the connection
                with suppress(apsw.ConnectionClosedError):  # the file was closed meanwhile
                    connection.pragma("cache_size", -(sealed_sqlite.CACHE_BYTES // 1024))
                    connection.execute("PRAGMA shrink_memory")

    def sort(self, index: Unfilled, after: int) -> Callable[[], Sequence[int]]:
        """What finds, in a thread, the numbers of the next rows in the index's order; none: there are no more.

        Args:
            index: That they are for.
            after: The highest number of those before; at first `FIRST`.
        """
        return partial(_sorted, self._state.view(), index, after)

    def fill(self, index: Unfilled, rows: Sequence[int]) -> None:
        """Give it these rows, within a batch. Those that it has already stay."""
        text = f"UPDATE t{index.table} SET _stamp = _stamp WHERE _id = ?"
        self._state.run_each(text, ((row,) for row in rows))

    def has_rows_in_gap(self, index: Unfilled) -> bool:
        """Whether `narrow_gap` has something to do."""
        gap = _gap_of(self._statement(index.name))
        return bool(gap and self._state.row(f"SELECT 1 FROM t{index.table} WHERE _id BETWEEN ? AND ?", gap))

    def narrow_gap(self, index: Unfilled, count: int) -> None:
        """Give it so many rows of its gap, fewer if they are heavy; within a batch."""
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

    def finish(self, index: Unfilled) -> None:
        """It has all rows: queries go by it from now on. Within a batch."""
        while self.has_rows_in_gap(index):  # new ones, with the numbers of some that were deleted
            self.narrow_gap(index, LARGE_ROWS)
        edit_schema(self._state, index.name, sql=whole(self._statement(index.name)))

    def rest(self) -> None:
        """If all indexes are whole, a row that one of them lacks is damage again."""
        assert not self._state.is_changing, "a rollback could bring back one that is not"
        if self._state.row(_UNFILLED) is None:
            self._state.connection.pragma("writable_schema", False)


def whole(statement: str) -> str:
    """The statement for an index with all rows, from that of one that lacks some."""
    return _ADDED.sub("", statement)


def _lacking(statement: str, gap: tuple[int, int] | None) -> str:
    sign = f"iif(_id BETWEEN {gap[0]} AND {gap[1]}, -1, 1) * " if gap else ""
    is_partial = " WHERE " in _STRING.sub("", statement)
    return f"{statement} {'AND' if is_partial else 'WHERE'} {sign}{_ALL}"


def _gap_of(statement: str) -> tuple[int, int] | None:
    found = _ADDED.search(statement)
    return (int(found[1]), int(found[2])) if found and found[1] else None


def _sorted(view: StateView, index: Unfilled, after: int) -> Sequence[int]:
    with view:
        run = f"SELECT _id FROM t{index.table} WHERE _id > ? AND _id <= ? ORDER BY _id LIMIT {RUN_ROWS}"
        ((last,),) = view.rows(f"SELECT max(_id) FROM ({run})", (after, index.last))
        text = f"SELECT _id FROM t{index.table} NOT INDEXED WHERE _id > ? AND _id <= ? ORDER BY {index.order}"
        return array("q", (row for (row,) in view.rows(text, (after, last)) if isinstance(row, int)))
