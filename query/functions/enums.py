"""Operators and functions of enums. Stored values sort as their labels do, so SQLite compares them by itself.

Source: PostgreSQL 15, section 9.10.
"""

from __future__ import annotations

import operator as operators
from collections.abc import Callable

from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.comparisons import OPERATORS
from query.functions.library import Aggregate, Library
from query.types import REGTYPE, Value
from query.values.array_form import listed
from query.values.enums import enum_codec, labels_of

LIBRARY = Library()


def _as_integer(test: Callable[[bytes, bytes], bool]) -> Callable[[bytes, bytes], int]:
    return lambda first, second: int(test(first, second))


for _ending, _sign in OPERATORS.items():
    LIBRARY.inline(f"({{0}} {_sign} {{1}})", f"enum_{_ending}", same=_as_integer(getattr(operators, _ending)))

LIBRARY.inline("(({0} > {1}) - ({0} < {1}))", "enum_cmp")
LIBRARY.inline("max({0}, {1})", "enum_larger")
LIBRARY.inline("min({0}, {1})", "enum_smaller")
LIBRARY.add("max(anyenum)", Aggregate(text="max({0})"))
LIBRARY.add("min(anyenum)", Aggregate(text="min({0})"))


def _keys(moment: StatementContext, type_: int) -> list[bytes]:
    return list(labels_of(type_, moment.settings).keys.values())


def _end(moment: StatementContext, type_: int, place: int) -> bytes:
    keys, objects = _keys(moment, type_), moment.settings.objects
    if not keys:
        raise SqlError("55000", f"enum {objects.name_of(REGTYPE, type_) if objects else type_} contains no values")
    return keys[place]


@LIBRARY.scalar("enum_first", strict=False, typed=True, momentary=True)
def first(moment: StatementContext, types: tuple[int, ...], _value: Value) -> bytes:
    return _end(moment, types[0], 0)


@LIBRARY.scalar("enum_last", strict=False, typed=True, momentary=True)
def last(moment: StatementContext, types: tuple[int, ...], _value: Value) -> bytes:
    return _end(moment, types[0], -1)


@LIBRARY.scalar("enum_range_all", strict=False, typed=True, momentary=True)
def whole_range(moment: StatementContext, types: tuple[int, ...], _value: Value) -> bytes:
    return listed(_keys(moment, types[0]))


@LIBRARY.scalar("enum_range_bounds", strict=False, typed=True, momentary=True)
def range_between(moment: StatementContext, types: tuple[int, ...], low: bytes | None, high: bytes | None) -> bytes:
    return listed([key for key in _keys(moment, types[0]) if (low or key) <= key <= (high or key)])


@LIBRARY.scalar("enum_send", typed=True, momentary=True)
def send(moment: StatementContext, types: tuple[int, ...], value: Value) -> bytes:
    return enum_codec(types[0], moment.settings).write_binary(value, -1)
