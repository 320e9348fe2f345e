"""The view that shows a whole table with a transaction's changes; see `query.execution.uncommitted.overlay`."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.catalog.definitions import Table
from query.store.columns import stored_type


@dataclass(frozen=True, slots=True)
class OverlayView:
    """Describes the SQLite view that merges a table with a transaction's uncommitted rows.

    It has the table's current and committed definitions, and whether the transaction truncated it.
    """

    table: Table
    base: Table | None  # the committed definition; None if the transaction created the table
    emptied: int = 0  # the overlay version that truncated the committed rows, or 0


def create_view(shown: OverlayView) -> str:
    oid = shown.table.oid
    columns = ", ".join(["_id", "_stamp", *(f"c{column.number}" for column in shown.table.columns)])
    rows = f"SELECT {columns} FROM x{oid} WHERE _over IS NULL AND NOT _gone"
    if shown.base is not None and not shown.emptied:
        rows = f"{_base_rows(shown.table, shown.base)} UNION ALL {rows}"
    return f"CREATE TEMP VIEW t{oid} AS {rows}"


def types_of(table: Table) -> dict[str, str]:
    return {f"c{column.number}": stored_type(column) for column in table.columns}


def _base_rows(table: Table, base: Table) -> str:
    """Return SQL for the committed rows that the transaction has not changed. Columns that it added are NULL."""
    known = {column.number: stored_type(column) for column in base.columns}
    columns = ["_id", "_stamp"]
    for column in table.columns:
        is_there = known.get(column.number) == stored_type(column)
        columns.append(f"c{column.number}" if is_there else f"NULL AS c{column.number}")
    changed = f"SELECT _id FROM x{table.oid}"
    return f"SELECT {', '.join(columns)} FROM store.t{table.oid} WHERE _id NOT IN ({changed})"
