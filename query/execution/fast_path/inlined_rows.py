"""Inline a transaction's few uncommitted rows into a query, as a CTE that shadows the stored table.

Flushing them to a temporary table (`query.execution.uncommitted.overlay`) would take five times as long as the rest of
a short query, and only the session's own connection would see them.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from query.catalog.definitions import Table
from query.execution.uncommitted.changed_rows import ChangedRow
from query.store.columns import stored_type
from query.types import Value

FEW_ROWS = 4
"""The most rows to inline per table. Each row count needs its own SQLite statement."""

TEXTS_KEPT = 1000

Types = tuple[tuple[int, str], ...]
"""The number and the stored type of each column."""

Changed = tuple[Table, Sequence[ChangedRow]]
"""A table, and the latest version of each row that the transaction has changed in it."""


def with_own(text: str, inputs: int, changes: Sequence[Changed]) -> tuple[str, list[Value]] | None:
    """Rewrite a query to see these uncommitted rows. Return its SQL and extra parameters, or None if unsupported.

    Args:
        text: SQLite SQL that reads stored tables by name.
        inputs: Its number of parameters.
    """
    if not takes_tables(text):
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
    return with_tables(text, ", ".join(defined)), more


def takes_tables(text: str) -> bool:
    """Return whether `with_tables` can rewrite a query."""
    return text.startswith(("SELECT ", "WITH ")) and not text.startswith("WITH RECURSIVE ")


def with_tables(text: str, defined: str) -> str:
    """Put these CTEs before a query and its own ones."""
    return f"WITH {defined}{text.replace('WITH', ',', 1) if text.startswith('WITH ') else ' ' + text}"


@lru_cache(TEXTS_KEPT)
def _defined(oid: int, columns: Types, first: int, changed: int, there: int) -> str:
    """Return a CTE that merges a stored table with changed rows given as parameters.

    Args:
        first: The first parameter's number. The ids of all changed rows come first, then each undeleted row.
        changed: The number of changed rows.
        there: The number of those that are not deleted.
    """
    names = ", ".join(["_id", "_stamp", *(f"c{number}" for number, _ in columns)])
    numbers = ", ".join(f"?{first + place}" for place in range(changed))
    parts = [f"SELECT {names} FROM store.t{oid} WHERE _id NOT IN ({numbers})"]  # contains no client text
    parts += parameter_rows(columns, first + changed, there)
    return f"t{oid}({names}) AS NOT MATERIALIZED ({' UNION ALL '.join(parts)})"


def parameter_rows(columns: Types, first: int, count: int) -> list[str]:
    """Return a SELECT for each of `count` rows, whose `_id`, `_stamp` and columns are parameters from `first` on."""
    # Cast to the column's type: without a matching affinity SQLite uses no index.
    types = ["INTEGER", "INTEGER", *(type_ for _, type_ in columns)]
    parts = []
    for at in range(first, first + count * len(types), len(types)):
        values = [
            f"?{place}" if type_ == "ANY" else f"CAST(?{place} AS {type_})" for place, type_ in enumerate(types, at)
        ]
        parts.append(f"SELECT {', '.join(values)}")
    return parts
