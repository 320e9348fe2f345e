"""Read and compare `numeric` columns in their storage encodings (`query.store.numerics`).

Expressions represent a numeric as text, but a column stores a scaled integer or a sortable key. Comparisons use the
column's encoding so that indexes apply, and values are converted to text only when needed.
"""

from __future__ import annotations

from decimal import ROUND_CEILING, ROUND_FLOOR, Decimal

from query.catalog.definitions import Column
from query.functions.comparisons import OPERATORS
from query.functions.library import Scalar
from query.store.numerics import SCALE_SIGNS, key_of, scale_of, text_of, unscaled
from query.types import NUMERIC, Value
from query.values.numerics import EXACT

UNSCALED = Scalar(unscaled)
TEXT_OF = Scalar(text_of)


def numeric_key(text: str) -> str:
    """What sorts and compares as the number does, whatever its scale."""
    return key_of(text).rstrip(SCALE_SIGNS)


KEY = Scalar(numeric_key)

COMPARISONS = {
    "numeric_eq": "=",
    "numeric_ne": "<>",
    "numeric_lt": "<",
    "numeric_le": "<=",
    "numeric_gt": ">",
    "numeric_ge": ">=",
    **{f"citext_{ending}": sign for ending, sign in OPERATORS.items()},  # they compare keys as well
}
EXCHANGED = {"=": "=", "<>": "<>", "<": ">", "<=": ">=", ">": "<", ">=": "<="}

ABOVE, BELOW = 9e99, -9e99
"""Beyond all scaled numbers, and below NaN, which is a text."""


def scale(column: Column | None) -> int | None:
    """By how many digits the column's numbers are scaled; None: they are not."""
    return scale_of(column.typmod) if column is not None and column.type == NUMERIC else None


def bound(text: str, digits: int, operator: str) -> Value:
    """What a scaled number is compared with instead of this one, by the same operator.

    A number with more digits than the column has lies between two of them: it equals none.
    """
    if text == "NaN":
        return "NaN"
    number = Decimal(text)
    if number.is_infinite():
        return ABOVE if number > 0 else BELOW
    scaled = number.scaleb(digits, EXACT)
    whole = scaled.to_integral_value(ROUND_CEILING if operator in ("<", ">=") else ROUND_FLOOR)
    if operator in ("=", "<>") and whole != scaled:
        return float(whole) + 0.5 if abs(whole) < 2**52 else ABOVE
    return int(whole) if abs(whole) < 2**63 else ABOVE if whole > 0 else BELOW


BOUND = Scalar(bound)
