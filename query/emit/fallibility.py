"""Determine which expressions can raise an error, because it matters whether and when those are evaluated."""

from __future__ import annotations

import re

from query.bound.bound import (
    Apply,
    ArrayOfRows,
    Bound,
    BoundQuery,
    ComparedWith,
    Constant,
    EachElement,
    HasRows,
    Input,
    Logic,
    OnlyValue,
    Reread,
)
from query.bound.bound_parts import all_parts, within
from query.bound.volatile import VOLATILE
from query.functions.all import find
from query.functions.library import Inline

FOR_ALL_VALUES = re.compile(
    r"(numeric|jsonb|array)_(eq|ne|lt|le|gt|ge)|lower|upper|now|int[248]_numeric|array(contains|contained|overlap)"
    r"|jsonb_(contains|contained|exists.*|(object_field|array_element|extract_path)(_text)?)"
)
"""Functions that conditions often have, and that have an answer whatever they are given."""

OF_A_PATTERN = re.compile(r"(text|name)(ic)?(n?like|regex(eq|ne))")
"""The same, unless their pattern is wrong."""

OPERANDS_MAX = 16
"""Of AND and OR in a condition that goes on behind a NULL: each makes its text deeper, and may double it."""


def may_fail(value: Bound) -> bool:
    """Whether it can end in an error: all that SQLite does not do by itself."""
    return any(map(fails_itself, all_parts(value)))


def fails_itself(part: Bound) -> bool:
    """The same, whatever its parts do."""
    if isinstance(part, Apply):
        does = find(part.function)
        return not isinstance(does, Inline) or does.otherwise is not None
    return isinstance(part, Reread | EachElement)


def query_may_fail(query: BoundQuery) -> bool:
    """The same of all that a query computes."""
    return bool(within(query, Reread)) or any(map(may_fail, within(query, Apply)))


def is_harmless(value: Bound) -> bool:
    """Whether it is known that no row makes it fail, even if it `may_fail`."""
    return all(map(_has_an_answer, filter(fails_itself, all_parts(value))))


def _has_an_answer(part: Bound) -> bool:
    match part:
        case Apply(arguments=(_, Constant() | Input())) if OF_A_PATTERN.fullmatch(part.function):
            return True
    return isinstance(part, Apply) and FOR_ALL_VALUES.fullmatch(part.function) is not None


def has_query(value: Bound) -> bool:
    """Whether one stands in it."""
    return any(isinstance(part, HasRows | OnlyValue | ArrayOfRows | ComparedWith) for part in all_parts(value))


def may_be_repeated(condition: Bound) -> bool:
    """Whether its operands may be written, and computed, twice."""
    is_small = sum(len(part.operands) for part in within(condition, Logic)) <= OPERANDS_MAX
    return is_small and not any(call.function in VOLATILE for call in within(condition, Apply))
