"""Functions on `bpchar` values without a declared length, which include their trailing spaces.

See `query.bind.char_padding`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial

from query.errors import unsupported
from query.functions.library import Aggregate, Library, Scalar
from query.types import Value
from query.values.keys import char_key
from query.values.texts import TYPMOD_OFFSET, limited

LIBRARY = Library()

LENGTH_MAX = 10 * 1024 * 1024
"""The largest n of a char(n)."""

LIBRARY.inline("substr({0} || printf('%*s', {1}, ''), 1, {1})", "bpchar_padded", same=str.ljust)


@LIBRARY.scalar("bpchar_storable")
def storable(text: str) -> str:
    """Keys and references compare what is stored byte by byte."""
    if text.endswith(" "):
        raise unsupported("storing trailing spaces in a bpchar column without a length")
    return text


@LIBRARY.scalar("bpchar_whole")
def of_length(text: str, typmod: int, is_explicit: int) -> str:
    """The cast, called as a function: its result has no modifier."""
    if (length := typmod - TYPMOD_OFFSET) < 0:
        return text
    if length > LENGTH_MAX:
        raise unsupported(f"a bpchar of more than {LENGTH_MAX} characters")
    return (text[:length] if is_explicit else limited(text, typmod, "character")).ljust(length)


class _MinMax:
    """`max` or `min` of `bpchar` values, ignoring trailing spaces. On a tie it returns the first value."""

    def __init__(self, choose: Callable[..., Value]) -> None:
        self._choose = choose
        self._best: Value = None

    def step(self, value: Value) -> None:
        self._best = value if self._best is None else self._choose(self._best, value, key=char_key)

    def final(self) -> Value:
        return self._best


class _Mode:
    """`mode` of `bpchar` values, ignoring trailing spaces. On a tie it returns the first value."""

    def __init__(self) -> None:
        self._firsts: dict[bytes, Value] = {}
        self._counts: Counter[Value] = Counter()

    def step(self, value: Value) -> None:
        self._counts[self._firsts.setdefault(char_key(value), value)] += 1

    def final(self) -> Value:
        return max(self._counts, key=self._counts.__getitem__, default=None)


LIBRARY.add("max(bpchar)_whole", Aggregate(partial(_MinMax, max)))
LIBRARY.add("min(bpchar)_whole", Aggregate(partial(_MinMax, min)))
LIBRARY.add("mode(anyelement)_whole", Aggregate(_Mode))
LIBRARY.add("bpchar_larger_whole", Scalar(partial(max, key=char_key)))
LIBRARY.add("bpchar_smaller_whole", Scalar(partial(min, key=char_key)))
