"""Maps PostgreSQL columns to SQLite: their storage types, and expressions that compare as PostgreSQL does.

A table is stored as `t<oid>`. Its columns are `_id` (the row id), `_stamp` (the Raft index of the row's last change)
and c1, c2 … for the SQL columns. Values use the stored forms of `query.types`; for numeric see `query.store.numerics`.
"""

from __future__ import annotations

from collections.abc import Sequence

from query import types
from query.catalog.definitions import Column, Table
from query.store import equal_values
from query.store.numerics import SCALE_SIGNS, scale_of

_NUMBERS = (types.BOOL, types.INT2, types.INT4, types.INT8, types.OID, types.REGPROC, types.REGCLASS, types.REGTYPE)
_WHOLE = frozenset((*_NUMBERS, types.DATE, types.TIME, types.TIMESTAMP, types.TIMESTAMPTZ))
_TEXTS = frozenset(
    (
        types.TEXT,
        types.VARCHAR,
        types.BPCHAR,
        types.NAME,
        types.CHAR,
        types.JSON,
        types.JSONB,
        types.UNKNOWN,
        types.CITEXT,
    )
)
_BYTES = frozenset((types.BYTEA, types.UUID, types.INET, types.CIDR, types.INTERVAL, types.TIMETZ))


def stored_type(column: Column) -> str:
    """Return the column's type in a STRICT SQLite table.

    Floats and scaled numerics are ANY, because they hold either a number or the text `NaN`.
    """
    if column.type in _WHOLE:
        return "INTEGER"
    if column.type in _TEXTS or (column.type == types.NUMERIC and scale_of(column.typmod) is None):
        return "TEXT"
    return "BLOB" if column.type in _BYTES or types.is_enum(column.type) else "ANY"


def compared(column: Column, text: str) -> str:
    """Wrap `text`, a SQLite expression for a value of the column, so that it compares and sorts as in PostgreSQL.

    Indexes are built on these expressions, so a query must use exactly the same one to use an index.
    """
    if column.type == types.INTERVAL:
        return f"substr({text}, 1, 16)"
    if column.type == types.NUMERIC and scale_of(column.typmod) is None:
        return f"rtrim({text}, '{SCALE_SIGNS}')"
    if column.type in equal_values.TYPES and column.canonical:
        return f"{equal_values.FUNCTION}({column.type}, {text})"
    return text


def case_folded(columns: Sequence[Column], values: Sequence[types.Value]) -> tuple[types.Value, ...]:
    """Return a key with its citext values in lower case, so that all its spellings share one lock."""
    pairs = zip(columns, values, strict=True)
    return tuple([equal_values.canonical(c.type, value) if c.type == types.CITEXT else value for c, value in pairs])


def named(table: Table, numbers: tuple[int, ...]) -> list[Column]:
    """Return the table's columns with these 1-based numbers."""
    return [table.columns[number - 1] for number in numbers]
