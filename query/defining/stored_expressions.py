"""Translate index keys and predicates to SQLite SQL, provided that they need only SQLite's built-in functions."""

from __future__ import annotations

import re
from dataclasses import replace

from query.bind.equivalents import with_lists
from query.bound.bound import Apply, Bound, BoundQuery, ColumnOf, Constant
from query.bound.bound_parts import all_parts
from query.catalog.catalog import Catalog
from query.catalog.definitions import IndexPart, Table
from query.emit.expressions import Expressions
from query.errors import SqlError, unsupported

JOINS_MAX = 16
"""Of `||` in a key, or a condition. With 32 parts that makes 48 values of the longest, and SQLite takes 59."""

_STRING = re.compile(r"\(*(?:'[^']*')+\)*")


class IndexWriter(Expressions):
    """Emits an index expression in the same form as queries do, so that SQLite can match them to the index."""

    def __init__(self, catalog: Catalog, table: Table) -> None:
        super().__init__(catalog)
        self._stored = dict.fromkeys(range(2), table)  # its only source has one of these numbers

    def raw(self, value: ColumnOf) -> str:
        return f"c{value.column}"

    def composed(self, value: Bound) -> str:
        raise unsupported("a subquery in an index")

    def query(self, query: BoundQuery) -> str:
        raise unsupported("a subquery in an index")


def stored_key(catalog: Catalog, table: Table, value: Bound) -> str:
    """What the index is ordered by; "": SQLite can't have it."""
    text = _written(IndexWriter(catalog, table), value, is_key=True)
    return f"+{text}" if _STRING.fullmatch(text) else text  # by itself SQLite takes it for the name of a column


def bounded(parts: tuple[IndexPart, ...]) -> tuple[IndexPart, ...]:
    """The same, but nothing for SQLite if together they may get too long for it: see `_may_multiply`."""
    if sum(part.stored.count("||") for part in parts) <= JOINS_MAX:
        return parts
    return tuple(replace(part, stored="") for part in parts)


def stored_where(catalog: Catalog, table: Table, value: Bound) -> str:
    """Which rows are in it; "": SQLite can't tell."""
    text = _written(IndexWriter(catalog, table), value, is_key=False)
    return text if text.count("||") <= JOINS_MAX else ""


def _written(writer: IndexWriter, value: Bound, *, is_key: bool) -> str:
    value = with_lists(value)
    try:
        text = writer.key(value) if is_key else writer.text(value)
    except SqlError:  # a function that this database has not: whoever asks for it is told so then
        return ""
    if "printf('%*s'" in text:  # the blanks of a char(n), which may be millions
        return ""
    return "" if writer.functions or "SELECT" in text or any(map(_may_multiply, all_parts(value))) else text


def _may_multiply(value: Bound) -> bool:
    """A text that gets too long for SQLite would fail an entry only on the nodes whose index has that row by then."""
    if not isinstance(value, Apply) or value.function != "replace_text":
        return False
    match value.arguments:
        case _, Constant(value=str(old)), Constant(value=str(new)):
            return len(new.encode()) > len(old.encode())
    return True
