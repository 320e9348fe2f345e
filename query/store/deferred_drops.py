"""Drops large tables and indexes incrementally, because SQLite's DROP visits every page.

The object gets a hidden name, and its rows are deleted in the background. An index is redeclared as a WITHOUT ROWID
table whose primary key is the index's columns and the row id, which has the same b-tree. `integrity_check` reports
NULLs in such a key while any remain, but `IS` finds them, and VACUUM copies the b-tree unchanged.

Source: sqlite.org/imposter.html, section 2.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_copies import DROPPED_PREFIX
from query.store.row_sizes import rows_of_a_step
from query.store.schema_edits import edit_schema

LARGE_ROWS = 1_000
"""A table with fewer rows is dropped immediately rather than in the background, unless its rows are large."""

ROWS_AT_ONCE = 100
KEYS_AT_ONCE = 500

_INDEX = f"{DROPPED_PREFIX}_index"
"""The prefix of dropped indexes until deletion."""

_FIRST = f"SELECT name FROM sqlite_schema WHERE type = 'table' AND name GLOB '{DROPPED_PREFIX}*' LIMIT 1"


class DeferredDrops:
    """Drops tables and indexes, leaving the contents of large ones to be deleted in the background."""

    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self.on_begun: Callable[[], None] = lambda: None
        """Called when a dropped table or index is queued for background deletion."""

    def drop(self, name: str) -> None:
        """Drop a table and its indexes, freeing their names immediately. Call inside a write transaction."""
        run = self._state.run
        if not self._is_large(name):
            run(f"DROP TABLE {name}")
            return
        indexes = "SELECT name FROM sqlite_schema WHERE type = 'index' AND tbl_name = ? AND sql IS NOT NULL"
        for index in [str(found) for (found,) in self._state.rows(indexes, (name,))]:
            self.drop_index(index)
        run(f"ALTER TABLE {name} RENAME TO {self._free_name(DROPPED_PREFIX)}")
        self.on_begun()

    def drop_index(self, name: str) -> None:
        """Drop an index if it exists, freeing its name immediately. Call inside a write transaction."""
        row = self._state.row("SELECT tbl_name FROM sqlite_schema WHERE type = 'index' AND name = ?", (name,))
        if row is None:
            return
        if not self._is_large(str(row[0])):
            self._state.run(f"DROP INDEX {name}")
            return
        parts = list(self._state.rows('SELECT coll, "desc" FROM pragma_index_xinfo(?) ORDER BY seqno', (name,)))
        columns = ", ".join(f"k{place} COLLATE {collation!s}" for place, (collation, _) in enumerate(parts))
        key = ", ".join(f"k{place} {'DESC' if descends else 'ASC'}" for place, (_, descends) in enumerate(parts))
        now = self._free_name(_INDEX)
        statement = f"CREATE TABLE {now} ({columns}, PRIMARY KEY ({key})) WITHOUT ROWID"
        edit_schema(self._state, name, type="table", name=now, tbl_name=now, sql=statement)
        self.on_begun()

    def _free_name(self, prefix: str) -> str:
        """Return an unused name with this prefix for a dropped table or index that awaits deletion.

        Names use a counter, because a root page number would not stay unique in a copy of the SQLite file.
        """
        found = self._state.rows("SELECT name FROM sqlite_schema WHERE name GLOB ?", (f"{prefix}*",))
        taken = {name for (name,) in found}
        return next(name for number in count() if (name := f"{prefix}{number}") not in taken)

    def empty(self, name: str) -> None:
        """Truncate a table. Call inside a write transaction."""
        if not self._is_large(name):
            self._state.run(f"DELETE FROM {name}")
            return
        made = "SELECT sql FROM sqlite_schema WHERE tbl_name = ? AND sql IS NOT NULL ORDER BY type DESC, name"
        statements = [str(sql) for (sql,) in self._state.rows(made, (name,))]
        self.drop(name)
        for statement in statements:  # CREATE TABLE comes first
            self._state.run(statement)

    def _is_large(self, name: str) -> bool:
        count = rows_of_a_step(self._state, name, LARGE_ROWS)
        return self._state.row(f"SELECT 1 FROM {name} LIMIT 1 OFFSET {count}") is not None

    def first(self) -> str | None:
        """Return the name of the next dropped table or index that awaits deletion, or None."""
        row = self._state.row(_FIRST)
        return None if row is None else str(row[0])

    def remove_some(self, name: str) -> None:
        """Delete some rows of a dropped table, or the table itself once it is empty. Call in a write transaction."""
        if name.startswith(_INDEX):
            self._remove_keys(name)
            return
        some = f"SELECT _id FROM {name} ORDER BY _id LIMIT {rows_of_a_step(self._state, name, ROWS_AT_ONCE)}"
        row = self._state.row(f"SELECT max(_id) FROM ({some})")
        if row is None or row[0] is None:
            self._state.run(f"DROP TABLE {name}")
        else:
            self._state.run(f"DELETE FROM {name} WHERE _id <= ?", row)

    def _remove_keys(self, name: str) -> None:
        count = rows_of_a_step(self._state, name, KEYS_AT_ONCE)
        keys = list(self._state.rows(f"SELECT * FROM {name} LIMIT {count}"))
        if keys:
            same = " AND ".join(f"k{place} IS ?" for place in range(len(keys[0])))
            self._state.run_each(f"DELETE FROM {name} WHERE {same}", keys)
        else:
            self._state.run(f"DROP TABLE {name}")
