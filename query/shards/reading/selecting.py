"""Query the locally held rows of a sharded table: recent commits, uncommitted changes or an in-memory copy."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

import apsw

from query import types
from query.catalog.definitions import Column, Table
from query.shards.reading.pruning import EQUALITIES, Condition
from query.shards.reading.scanning import Batch
from query.store import equal_values
from query.store.columns import compared
from query.store.numerics import SCALE_SIGNS
from query.types import Value

BATCH_ROWS = 500


def has_key_form(column: Column) -> bool:
    """Return whether equal values of this column can differ in their stored form."""
    return compared(column, "") != ""


def key_form(column: Column, value: Value) -> Value:
    """Compute in Python what `compared` computes in SQLite."""
    if value is None or not has_key_form(column):
        return value
    if column.type == types.NUMERIC and isinstance(value, str):
        return value.rstrip(SCALE_SIGNS)
    if column.type == types.INTERVAL and isinstance(value, bytes):
        return value[:16]
    found: Value = equal_values.canonical(column.type, value) if column.type in equal_values.TYPES else value
    return found


def operand(table: Table, condition: Condition) -> str:
    """Return the SQL expression that a condition compares."""
    name = f"c{condition.column}" if condition.column else "_id"
    return compared(table.columns[condition.column - 1], name) if condition.operator == "key" else name


def where(table: Table, conditions: Iterable[Condition]) -> tuple[str, list[Value]]:
    """Return an SQL condition and its parameters."""
    terms: list[str] = []
    values: list[Value] = []
    for each in conditions:
        if each.operator in EQUALITIES:
            terms.append(f"{operand(table, each)} IN ({', '.join('?' * len(each.values))})")
        else:
            terms.append(f"{operand(table, each)} {each.operator} ?")
        values += each.values
    return " AND ".join(terms) or "1", values


def column_list(columns: Iterable[int]) -> str:
    return "".join([f", c{number}" for number in columns])


class Selection:
    """A SQLite query with its parameters. Each iteration runs it and yields the result rows in batches."""

    __slots__ = ("sqlite", "text", "values")

    def __init__(self, sqlite: apsw.Connection, text: str, values: Sequence[Value]) -> None:
        self.sqlite, self.text, self.values = sqlite, text, values

    def __iter__(self) -> Iterator[Batch]:
        cursor = self.sqlite.execute(self.text, self.values)
        try:
            while batch := list(islice(cursor, BATCH_ROWS)):
                yield batch
        finally:
            cursor.close(force=True)  # a traceback may keep this frame, and an open cursor keeps the snapshot


class Stopwatch:
    """Counts and times a statement's lookups in a sharded table, to decide when an in-memory copy would be cheaper."""

    def __init__(self) -> None:
        self.lookups = 0
        self.seconds = 0.0

    def timed(self, source: Iterable[Batch]) -> Iterator[Batch]:
        """Yield the batches of one lookup, and count the time that they take to produce."""
        self.lookups += 1
        began = time.monotonic()
        for batch in source:
            self.seconds += time.monotonic() - began
            yield batch
            began = time.monotonic()
        self.seconds += time.monotonic() - began
