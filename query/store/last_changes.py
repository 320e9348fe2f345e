"""Which entry has changed a table's rows last. It changes with each of them, and is written down once for a batch."""

from __future__ import annotations

from collections.abc import Iterable

from consensus.fsm.sqlite_state import SqliteState


class LastChanges:
    """The table `changed`, with what this batch is to write there."""

    def __init__(self, state: SqliteState) -> None:
        self._state = state
        self._generation = state.generation
        self._new: dict[int, int] = {}
        state.before_commit(self._write)

    def note(self, tables: Iterable[int], entry: int) -> None:
        """This entry was applied, and has changed rows of these."""
        self._look()
        for table in tables:
            self._new[table] = entry

    def of(self, table: int) -> int:
        """The last one; 0: there is no such table."""
        self._look()
        row = self._state.row("SELECT entry FROM changed WHERE oid = ?", (table,))
        # Not by `_new` alone: that still has a table which this batch has dropped, and other nodes have other batches.
        return self._new.get(table, row[0]) if row is not None and isinstance(row[0], int) else 0

    def _look(self) -> None:
        if self._generation != self._state.generation:  # that batch came to nothing
            self._generation = self._state.generation
            self._new.clear()

    def _write(self) -> None:
        self._look()
        if self._new:
            changed = [(entry, table) for table, entry in self._new.items()]
            self._state.run_each("UPDATE changed SET entry = ? WHERE oid = ?", changed)
            self._new.clear()
