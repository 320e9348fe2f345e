"""Rows that a transaction has changed, as a part of the statement that has to see them.

A few rows are told in the statement's own text: it defines the table itself that it reads, by the stored one's name. To
lay them into a temporary table (`execution.overlay`) would take five times as long as all the rest of a short query,
and only the session's own connection would have it.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from query.catalog.definitions import Table
from query.execution.changed_rows import ChangedRow
from query.store.columns import stored_type
from query.types import Value

FEW_ROWS = 4
"""Of one table; each number of them is another statement for SQLite."""

TEXTS_KEPT = 1000

Changed = tuple[Table, Sequence[ChangedRow]]
"""A table, and what the transaction has made of some of its rows, each once."""


def with_own(text: str, inputs: int, changes: Sequence[Changed]) -> tuple[str, list[Value]] | None:
    """A query that sees these rows, and what follows its own parameters; None: its text is none that can be told them.

    Args:
        text: It reads stored tables by their names.
        inputs: How many parameters it has.
    """
    is_defining = text.startswith("WITH ")
    if not text.startswith("SELECT ") and (not is_defining or text.startswith("WITH RECURSIVE ")):
        return None
    defined: list[str] = []
    more: list[Value] = []
    for table, rows in changes:
        there = [row for row in rows if row.values is not None]
        types = tuple([(column.number, stored_type(column)) for column in table.columns if not column.dropped])
        defined.append(_defined(table.oid, types, inputs + len(more) + 1, len(rows), len(there)))
        more += [row.number for row in rows]
        for row in there:
            more += [row.number, row.stamp, *(row.values or ())]
    return f"WITH {', '.join(defined)}{text.replace('WITH', ',', 1) if is_defining else ' ' + text}", more


@lru_cache(TEXTS_KEPT)
def _defined(oid: int, columns: tuple[tuple[int, str], ...], first: int, changed: int, there: int) -> str:
    """The table as the transaction sees it.

    Args:
        columns: Their numbers and types.
        first: The number of the first parameter: those of all changed rows come first, then each row that is there.
        changed: So many rows have changed.
        there: So many of them are not gone.
    """
    names = ", ".join(["_id", "_stamp", *(f"c{number}" for number, _ in columns)])
    numbers = ", ".join(f"?{first + place}" for place in range(changed))
    parts = [f"SELECT {names} FROM store.t{oid} WHERE _id NOT IN ({numbers})"]  # numbers and names of this program
    at = first + changed
    for _ in range(there):
        # Columns that have a type are compared by it: SQLite looks up nothing in an index without.
        types = ["INTEGER", "INTEGER", *(type_ for _, type_ in columns)]
        values = [
            f"?{place}" if type_ == "ANY" else f"CAST(?{place} AS {type_})" for place, type_ in enumerate(types, at)
        ]
        parts.append(f"SELECT {', '.join(values)}")
        at += len(values)
    return f"t{oid}({names}) AS NOT MATERIALIZED ({' UNION ALL '.join(parts)})"
