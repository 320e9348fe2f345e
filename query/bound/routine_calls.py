"""The representation of calls of user-defined functions in a bound statement.

A call is an ordinary function node (`Apply` or `FunctionScan`) with a reserved name. Its first argument is a text
constant that encodes the function's oid and types (`CallShape`); the function's own arguments follow.
"""

from __future__ import annotations

import json
from functools import lru_cache

from mesh.dataclass import dataclass
from query.bound.bound import Apply, Constant, FunctionScan
from query.types import TEXT, Value

STABLE_CALL, VOLATILE_CALL, ROWS_CALL = "routine_stable", "routine_volatile", "routine_rows"
DEFERRED_CALL = "routine_deferred"
"""Returns its arguments packed, so that the session can make the call after the query has ended."""

CALLS = frozenset((STABLE_CALL, VOLATILE_CALL, ROWS_CALL, DEFERRED_CALL))

IN_SQLITE = "pg_routine_"
"""The prefix of their names in SQLite."""

Field = tuple[str, int, int, str]
"""A name, a type, its modifier and a collation."""


@dataclass(frozen=True, slots=True)
class CallShape:
    """The oid of a user-defined function, with the argument and result types of one call to it."""

    function: int
    arguments: tuple[int, ...]
    result: int
    columns: tuple[Field, ...] = ()  # of a composite result
    volatility: str = "v"
    gives_rows: bool = False  # the caller wants rows with separate columns, not one value
    has_effects: bool = False  # see `query.routines.effects`
    collation: str = ""  # of its arguments; its parameters and variables get it

    @property
    def is_volatile(self) -> bool:
        return self.volatility == "v"

    def constant(self) -> Constant:
        parts = self.function, self.arguments, self.result, self.columns, self.volatility, self.gives_rows
        return Constant(TEXT, json.dumps((*parts, self.has_effects, self.collation), separators=(",", ":")))


@lru_cache(1000)
def decode_shape(text: Value) -> CallShape:
    """Read the first argument of a call."""
    assert isinstance(text, str), "the binder has written it"
    function, arguments, result, columns, *rest = json.loads(text)
    return CallShape(function, tuple(arguments), result, tuple(map(tuple, columns)), *rest)


def shape_of(part: object) -> CallShape | None:
    """Return the shape if this part of a statement calls a user-defined function."""
    if not isinstance(part, Apply | FunctionScan) or part.function not in CALLS:
        return None
    first = part.arguments[0]
    return decode_shape(first.value) if isinstance(first, Constant) else None
