"""The SQL tables in memory: the real ones of the store, with SQLite's own memory for a disk.

The simulator runs them as a part of the ledger whose file is on the simulated disk.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, cast

import apsw
import msgpack

from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context
from query.store.entries import PART
from query.store.index_backfill import FIRST, IncompleteIndex, IndexBackfill, whole
from query.store.tables import STORE_TABLES, StoreTables
from query.types import Value

ROWS_AT_ONCE = 2

_SCHEMA = "SELECT type, name, sql FROM sqlite_schema WHERE sql IS NOT NULL ORDER BY type DESC, name"


class MemoryState:
    """What `StoreTables` needs of a `SqliteState`."""

    generation = 0

    def __init__(self, schema: Iterable[str]) -> None:
        self.connection = apsw.Connection(":memory:")
        self.last_writes: list[Callable[[], None]] = []
        for statement in schema:
            self.connection.execute(statement)

    def rows(self, statement: str, bindings: Sequence[Value] = ()) -> Iterator[tuple[Any, ...]]:
        yield from self.connection.execute(statement, bindings)

    def row(self, statement: str, bindings: Sequence[Value] = ()) -> tuple[Any, ...] | None:
        found: tuple[Any, ...] | None = self.connection.execute(statement, bindings).fetchone()
        return found

    def run(self, statement: str, bindings: Sequence[Value] = ()) -> None:
        self.connection.execute(statement, bindings)

    def run_each(self, statement: str, bindings: Iterable[Sequence[Value]]) -> None:
        self.connection.executemany(statement, bindings)

    def on_opened(self, prepare: Callable[[apsw.Connection], None]) -> None:
        prepare(self.connection)

    def on_close(self, forget: Callable[[], None]) -> None:
        """It is never closed."""

    def before_commit(self, write: Callable[[], None]) -> None:
        self.last_writes.append(write)


class StoreModel:
    """The tables at one moment. They take memory from the first entry on."""

    name = PART

    def __init__(self) -> None:
        self._state: MemoryState | None = None
        self._tables: StoreTables | None = None
        self._filled: tuple[IncompleteIndex | None, int] = None, 0  # which index, and up to which row

    def run(self, payload: bytes, context: Context) -> Result:
        """See `consensus.fsm.parts.Part`; each entry is a batch of its own."""
        if self._state is None or self._tables is None:
            self._open(STORE_TABLES.create)
        assert self._state is not None and self._tables is not None
        result = self._tables.run(payload, context)
        for write in self._state.last_writes:
            write()
        self._fill_some(self._tables.filling)
        return result

    def _fill_some(self, filling: IndexBackfill) -> None:
        """What `StoreMaintenance` does, with so few rows at a time that other entries come in between."""
        assert self._state is not None
        known, after = self._filled
        index = filling.first()
        if index is None:
            return
        after = after if index == known else FIRST
        text = f"SELECT _id FROM t{index.table} WHERE _id > ? ORDER BY _id LIMIT {ROWS_AT_ONCE}"
        rows = [row for (row,) in self._state.rows(text, (after,))]
        if rows:
            filling.fill(index, rows)
        else:
            filling.finish(index)
        self._filled = index, rows[-1] if rows else FIRST

    def look_over(self) -> str:
        """What is wrong with the tables and their indexes; "ok" if nothing is."""
        if self._state is None or self._tables is None:
            return "ok"
        while self._tables.filling.first() is not None:
            self._fill_some(self._tables.filling)
        return str(next(self._state.rows("PRAGMA integrity_check"))[0])

    def rows(self, statement: str) -> list[tuple[Any, ...]]:
        """What a statement finds; nothing as long as there are no such tables."""
        if self._state is None:
            return []
        try:
            return list(self._state.rows(statement))
        except apsw.SQLError:
            return []

    def snapshot(self, at: int) -> bytes:
        """See `consensus.fsm.parts.Part`."""
        return self.packed()

    def packed(self, without: Sequence[str] = ()) -> bytes:
        """All rows, by table: equal tables have equal bytes."""
        if self._state is None:
            return b""
        schema = list(self._state.rows(_SCHEMA))
        rows = [
            (name, list(self._state.rows(f"SELECT * FROM {name} ORDER BY 1, 2")))
            for kind, name, _ in schema
            if kind == "table" and name not in without
        ]
        made = [whole(sql) for _, _, sql in schema]  # an index is filled when each node likes
        packed: bytes = msgpack.packb((made, rows))
        return packed

    def restore(self, payload: bytes) -> None:
        """Become what `snapshot` wrote."""
        self._state = self._tables = None
        if not payload:
            return
        schema, tables = msgpack.unpackb(payload)
        self._open(schema)
        assert self._state is not None
        for name, rows in tables:
            if rows:
                places = ", ".join("?" * len(rows[0]))
                self._state.run_each(f"INSERT INTO {name} VALUES ({places})", rows)

    def _open(self, schema: Iterable[str]) -> None:
        self._state = MemoryState(schema)
        self._tables = StoreTables(cast(SqliteState, self._state), on_malformed=_raise)
        self._tables.filling.large_rows = 1
        self._filled = None, 0


def _raise(error: Exception) -> None:
    raise error
