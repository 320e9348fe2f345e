"""Write to a session's temporary tables so that a cancel takes effect only between SQLite statements.

If a write is interrupted, SQLite rolls back its whole transaction, which under a snapshot holds all of the session's
changes since BEGIN. Undoing rows must also work after a cancel.

Source: SQLite, "Interrupt A Long-Running Query".
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import apsw

from query.context import interrupts
from query.types import Value

SORT_KIB_MAX = 512 * 1024
"""SQLite sorts no more than this in memory."""

ROWS_AT_ONCE = 32
"""Rows written between two checks of the deadline."""


class UninterruptibleWrites:
    """Executes writes on one SQLite connection with interrupts disabled."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._sqlite = connection

    def run(self, statement: str, values: Sequence[Value] = ()) -> None:
        """Execute a statement without interruption."""
        self.run_all(statement, (values,))

    def run_sorting(self, statement: str) -> None:
        """Execute a statement that sorts, such as CREATE INDEX, without interruption and in memory.

        Hitting the limit on temporary files would, like an interrupt, make SQLite roll back its whole transaction.
        """
        with interrupts.held():
            before = self._sqlite.pragma("cache_size")
            try:
                self._sqlite.pragma("cache_size", -SORT_KIB_MAX)
                self.run(statement)
            finally:
                self._sqlite.pragma("cache_size", before)

    def run_all(self, statement: str, rows: Iterable[Sequence[Value]]) -> None:
        """Execute a statement once for each row of parameters, without interruption."""
        with interrupts.held():
            self._sqlite.executemany(statement, rows)

    def run_in_time(self, statement: str, rows: Sequence[Sequence[Value]]) -> None:
        """Execute a statement per parameter row. On a cancel or timeout, raise InterruptError and write nothing."""
        if len(rows) < ROWS_AT_ONCE:
            self.run_all(statement, rows)
            return
        with interrupts.held() as deadline, self._sqlite:  # otherwise SQLite commits each row by itself
            for start in range(0, len(rows), ROWS_AT_ONCE):
                deadline.check()
                self._sqlite.executemany(statement, rows[start : start + ROWS_AT_ONCE])
