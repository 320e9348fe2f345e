"""Volatile functions such as `random()` and `gen_random_uuid()`.

`random()` uses the session's generator (`StatementContext.random`), which `setseed` seeds.
"""

from __future__ import annotations

import os
from random import Random

from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.floats import Float
from query.functions.library import Library
from query.types import Value

LIBRARY = Library()

_VERSION = 4 << 76 | 2 << 62
_WITHOUT_VERSION = (1 << 128) - 1 & ~(15 << 76 | 3 << 62)


class SessionRandom(Random):
    """A session's random number generator, which records whether `setseed` has seeded it."""

    is_set = False
    """Its numbers are those that `setseed` has promised."""


def source(moment: StatementContext) -> Random:
    assert isinstance(moment.random, Random), "a session has a source of randomness"
    return moment.random


@LIBRARY.scalar("drandom", momentary=True, constant=False)
def random(moment: StatementContext) -> float:
    return source(moment).random()


@LIBRARY.scalar("setseed", momentary=True, constant=False)
def setseed(moment: StatementContext, seed: Float) -> str:
    """Makes the numbers that follow the same each time."""
    if seed == "NaN" or not -1 <= float(seed) <= 1:
        raise SqlError("22023", f"setseed parameter {float(seed):g} is out of allowed range [-1,1]")
    own = source(moment)
    own.seed(float(seed))
    if isinstance(own, SessionRandom):
        own.is_set = True
    return ""


@LIBRARY.scalar("gen_random_uuid", constant=False)
def gen_random_uuid() -> bytes:
    """Generate a UUID of version 4 (RFC 9562, section 5.4). Programs use it as a token, so it must be unpredictable."""
    return (int.from_bytes(os.urandom(16)) & _WITHOUT_VERSION | _VERSION).to_bytes(16, "big")


@LIBRARY.scalar("put_aside", momentary=True, constant=False, strict=False)
def put_aside(moment: StatementContext, place: int, value: Value) -> int:
    """See `query.bound.volatile`."""
    moment.aside[place] = value
    return 1


@LIBRARY.scalar("value_aside", momentary=True, constant=False)
def value_aside(moment: StatementContext, place: int) -> Value:
    return moment.aside[place]
