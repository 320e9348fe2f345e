"""SQL functions that return the sizes of database objects, and format sizes with units.

Source: PostgreSQL 15, section 9.27.7; `dbsize.c`.
"""

from __future__ import annotations

import re
from decimal import ROUND_HALF_UP, Decimal

from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library
from query.system import lookups
from query.system.library import seen_at
from query.system.names import relation_name
from query.system.session_facts import session_of
from query.types import BYTEA, TEXT, Value, is_enum
from query.values.codecs import codec_of

LIBRARY = Library()

UNITS = ("bytes", "kB", "MB", "GB", "TB", "PB")

BYTES_MAX = 10 * 1024
HALVES_MAX = 20 * 1024 - 1
"""From there on the next unit is used. All but bytes are counted in halves, to be rounded at the end."""

INT8_MAX = 2**63 - 1

_SIZE = re.compile(r"\s*([+-]?(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?)\s*(.*?)\s*", re.IGNORECASE | re.DOTALL)


def pretty(size: Decimal) -> str:
    """A size in a unit that leaves it a few digits."""
    if not size.is_finite():
        return f"{size} {UNITS[-1]}"
    if size.copy_abs() < BYTES_MAX:
        return f"{size:f} bytes"
    halves, place = abs(int(size)) // 512, 1
    while halves >= HALVES_MAX and place < len(UNITS) - 1:
        halves, place = halves // 1024, place + 1
    return f"{Decimal((halves + 1) // 2).copy_sign(size):f} {UNITS[place]}"


@LIBRARY.scalar("pg_size_pretty")
def pretty_bytes(size: int) -> str:
    return pretty(Decimal(size))


@LIBRARY.scalar("pg_size_pretty_numeric")
def pretty_numeric(size: str) -> str:
    return pretty(Decimal(size))


@LIBRARY.scalar("pg_size_bytes")
def bytes_of(text: str) -> int:
    """The size that somebody has written."""
    found = _SIZE.fullmatch(text)
    if found is None:
        raise SqlError("22023", f'invalid size: "{text}"')
    number, unit = Decimal(found[1]), found[2].lower()
    known = {each.lower(): 1024**place for place, each in enumerate(UNITS)}
    if unit and unit not in known:
        hint = 'Valid units are "bytes", "kB", "MB", "GB", "TB", and "PB".'
        raise SqlError("22023", f'invalid size: "{text}"', detail=f'Invalid size unit: "{found[2]}".', hint=hint)
    size = int((number * known.get(unit, 1)).to_integral_value(ROUND_HALF_UP))
    if not -INT8_MAX - 1 <= size <= INT8_MAX:
        raise SqlError("22003", "bigint out of range")
    return size


# --- of what there is -----------------------------------------------------------------------------------------


@LIBRARY.scalar("pg_relation_size(regclass)", "pg_relation_size", "pg_table_size", momentary=True, constant=False)
def relation_size(moment: StatementContext, number: int, fork: str = "main") -> int | None:
    """Of a table without its indexes, or of an index."""
    if relation_name(seen_at(moment), number) is None:
        return None
    size = session_of(moment).size_bytes(number) if fork == "main" else None
    return size or 0  # a view has none, nor has an index that SQLite does without


@LIBRARY.scalar("pg_total_relation_size", momentary=True, constant=False)
def whole_size(moment: StatementContext, number: int) -> int | None:
    size, indexes = relation_size(moment, number), indexes_size(moment, number)
    return None if size is None or indexes is None else size + indexes


@LIBRARY.scalar("pg_indexes_size", momentary=True, constant=False)
def indexes_size(moment: StatementContext, number: int) -> int | None:
    if relation_name(seen_at(moment), number) is None:
        return None
    session = session_of(moment)
    catalog = session.catalog
    found = catalog.find(number)
    keys = [key.oid for key in getattr(found, "keys", ())]
    return sum(session.size_bytes(index) or 0 for index in (*keys, *(each.oid for each in catalog.indexes(number))))


@LIBRARY.scalar("pg_database_size_oid", "pg_database_size_name", momentary=True, constant=False)
def database_size(moment: StatementContext, which: int | str) -> int | None:
    """All databases lie in one file, and nobody measures one alone."""
    if isinstance(which, str):
        lookups.database(seen_at(moment), which)
    return session_of(moment).size_bytes(0)


@LIBRARY.scalar("pg_tablespace_size_oid", "pg_tablespace_size_name", momentary=True, constant=False)
def tablespace_size(moment: StatementContext, which: int | str) -> int | None:
    """That file, too."""
    if isinstance(which, str):
        lookups.tablespace(seen_at(moment), which)
    return session_of(moment).size_bytes(0)


@LIBRARY.scalar("pg_column_size", typed=True)
def value_size(types: tuple[int, ...], value: Value) -> int:
    """The bytes of its binary form, with a header for those whose length differs."""
    if is_enum(types[0]):
        return 4
    payload = codec_of(types[0]).write_binary(value, -1)
    return len(payload) + (types[0] in (TEXT, BYTEA))
