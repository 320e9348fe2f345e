"""The ordered-set aggregates `percentile_disc`, `percentile_cont` and `mode`.

The caller sorts the values (WITHIN GROUP) and passes the direct argument with each one.

Source: PostgreSQL 15, section 9.21.3; `orderedsetaggs.c`.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from query.context import interrupts
from query.errors import SqlError
from query.functions.floats import stored
from query.functions.intervals import interval_times
from query.functions.library import Accumulator, Aggregate, Library
from query.types import Value
from query.values.array_form import pack, unpack
from query.values.intervals import pack as pack_interval
from query.values.intervals import unpack as unpack_interval

LIBRARY = Library()


class _Ordered:
    """Base of the percentile aggregates: collects the values and the requested fraction or array of fractions."""

    def __init__(self, *, is_array: bool = False) -> None:
        self.is_array = is_array
        self.values: list[Value] = []
        self.asked: Value = None

    def step(self, asked: Value, value: Value) -> None:
        if asked != self.asked or not self.values:
            for fraction in interrupts.checked(unpack(asked)[1] if self.is_array and asked is not None else [asked]):
                if fraction is not None and not 0 <= float(fraction) <= 1:
                    raise SqlError("22003", f"percentile value {float(fraction):g} is not between 0 and 1")
            self.asked = asked
        if value is not None:
            self.values.append(value)

    def final(self) -> Value:
        if not self.values or self.asked is None:
            return None
        if not self.is_array:
            return self.at(float(self.asked))
        dimensions, fractions = unpack(self.asked)
        return pack(
            dimensions,
            [None if fraction is None else self.at(float(fraction)) for fraction in interrupts.checked(fractions)],
        )

    def at(self, fraction: float) -> Value:
        raise NotImplementedError


class DiscretePercentile(_Ordered):
    """`percentile_disc`: the first value whose position in the sorted input reaches the requested fraction."""

    def at(self, fraction: float) -> Value:
        return self.values[max(math.ceil(fraction * len(self.values)) - 1, 0)]


class ContinuousPercentile(_Ordered):
    """`percentile_cont` of floats, which interpolates between adjacent values."""

    def at(self, fraction: float) -> Value:
        place = fraction * (len(self.values) - 1)
        low, high = (self._number(at) for at in (math.floor(place), math.ceil(place)))
        if math.floor(place) == math.ceil(place):
            return stored(low)
        return stored(low + (high - low) * (place - math.floor(place)))

    def _number(self, at: int) -> float:
        value = self.values[at]
        assert value is not None
        return float(value)


class IntervalPercentile(_Ordered):
    """`percentile_cont` of intervals, which interpolates between adjacent values."""

    def at(self, fraction: float) -> Value:
        place = fraction * (len(self.values) - 1)
        low, high = self.values[math.floor(place)], self.values[math.ceil(place)]
        if math.floor(place) == math.ceil(place):
            return low
        parts = zip(unpack_interval(low), unpack_interval(high), strict=True)
        apart = pack_interval(*(second - first for first, second in parts))
        more = interval_times(apart, place - math.floor(place))
        return pack_interval(*map(sum, zip(unpack_interval(low), unpack_interval(more), strict=True)))


class Mode:
    """`mode`: the most frequent value. On a tie it returns the first."""

    def __init__(self) -> None:
        self.counts: dict[Value, int] = {}

    def step(self, value: Value) -> None:
        self.counts[value] = self.counts.get(value, 0) + 1

    def final(self) -> Value:
        return max(self.counts, key=self.counts.__getitem__, default=None)


def _ordered(kind: type[_Ordered], is_array: bool) -> Callable[[], Accumulator]:
    return lambda: kind(is_array=is_array)


_KINDS: dict[str, type[_Ordered]] = {
    "percentile_disc({},anyelement)": DiscretePercentile,
    "percentile_cont({},float8)": ContinuousPercentile,
    "percentile_cont({},interval)": IntervalPercentile,
}
for _name, _kind in _KINDS.items():
    LIBRARY.add(_name.format("float8"), Aggregate(_ordered(_kind, is_array=False), strict=False))
    LIBRARY.add(_name.format("_float8"), Aggregate(_ordered(_kind, is_array=True), strict=False))
LIBRARY.add("mode(anyelement)", Aggregate(Mode))
