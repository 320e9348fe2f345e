"""Ensure that a volatile call such as `random()` is evaluated once, even if the generated SQL reuses its value.

SQLite cannot name a value within an expression, so one helper function saves the value and another retrieves it.

Source: PostgreSQL 15, section 38.7, "Function Volatility Categories".
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from query.bound.bound import (
    Apply,
    ArrayOfRows,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSet,
    BoundValues,
    Choice,
    Constant,
    Derived,
    OnlyValue,
)
from query.bound.bound_parts import all_parts, refuse_swollen, relations_of, rewritten
from query.types import BOOL, INT4

ADVISORY = frozenset(
    f"pg_{verb}{mode}_{key}"
    for verb in (
        "advisory_lock",
        "advisory_xact_lock",
        "try_advisory_lock",
        "try_advisory_xact_lock",
        "advisory_unlock",
    )
    for mode in ("", "_shared")
    for key in ("int4", "int8")
) | {"pg_advisory_unlock_all"}

VOLATILE = ADVISORY | frozenset(
    (
        *("drandom", "setseed", "gen_random_uuid", "clock_timestamp", "timeofday"),
        *("nextval_oid", "nextval_identity", "setval_oid", "setval3_oid", "set_config_by_name"),
        *("pg_sleep", "pg_sleep_for(interval)", "pg_cancel_backend", "pg_terminate_backend"),
        *("uuid_generate_v1", "pgcrypto_gen_salt", "pgcrypto_random_bytes", "trgm_set_limit"),
        *("routine_volatile", "routine_deferred", "routine_rows"),
    )
)
"""Functions of which it can be seen how often they were called."""


def is_volatile(value: Bound) -> bool:
    """Whether it calls one of those."""
    return any(
        (isinstance(part, Apply) and part.function in VOLATILE)
        or (isinstance(part, OnlyValue | ArrayOfRows) and (gives_volatile(part.query) or draws_rows(part.query)))
        for part in all_parts(value)
    )


def gives_volatile(query: BoundQuery) -> bool:
    """Whether one of its columns does."""
    return any(map(is_volatile, _columns(query)))


def draws_rows(query: BoundQuery) -> bool:
    """Whether one of those decides which rows it finds, as in ORDER BY random() LIMIT 1."""
    if any(is_volatile(key.expression) for key in query.order):
        return True
    if any(gives_volatile(each.query) or draws_rows(each.query) for each in query.common):
        return True
    if not isinstance(body := query.body, BoundSelect):
        return False
    within = (each.query for each in relations_of(body.source) if isinstance(each, Derived))
    return (body.where is not None and is_volatile(body.where)) or any(
        gives_volatile(each) or draws_rows(each) for each in within
    )


def _columns(query: BoundQuery) -> Iterator[Bound]:
    match query.body:
        case BoundSelect():
            yield from query.body.targets
        case BoundValues():
            yield from (item for row in query.body.rows for item in row)
        case BoundSet():
            yield from _columns(query.body.left)
            yield from _columns(query.body.right)


def once(make: Callable[..., Bound], *values: Bound) -> Bound:
    """What `make` makes of these values; it may use each several times, but not within a query or an aggregate."""
    refuse_swollen(*values)
    names = [Apply(value.type, "value_aside", (), value.typmod) if is_volatile(value) else value for value in values]
    found = make(*names)
    for name, value in zip(reversed(names), reversed(values), strict=True):
        if name is not value:
            found = _with_aside(found, name, value)
    return found


def shared(row: Mapping[int, Bound], make: Callable[[Mapping[int, Bound]], dict[int, Bound]]) -> dict[int, Bound]:
    """A row, by the numbers of its columns, with those that `make` computes from the others.

    Columns are computed in their order, so the first one that is concerned puts aside what the others want again.
    """
    places = {number: Constant(INT4, -number) for number, value in row.items() if is_volatile(value)}
    names = {at: Apply(row[at].type, "value_aside", (place,), row[at].typmod) for at, place in places.items()}
    made = make({**row, **names})
    found = {**row, **made}
    for number, name in sorted(names.items(), reverse=True):
        if users := [user for user, value in made.items() if name in all_parts(value)]:
            found[number] = name
            body = found[first := min(number, *users)]
            put = Apply(BOOL, "put_aside", (places[number], row[number]))
            found[first] = Choice(body.type, ((put, body),), None, body.typmod)
    return found


def _with_aside(body: Bound, name: Bound, value: Bound) -> Bound:
    """Its place is one that nothing within has, and the same for equal expressions."""
    within = 0

    def count(part: Any) -> None:
        nonlocal within
        within += isinstance(part, Apply) and part.function == "put_aside"

    rewritten(body, count)
    place = Constant(INT4, within)
    body = rewritten(
        body, lambda part: Apply(name.type, "value_aside", (place,), name.typmod) if part is name else None
    )
    return Choice(body.type, ((Apply(BOOL, "put_aside", (place, value)), body),), None, body.typmod)
