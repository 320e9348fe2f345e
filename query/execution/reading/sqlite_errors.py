"""Translate SQLite's errors to PostgreSQL's."""

from __future__ import annotations

from collections.abc import Callable

import apsw

from query.context import interrupts
from query.errors import SqlError, too_deep, unsupported
from query.limits import Limit

REFUSALS = (
    ("argument of ntile", "22014", "argument of ntile must be greater than zero"),
    ("second argument to nth_value", "22016", "argument of nth_value must be greater than zero"),
    ("offset must be a non-negative number", "22013", "invalid preceding or following size in window function"),
    ("frame starting offset", "22013", "frame starting offset must not be negative"),
    ("frame ending offset", "22013", "frame ending offset must not be negative"),
    ("integer overflow", "22003", "bigint out of range"),
    ("string or blob too big", "54000", "invalid memory alloc request size"),
)
"""A fragment of SQLite's message, with the corresponding SQLSTATE and message of PostgreSQL."""

TOO_DEEP = ("Expression tree is too large", "parser stack overflow", "too many terms in compound SELECT")
TOO_MANY_PARAMETERS = ("variable number must be between", "too many SQL variables")


def translated[T](job: Callable[[], T]) -> T:
    """Run a job and return its result, converting SQLite's errors to `SqlError`.

    Raises:
        SqlError: The matching PostgreSQL error, or 0A000 if SQLite cannot run the statement, as with nested recursive
            queries.
    """
    try:
        return job()
    except (apsw.SQLError, apsw.TooBigError) as error:
        interrupts.raise_if_fired()  # SQLite reports some interrupts as plain errors
        told = str(error)
        if any(words in told for words in TOO_DEEP):
            raise too_deep() from error
        if any(words in told for words in TOO_MANY_PARAMETERS):
            raise SqlError("0A000", "statement has too many parameters", hint=Limit.PARAMETERS.hint) from error
        for begin, sqlstate, what in REFUSALS:
            if begin in told:
                raise SqlError(sqlstate, what) from error
        raise unsupported(f"this statement ({told})") from error
