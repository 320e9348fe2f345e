"""Formats key values for the DETAIL of constraint violation errors."""

from __future__ import annotations

from collections.abc import Iterable

from query import types
from query.catalog.definitions import Column, Table
from query.context.settings import DEFAULT_SETTINGS
from query.store.columns import named
from query.store.numerics import scale_of, text_of, unscaled
from query.types import Value

AS_THEY_ARE = frozenset(
    (types.INT2, types.INT4, types.INT8, types.OID, types.TEXT, types.VARCHAR, types.NAME, types.CITEXT)
)


ENUM_MARK = "\ufdd1"
"""Delimits an enum placeholder in an error message. It is a Unicode noncharacter."""


def marked(type_: int, stored: Value) -> str:
    """Return an error-message placeholder for an enum value or array, which the session replaces with its labels."""
    assert isinstance(stored, bytes), "both are stored so"
    return f"{ENUM_MARK}{type_}:{stored.hex()}{ENUM_MARK}"


def key(names: Iterable[str], values: Iterable[str]) -> str:
    """Format column names and values as `Key (a, b)=(1, 2)`."""
    return f"Key ({', '.join(names)})=({', '.join(values)})"


def key_of(table: Table, numbers: tuple[int, ...], values: Iterable[Value]) -> str:
    """Format stored values of these table columns as `Key (a, b)=(1, 2)`."""
    columns = named(table, numbers)
    return key([column.name for column in columns], map(value, columns, values, strict=False))


def value(column: Column | None, stored: Value) -> str:
    """Format a stored value as PostgreSQL prints it. `column` is None for the value of an expression."""
    if stored is None:
        return "null"
    if column is None or column.type in AS_THEY_ARE:
        return str(stored)
    if types.enum_of(column.type):
        return marked(column.type, stored)
    if column.type == types.NUMERIC and isinstance(stored, int | str):
        scale = scale_of(column.typmod)
        return text_of(str(stored)) if scale is None else unscaled(stored, scale)
    from query.values.codecs import codec_of  # the daemon needs none of it but here

    return codec_of(column.type).write_text(stored, column.typmod, DEFAULT_SETTINGS)
