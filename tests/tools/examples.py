"""A message of any class, made up from the types of its fields."""

from __future__ import annotations

import dataclasses
import random
import types
import typing
from contextlib import suppress
from enum import Enum
from functools import cache
from typing import Any

from consensus.layout.table import PARTITIONS, Layout, Place
from mesh.errors import ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec

PLAIN: dict[type, tuple[Any, ...]] = {
    int: (0, 1, 2, 7, 5000, 1 << 24),
    float: (0.5, 60.0),
    bool: (False, True),
    str: ("web", "b" * 26, "198.51.100.7:6700"),
    bytes: tuple(b"k" * count for count in (8, 16, 32, 64)),
}
"""Among them is what the checks of the classes ask for: names, addresses, keys, signatures."""

TRIES = 2_000
DEPTH_MAX = 6
"""Of records in records; below it, what may be empty is."""


def example_of(cls: type, codec: Codec) -> Any:
    """One that its own checks and the codec's limits accept, with something in every field; the same each time."""
    rng = random.Random(cls.__name__)
    for _ in range(TRIES):
        with suppress(ProtocolError):
            return codec.decode(codec.encode(_record(cls, rng, 0)))
    raise AssertionError(f"no {cls.__name__} fits its codec")


@cache
def _hints(cls: type) -> dict[str, Any]:
    hints = typing.get_type_hints(cls)
    return {field.name: hints[field.name] for field in dataclasses.fields(cls)}


def _record(cls: type, rng: random.Random, depth: int) -> Any:
    if cls is Layout:  # chance does not find one
        return Layout(1, (NodeId("b" * 26),), (Place(holders=(0,), incoming=(), since=1),) * PARTITIONS, b"")
    for _ in range(TRIES):
        with suppress(ValueError, ProtocolError):
            return cls(**{name: _value(hint, rng, depth + 1) for name, hint in _hints(cls).items()})
    raise AssertionError(f"{cls.__name__} accepts none of the values of PLAIN")


def _value(hint: Any, rng: random.Random, depth: int) -> Any:
    while isinstance(hint, typing.NewType):
        hint = hint.__supertype__
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin in (typing.Union, types.UnionType):
        if depth > DEPTH_MAX and types.NoneType in arguments:
            return None
        return _value(rng.choice([each for each in arguments if each is not types.NoneType]), rng, depth)
    if origin is tuple and arguments[-1] is not Ellipsis:
        return tuple(_value(each, rng, depth) for each in arguments)
    if origin is not None:
        return origin([] if depth > DEPTH_MAX else [_value(arguments[0], rng, depth)])
    if issubclass(hint, Enum):
        return rng.choice(list(hint))
    return rng.choice(PLAIN[hint]) if hint in PLAIN else _record(hint, rng, depth)
