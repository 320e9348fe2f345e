"""Tables and indexes that go: a large one gives its pages back bit by bit, for SQLite's DROP looks at each of them.

Until then it lies there under another name, which nobody knows. An index lies there as a table: its tree is that of a
table WITHOUT ROWID whose primary key is the index's columns and the row's number. Such a key should hold no NULL, and
`integrity_check` says so while one is left; but `IS` finds it, and VACUUM copies the tree as it is.

Source: sqlite.org/imposter.html, section 2.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

from consensus.fsm.sqlite_state import SqliteState
from consensus.fsm.state_copies import LEAVING
from query.store.schema_edits import edit_schema
from query.store.weights import rows_of_a_step

LARGE_ROWS = 1_000
"""A table with fewer is dropped at once, unless they are heavy."""

ROWS_AT_ONCE = 100
KEYS_AT_ONCE = 500

_INDEX = f"{LEAVING}_index"
"""An older program that is given a copy looks for a digit behind `LEAVING`, and leaves these alone."""

_FIRST = f"SELECT name FROM sqlite_schema WHERE type = 'table' AND name GLOB '{LEAVING}*' LIMIT 1"


class Leaving:
    """Such tables and indexes of a state."""

    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self.on_begun: Callable[[], None] = lambda: None
        """Called when there is another one."""

    def drop(self, name: str) -> None:
        """Have this table go, with its indexes; the names are free from now on. Within a batch."""
        run = self._state.run
        if not self._is_large(name):
            run(f"DROP TABLE {name}")
            return
        indexes = "SELECT name FROM sqlite_schema WHERE type = 'index' AND tbl_name = ? AND sql IS NOT NULL"
        for index in [str(found) for (found,) in self._state.rows(indexes, (name,))]:
            self.drop_index(index)
        run(f"ALTER TABLE {name} RENAME TO {self._free_name(LEAVING)}")
        self.on_begun()

    def drop_index(self, name: str) -> None:
        """Have this index go, if it is there; the name is free from now on. Within a batch."""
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
        """The number of its first page would not do: in a copy of the file another one may have that."""
        found = self._state.rows("SELECT name FROM sqlite_schema WHERE name GLOB ?", (f"{prefix}*",))
        taken = {name for (name,) in found}
        return next(name for number in count() if (name := f"{prefix}{number}") not in taken)

    def empty(self, name: str) -> None:
        """Have all rows of a table go. Within a batch."""
        if not self._is_large(name):
            self._state.run(f"DELETE FROM {name}")
            return
        made = "SELECT sql FROM sqlite_schema WHERE tbl_name = ? AND sql IS NOT NULL ORDER BY type DESC, name"
        statements = [str(sql) for (sql,) in self._state.rows(made, (name,))]
        self.drop(name)
        for statement in statements:  # the table's own comes first
            self._state.run(statement)

    def _is_large(self, name: str) -> bool:
        count = rows_of_a_step(self._state, name, LARGE_ROWS)
        return self._state.row(f"SELECT 1 FROM {name} LIMIT 1 OFFSET {count}") is not None

    def first(self) -> str | None:
        """The next one to be rid of; None: there is none."""
        row = self._state.row(_FIRST)
        return None if row is None else str(row[0])

    def remove_some(self, name: str) -> None:
        """Some of its rows, or the table once it has none. Within a batch."""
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
