"""Expose set-returning functions as SQLite virtual tables, for `f(1, t.c2)` in FROM.

The arguments are hidden columns. SQLite's planner therefore reads the tables that they depend on first, and calls the
function for each of their rows.

Source: SQLite's documentation, "The Virtual Table Mechanism of SQLite", section 2.3.2.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

import apsw

from query.context import interrupts
from query.types import Value

Row = tuple[Value, ...]

ROWS_EXPECTED = 100
"""The planner's estimate of rows per call. PostgreSQL assumes 1,000 for most functions."""

COST_OF_A_CALL = 1000.0
"""The planner's cost of a call. It is high, so that a function is not needlessly put in an inner loop."""


class RowFunction:
    """A virtual table module (`apsw.Connection.create_module`) for one set-returning function.

    Args:
        call: Produces the rows.
        arity: The number of arguments.
        width: The number of result columns.
    """

    def __init__(self, call: Callable[..., Iterable[Row]], arity: int, width: int) -> None:
        self.call = call
        self.arity = arity
        self.width = width

    def register(self, connection: apsw.Connection, name: str) -> None:
        """Register the function on a connection under this name."""
        connection.create_module(
            name,
            self,  # type: ignore[arg-type]  # what is only read needs fewer methods than the protocol lists
            use_bestindex_object=True,
            eponymous=True,
            eponymous_only=True,
            read_only=True,
        )

    def Connect(  # noqa: N802 (SQLite's name)
        self, connection: apsw.Connection, modulename: str, databasename: str, tablename: str, *args: tuple[Value, ...]
    ) -> tuple[str, RowFunction]:
        columns = [f"c{place}" for place in range(1, self.width + 1)]
        columns += [f"p{place} HIDDEN" for place in range(self.arity)]
        return f"CREATE TABLE x({', '.join(columns)})", self

    Create = Connect

    def BestIndexObject(self, found: Any) -> bool:  # noqa: N802
        """Make SQLite's planner pass all of the function's arguments in order; reject a join order that lacks some."""
        given = set()
        for place in range(found.nConstraint):
            argument = found.get_aConstraint_iColumn(place) - self.width
            if argument < 0 or found.get_aConstraint_op(place) != apsw.SQLITE_INDEX_CONSTRAINT_EQ:
                continue
            if not found.get_aConstraint_usable(place):
                return False
            if argument not in given:
                found.set_aConstraintUsage_argvIndex(place, argument + 1)
                found.set_aConstraintUsage_omit(place, True)
                given.add(argument)
        found.estimatedCost, found.estimatedRows = COST_OF_A_CALL, ROWS_EXPECTED
        return len(given) == self.arity

    def Open(self) -> _Cursor:  # noqa: N802
        return _Cursor(self.call)

    def Disconnect(self) -> None:  # noqa: N802
        """Do nothing: the table holds no resources."""

    Destroy = Disconnect


class _Cursor:
    """A virtual table cursor over the rows of one function call."""

    def __init__(self, call: Callable[..., Iterable[Row]]) -> None:
        self._call = call
        self._rows: Iterator[Row] = iter(())
        self._row: Row | None = None
        self._number = 0

    def Filter(self, number: int, name: str | None, arguments: Sequence[Value] | None) -> None:  # noqa: N802
        self._rows = iter(self._call(*(arguments or ())))
        self._number = 0
        self.Next()

    def Next(self) -> None:  # noqa: N802
        interrupts.check()
        self._row = next(self._rows, None)
        self._number += 1

    def Eof(self) -> bool:  # noqa: N802
        return self._row is None

    def Column(self, place: int) -> Value:  # noqa: N802
        if self._row is None or not 0 <= place < len(self._row):
            return None
        return self._row[place]

    def Rowid(self) -> int:  # noqa: N802
        return self._number

    def Close(self) -> None:  # noqa: N802
        self._rows, self._row = iter(()), None
