"""Writes to a session's temporary tables, which are ended between two statements of SQLite, and never within one.

If a write is interrupted, SQLite rolls back the whole transaction around it. That of a snapshot holds all that the
session has changed since BEGIN; and what takes rows back has to be done even behind a cancelled statement.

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
"""Between two looks at the clock."""


class WholeWrites:
    """Those of one connection."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._sqlite = connection

    def run(self, statement: str, values: Sequence[Value] = ()) -> None:
        """Execute it to its end."""
        self.run_all(statement, (values,))

    def run_sorting(self, statement: str) -> None:
        """The same without spilling, because reaching the spill limit would also roll the transaction back."""
        with interrupts.held():
            before = self._sqlite.pragma("cache_size")
            try:
                self._sqlite.pragma("cache_size", -SORT_KIB_MAX)
                self.run(statement)
            finally:
                self._sqlite.pragma("cache_size", before)

    def run_all(self, statement: str, rows: Iterable[Sequence[Value]]) -> None:
        """The same for each of these."""
        with interrupts.held():
            self._sqlite.executemany(statement, rows)

    def run_in_time(self, statement: str, rows: Sequence[Sequence[Value]]) -> None:
        """The same, but raises InterruptError and writes none of them if the job has to stop."""
        if len(rows) < ROWS_AT_ONCE:
            self.run_all(statement, rows)
            return
        with interrupts.held() as deadline, self._sqlite:  # otherwise SQLite commits each row by itself
            for start in range(0, len(rows), ROWS_AT_ONCE):
                deadline.check()
                self._sqlite.executemany(statement, rows[start : start + ROWS_AT_ONCE])
