"""What stored rows weigh: to change or to delete one, SQLite reads all of its pages.

So a step that is to be short is bounded by bytes as well as by rows. `octet_length` reads a row's head alone.
"""

from __future__ import annotations

from collections.abc import Sequence

from consensus.fsm.sqlite_state import SqliteState

STEP_BYTES = 1024 * 1024
"""Some milliseconds."""


def weight_of(columns: Sequence[str]) -> str:
    """For SQLite: the bytes in these columns of a row. In halves, for it takes no sum of 1,600 terms."""
    if len(columns) < 2:
        return f"ifnull(octet_length({columns[0]}), 0)" if columns else "0"
    half = len(columns) // 2
    return f"({weight_of(columns[:half])} + {weight_of(columns[half:])})"


def rows_of_a_step(state: SqliteState, name: str, rows_max: int, which: str = "") -> int:
    """How many of a table's first rows there are until they weigh `STEP_BYTES`; one, however heavy it is.

    Args:
        state, name: The stored table.
        rows_max: The answer if they never do, also if there are fewer.
        which: A WHERE and an ORDER BY.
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
