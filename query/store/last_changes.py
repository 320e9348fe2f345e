"""Tracks the Raft index of each table's last row change. It is written once per SQLite transaction, not per entry."""

from __future__ import annotations

from collections.abc import Iterable

from consensus.fsm.sqlite_state import SqliteState


class LastChanges:
    """The Raft index of each table's last row change: the `changed` table, plus updates buffered until commit."""

    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self._generation = state.generation
        self._new: dict[int, int] = {}
        state.before_commit(self._write)

    def note(self, tables: Iterable[int], entry: int) -> None:
        """Record that the Raft entry at index `entry` changed rows of these tables."""
        self._look()
        for table in tables:
            self._new[table] = entry

    def of(self, table: int) -> int:
        """Return the Raft index of the table's last row change, or 0 if the table does not exist."""
        self._look()
        row = self._state.row("SELECT entry FROM changed WHERE oid = ?", (table,))
        # `_new` alone would be nondeterministic: it keeps tables dropped in this batch, and batches differ by node.
        return self._new.get(table, row[0]) if row is not None and isinstance(row[0], int) else 0

    def _look(self) -> None:
        if self._generation != self._state.generation:  # the batch was rolled back
            self._generation = self._state.generation
            self._new.clear()

    def _write(self) -> None:
        self._look()
        if self._new:
            changed = [(entry, table) for table, entry in self._new.items()]
            self._state.run_each("UPDATE changed SET entry = ? WHERE oid = ?", changed)
            self._new.clear()
