"""Expand JSON into rows by a column definition list, as in `json_to_recordset('[…]') AS t (a int, b text)`.

Source: PostgreSQL 15, section 9.16.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from query import types
from query.context.settings import Settings, StatementContext
from query.errors import SqlError
from query.functions.json_access import elements, kind, members, text_of_json
from query.functions.library import Library, Rows
from query.types import ELEMENT_OF, Value
from query.values.arrays import braced, quoted
from query.values.codecs import codec_of

LIBRARY = Library()

Column = tuple[str, int, int]
"""Name, type and typmod."""


def _value(text: str | None, type_: int, typmod: int, settings: Settings) -> Value:
    """A member as a value of a column; whatever it is, its text must be one of the type."""
    if text is None or kind(text) == "null":
        return None
    if type_ in (types.JSON, types.JSONB):
        return codec_of(type_).read_text(text, typmod, settings)
    if type_ in ELEMENT_OF and kind(text) == "array":
        return codec_of(type_).read_text(_array_text(text), typmod, settings)
    if type_ in ELEMENT_OF and kind(text) != "string":
        raise SqlError("22P02", "expected JSON array")
    return codec_of(type_).read_text(str(text_of_json(text)), typmod, settings)


def _array_text(text: str) -> str:
    """[[1, 2], [3, 4]] as {{1,2},{3,4}}"""
    parts = []
    for item in elements(text):
        plain = text_of_json(item)
        parts.append(_array_text(item) if kind(item) == "array" else "NULL" if plain is None else quoted(plain))
    return braced(parts, [len(parts)])


def _row(text: str, columns: Sequence[Column], settings: Settings) -> tuple[Value, ...]:
    if kind(text) != "object":
        found = "an array" if kind(text) == "array" else "a scalar"
        raise SqlError("22023", f"cannot call populate_composite on {found}")
    found_members = dict(members(text))
    return tuple(_value(found_members.get(column), type_, typmod, settings) for column, type_, typmod in columns)


def _record(moment: StatementContext, columns: Sequence[Column], text: str | None) -> Iterator[tuple[Value, ...]]:
    yield _row("{}" if text is None else text, columns, moment.settings)


def _recordset(name: str) -> Callable[..., Iterator[tuple[Value, ...]]]:
    def rows(moment: StatementContext, columns: Sequence[Column], text: str) -> Iterator[tuple[Value, ...]]:
        if kind(text) != "array":
            found = "an object" if kind(text) == "object" else "a scalar"
            raise SqlError("22023", f"cannot call {name} on {found}")
        for item in elements(text):
            if kind(item) != "object":
                raise SqlError("22023", f"argument of {name} must be an array of objects")
            yield _row(item, columns, moment.settings)

    return rows


for _type in ("json", "jsonb"):
    _set = f"{_type}_to_recordset"
    LIBRARY.add(f"{_type}_to_record", Rows(_record, columns=(), strict=False, momentary=True, defined=True))
    LIBRARY.add(_set, Rows(_recordset(_set), columns=(), momentary=True, defined=True))
