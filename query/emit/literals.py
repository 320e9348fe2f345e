"""Format values as SQLite literals."""

from __future__ import annotations

import math

from query.types import Value

INT8_MIN = -(2**63)


def literal(value: Value) -> str:
    """A constant within a statement. Negative numbers are in brackets: `a--1` would begin a comment."""
    match value:
        case None:
            return "NULL"
        case int() if value == INT8_MIN:
            return "(-9223372036854775807 - 1)"  # SQLite takes the number without its sign for a float
        case int():
            return str(int(value)) if value >= 0 else f"({value})"
        case float() if math.isinf(value):
            return "9e999" if value > 0 else "(-9e999)"
        case float():
            return repr(value) if value >= 0 and str(value)[0] != "-" else f"({value!r})"
        case str():
            return "'" + value.replace("'", "''") + "'"
        case bytes():
            return f"x'{value.hex()}'"
