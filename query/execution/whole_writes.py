"""Writes to a session's temporary tables, which are ended between two statements of SQLite, and never within one.

If a write is interrupted, SQLite rolls back the whole transaction around it. That of a snapshot holds all that the
session has changed since BEGIN; and what takes rows back has to be done even behind a cancelled statement.

Source: SQLite, "Interrupt A Long-Running Query".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

import apsw

from query.execution.runner import STEPS
from query.types import Value

SORT_KIB_MAX = 512 * 1024
"""SQLite sorts no more than this in memory."""

ROWS_AT_ONCE = 32
"""Between two looks at the clock."""


class WholeWrites:
    """Those of one connection, whose progress handler is `has_to_stop`."""

    def __init__(self, connection: apsw.Connection, has_to_stop: Callable[[], bool]) -> None:
        self._sqlite = connection
        self._has_to_stop = has_to_stop

    def run(self, statement: str, values: Sequence[Value] = ()) -> None:
        """Execute it to its end."""
        self.run_all(statement, (values,))

    def run_sorting(self, statement: str) -> None:
        """The same without spilling: that is done in Python, where it could be ended."""
        before = self._sqlite.pragma("cache_size")
        try:
            self._sqlite.pragma("cache_size", -SORT_KIB_MAX)
            self.run(statement)
        finally:
            self._sqlite.pragma("cache_size", before)

    def run_all(self, statement: str, rows: Iterable[Sequence[Value]]) -> None:
        """The same for each of these."""
        try:
            self._sqlite.set_progress_handler(None)
            self._sqlite.executemany(statement, rows)
        finally:
            self._sqlite.set_progress_handler(self._has_to_stop, STEPS)

    def run_in_time(self, statement: str, rows: Sequence[Sequence[Value]]) -> None:
        """The same, but raises InterruptError and writes none of them if the job has to stop."""
        if len(rows) < ROWS_AT_ONCE:
            self.run_all(statement, rows)
            return
        try:
            self._sqlite.set_progress_handler(None)
            with self._sqlite:  # otherwise SQLite commits each row by itself
                self._sqlite.executemany(statement, self._in_time(rows))
        finally:
            self._sqlite.set_progress_handler(self._has_to_stop, STEPS)

    def _in_time(self, rows: Iterable[Sequence[Value]]) -> Iterator[Sequence[Value]]:
        for count, row in enumerate(rows, 1):
            if not count % ROWS_AT_ONCE and self._has_to_stop():
                raise apsw.InterruptError("its time is up")
            yield row
