"""Functions that give rows, as tables of SQLite's: `f(1, t.c2)` in FROM.

Their arguments are hidden columns of the table: SQLite finds out by itself which of the tables beside it has to be read
before, so that each row of that one gets the rows of its own.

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
"""Of a call: what the planner goes by, as PostgreSQL's does by 1,000 of most functions."""

COST_OF_A_CALL = 1000.0
"""Much, so that what can be read once is not read for each row of something else."""


class RowFunction:
    """A module for `apsw.Connection.create_module`.

    Args:
        call: What gives the rows.
        arity: How many arguments it takes.
        width: How many columns its rows have.
    """

    def __init__(self, call: Callable[..., Iterable[Row]], arity: int, width: int) -> None:
        self.call = call
        self.arity = arity
        self.width = width

    def register(self, connection: apsw.Connection, name: str) -> None:
        """Have the function on a connection, by this name."""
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
        """Have all arguments told, in their order; a plan that does not know them yet is none."""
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
        """It holds nothing."""

    Destroy = Disconnect


class _Cursor:
    """The rows of a call, one after the other."""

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
