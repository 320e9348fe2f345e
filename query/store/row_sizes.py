"""Measures row sizes, so that incremental work can be limited by bytes as well as by rows.

SQLite reads all of a row's pages to update or delete it, whereas `octet_length` reads only the row's header.
"""

from __future__ import annotations

from collections.abc import Sequence

from consensus.fsm.sqlite_state import SqliteState

STEP_BYTES = 1024 * 1024
"""Bytes of rows processed per step of a long operation, which takes a few milliseconds."""


def weight_of(columns: Sequence[str]) -> str:
    """Return a SQLite expression for the total bytes in these columns of a row.

    The sum is a balanced tree, because a chain of 1,600 columns would exceed SQLite's expression depth limit.
    """
    if len(columns) < 2:
        return f"ifnull(octet_length({columns[0]}), 0)" if columns else "0"
    half = len(columns) // 2
    return f"({weight_of(columns[:half])} + {weight_of(columns[half:])})"


def rows_of_a_step(state: SqliteState, name: str, rows_max: int, which: str = "") -> int:
    """Return how many of a table's first rows fill the byte budget for one step of a long operation; at least 1.

    Args:
        name: The SQLite table.
        rows_max: The upper limit. It is returned whenever the rows total less, even if there are fewer rows.
        which: Optional WHERE and ORDER BY clauses.
    """
    long = state.rows("SELECT name FROM pragma_table_info(?) WHERE type <> 'INTEGER'", (name,))
    text = f"SELECT {weight_of([str(column) for (column,) in long])} FROM {name} NOT INDEXED {which} LIMIT {rows_max}"
    total = 0
    for count, (weight,) in enumerate(list(state.rows(text)), 1):
        assert isinstance(weight, int), "it is a sum of lengths"
        total += weight
        if total >= STEP_BYTES:
            return count
    return rows_max
