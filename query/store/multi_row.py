"""Turns an INSERT of one row into INSERTs of many, for which SQLite needs a third less time per row."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from query.types import Value

ROWS_MAX, PARAMETERS_MAX = 50, 1000
"""The size of one statement, which stays in SQLite's statement cache."""


def multi_row(
    insert: str, rows: Sequence[Sequence[Value]], *shared: Value
) -> Iterator[tuple[str, Iterable[Sequence[Value]]]]:
    """Yield statements and their lists of parameters, which insert the rows in order.

    As with single rows, a unique violation leaves the earlier rows in place and counted in `total_changes`.

    Args:
        insert: `INSERT INTO … VALUES (…)` with a `?` for each value of a row.
        shared: The values that all rows have. They come first, as `?1`, `?2` and so on.
    """
    width, together = insert.count("?") - len(shared), 0
    if len(rows) >= ROWS_MAX and 0 < width <= PARAMETERS_MAX and set(map(len, rows)) == {width}:
        size = min(ROWS_MAX, PARAMETERS_MAX // width)
        together = len(rows) // size * size
        into, _, values = insert.removeprefix("INSERT ").partition(" VALUES ")
        parameters = ((*shared, *chain.from_iterable(rows[at : at + size])) for at in range(0, together, size))
        yield f"INSERT OR FAIL {into} VALUES {', '.join([values] * size)}", parameters
    if together < len(rows):
        yield insert, [(*shared, *row) for row in rows[together:]]
