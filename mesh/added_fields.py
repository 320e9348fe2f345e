"""Fields and enumeration members that a feature level added to a stored or sent type.

The codec leaves an added field out while it has its default, and fills it in when it is missing. A record that does not
use the field therefore has the same bytes as before, and older nodes can read it. `mesh.levels` refuses to encode any
other record until the mesh has reached that level.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from enum import Enum
from typing import Any

_LEVEL = "level"
_MEMBER_LEVELS: dict[type, dict[Any, int]] = {}


def added[T](level: int, default: T, *, compare: bool = True) -> T:
    """Declare a trailing field that this feature level added. It needs no new message version.

    The default is what all older data means, so it must never change.
    """
    return dataclasses.field(default=default, compare=compare, metadata={_LEVEL: level})


def added_members[E: Enum](level: int, *names: str) -> Callable[[type[E]], type[E]]:
    """Return a class decorator that declares the members of an enumeration that this feature level added."""

    def declare(cls: type[E]) -> type[E]:
        _MEMBER_LEVELS.setdefault(cls, {}).update({cls[name].value: level for name in names})
        return cls

    return declare


def member_levels(cls: type) -> dict[Any, int]:
    """Return the levels of an enumeration's added members, by their values."""
    return _MEMBER_LEVELS.get(cls, {})


def field_levels(cls: type) -> list[int]:
    """Return the level of each field of a dataclass, which is 0 for the original ones."""
    return [field.metadata.get(_LEVEL, 0) for field in dataclasses.fields(cls)]


def added_defaults(cls: type) -> list[Any]:
    """Return the defaults of a dataclass's added fields, in order."""
    fields, levels = dataclasses.fields(cls), field_levels(cls)
    if levels != sorted(levels):
        raise AssertionError(f"the added fields of {cls.__name__} must come last, in the order of their levels")
    return [field.default for field in fields if _LEVEL in field.metadata]


def level_of(value: object) -> int:
    """Return the highest level of the added fields that a record or its nested records use; 0 if they use none."""
    if isinstance(value, tuple | frozenset):
        return max(map(level_of, value), default=0)
    if not dataclasses.is_dataclass(value):
        return 0
    highest = 0
    for field in dataclasses.fields(value):
        inner = getattr(value, field.name)
        own = field.metadata[_LEVEL] if _LEVEL in field.metadata and not _is_same(inner, field.default) else 0
        highest = max(highest, own, level_of(inner))
    return highest


def at_level[T](value: T, level: int) -> T:
    """Return a record in which every field above this level, at any depth, has its default."""
    if level_of(value) <= level:
        return value
    record: Any = value
    if isinstance(record, tuple | frozenset):
        record = type(record)(at_level(item, level) for item in record)
    else:
        changes = {
            each.name: each.default
            if each.metadata.get(_LEVEL, 0) > level
            else at_level(getattr(value, each.name), level)
            for each in dataclasses.fields(record)
        }
        record = dataclasses.replace(record, **changes)
    result: T = record
    return result


def _is_same(value: Any, default: Any) -> bool:
    """Compare as the encoding does, which includes the fields that `==` ignores."""
    if dataclasses.is_dataclass(value) and type(value) is type(default):
        names = [field.name for field in dataclasses.fields(value)]
        return all(_is_same(getattr(value, name), getattr(default, name)) for name in names)
    return bool(value == default)
