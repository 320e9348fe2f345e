"""Format rows and keys for the DETAIL field of errors."""

from __future__ import annotations

from collections.abc import Sequence

from query import types
from query.catalog.definitions import Column, Table
from query.context.settings import DEFAULT_SETTINGS
from query.store.error_details import ENUM_MARK, marked
from query.store.numerics import scale_of, text_of, unscaled
from query.types import Value
from query.values.codecs import codec_of

SHOWN_MAX = 64
"""The most characters of a value that an error's detail shows."""


def shown_value(column: Column, value: Value) -> str:
    """Return the text form of a column's stored value."""
    if value is None:
        return "null"
    if types.enum_of(column.type):
        return marked(column.type, value)
    if column.type == types.NUMERIC:
        digits = scale_of(column.typmod)
        return text_of(str(value)) if digits is None else unscaled(value, digits)  # type: ignore[arg-type]  # as it lies
    return codec_of(column.type).write_text(value, column.typmod, DEFAULT_SETTINGS)


def failing_row(table: Table, values: Sequence[Value]) -> str:
    """Return PostgreSQL's "Failing row contains" detail for a row that violates a constraint."""
    live = [column for column in table.columns if not column.dropped]
    texts = (shown_value(column, value) for column, value in zip(live, values, strict=True) if column.is_visible)
    cut = (text if len(text) <= SHOWN_MAX or text[0] == ENUM_MARK else f"{text[:SHOWN_MAX]}..." for text in texts)
    return f"Failing row contains ({', '.join(cut)})."


def shown_key(columns: Sequence[Column], values: Sequence[Value]) -> str:
    """Format a key as `(a, b)=(1, 2)`."""
    names = ", ".join(column.name for column in columns)
    return f"({names})=({', '.join(map(shown_value, columns, values, strict=False))})"
