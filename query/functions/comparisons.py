"""Comparison operators that SQLite evaluates natively, for types whose stored form sorts like the value.

That is not true of numerics, which `query.functions.numerics` compares.
"""

from __future__ import annotations

import operator as operators
from collections.abc import Callable

from query.functions.library import Library, Scalar
from query.types import Value
from query.values.keys import float_key

LIBRARY = Library()

OPERATORS = {"eq": "=", "ne": "<>", "lt": "<", "le": "<=", "gt": ">", "ge": ">="}

# Each family's functions are called by a prefix and one of the endings above.
PREFIXES = (
    *("int2", "int4", "int8", "int24", "int42", "int28", "int82", "int48", "int84"),
    *("float4", "float8", "float48", "float84"),
    *(
        "bool",
        "char",
        "name",
        "oid",
        "tid",
        "bytea",
        "uuid_",
        "network_",
        "text_",
        "text_pattern_",
    ),
)


def _same(test: Callable[[Value, Value], bool]) -> Callable[[Value, Value], int]:
    """The comparison in Python."""

    def compare(first: Value, second: Value) -> int:
        if isinstance(first, str) != isinstance(second, str):  # NaN, which is a text, is above all numbers
            return int(test(isinstance(first, str), isinstance(second, str)))
        return int(test(first, second))

    return compare


def _of_chars(test: Callable[[str, str], bool]) -> Callable[[str, str], int]:
    return lambda first, second: int(test(first.rstrip(" "), second.rstrip(" ")))


for ending, operator in OPERATORS.items():
    same = _same(getattr(operators, ending))
    LIBRARY.inline(f"({{0}} {operator} {{1}})", *(prefix + ending for prefix in PREFIXES), same=same)
    LIBRARY.inline(f"({{0}} {operator} {{1}})", f"name{ending}text", f"text{ending}name")
    of_chars = _of_chars(getattr(operators, ending))
    LIBRARY.inline(f"({{0}} {operator} {{1}})", f"bpchar{ending}", f"bpchar_pattern_{ending}", same=of_chars)

# Only these two of text are called without the underscore, as well.
LIBRARY.inline("({0} = {1})", "texteq")
LIBRARY.inline("({0} <> {1})", "textne")

# Of a NaN and a number SQLite's `max` takes the NaN, a text, as PostgreSQL does. Of equal ones (0 and -0) both take the
# second, which for SQLite's `max` has to come first.
KINDS = ("int2", "int4", "int8", "float4", "float8", "oid", "tid", "text_", "bpchar_", "network_")
LARGER = Scalar(lambda first, second: max(second, first, key=float_key))  # its arguments fail in their order
LIBRARY.inline("max({1}, {0})", "float4larger", "float8larger", otherwise=LARGER)
LIBRARY.inline("max({0}, {1})", *(f"{kind}larger" for kind in KINDS if "float" not in kind))
LIBRARY.inline("min({0}, {1})", *(f"{kind}smaller" for kind in KINDS))
LIBRARY.inline("min({0}, {1})", "booland_statefunc")
LIBRARY.inline("max({0}, {1})", "boolor_statefunc")

for pair in ("int4", "int8", "int24", "int42", "int28", "int82", "int48", "int84", "float4", "float8", "oid", "tid"):
    LIBRARY.inline("(({0} > {1}) - ({0} < {1}))", f"bt{pair}cmp")
LIBRARY.inline("({0} - {1})", "btboolcmp", "btint2cmp")
