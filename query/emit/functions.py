"""Describe the Python functions that an emitted statement needs registered on its SQLite connection."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b

from mesh.dataclass import dataclass
from query.bound.routine_calls import ROWS_CALL
from query.bound.volatile import VOLATILE
from query.errors import unsupported
from query.functions.library import Aggregate, Rows, Scalar
from query.types import Value


@dataclass(frozen=True, slots=True)
class ZippedFunctions:
    """Several set-returning functions run as one, with their rows side by side as in ROWS FROM.

    The combined function takes the arguments of all of them, in order.
    """

    parts: tuple[RequiredFunction, ...]


@dataclass(frozen=True, slots=True)
class InnerQuery:
    """A table-valued function that runs a LATERAL subquery, given its SQL text and packed parameters."""

    width: int


@dataclass(frozen=True, slots=True)
class RequiredFunction:
    """A function to register on the SQLite connection, under the name by which the emitted SQL calls it."""

    name: str
    does: Scalar | Aggregate | Rows | ZippedFunctions | InnerQuery
    types: tuple[int, ...] = ()  # of the arguments, if it is told them
    arity: int = -1  # of `Rows`
    ordinality: bool = False  # its rows have their number as a last column
    framed: bool = False  # an aggregate over a window
    distinct: bool = False  # an aggregate whose last argument tells which rows are the same
    defined: tuple[tuple[str, int, int], ...] = ()  # the columns, if the statement says them


Functions = dict[str, RequiredFunction]
"""By name."""


def _without_session(*_: Value) -> Value:
    raise unsupported("calling a user-defined function here")


ROUTINE = Scalar(_without_session, strict=False, constant=False)
"""Stands for any user-defined function. A session's connection calls its host instead."""


TYPES_IN_NAME_MAX = 12
"""More argument types are replaced by their hash, because SQLite refuses a function name of over 255 bytes."""


def sql_name(function: str, types: tuple[int, ...] = ()) -> str:
    """What a function of the library is called in SQLite: `sum(int4)` has letters that a name cannot have."""
    plain = "".join(letter if letter.isalnum() else "_" for letter in function)
    suffixes = list(map(str, types))
    if len(types) > TYPES_IN_NAME_MAX:
        suffixes = [blake2b(" ".join(suffixes).encode(), digest_size=16).hexdigest()]
    return "_".join(("pg", plain, *suffixes))


def calls_volatile(text: str) -> bool:
    """Whether this text for SQLite may give other rows each time."""
    return sql_name(ROWS_CALL) in text or any(f"{sql_name(function)}(" in text for function in VOLATILE)


Plain = Callable[..., Value]
