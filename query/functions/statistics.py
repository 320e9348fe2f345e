"""Aggregates of statistics: variance and regression.

Source: PostgreSQL 15: `numeric_stddev_internal` in `numeric.c`; `float8_accum` and `float8_regr_accum` in `float.c`
(after E. A. Youngs and E. M. Cramer, "Some results relevant to choice of sum and sum-of-product algorithms", 1971).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from decimal import Decimal

from query.functions.floats import Float, overflow, stored
from query.functions.library import Accumulator, Aggregate, Library
from query.functions.numerics import divided, root, scale_of
from query.values.numerics import EXACT, printed

LIBRARY = Library()

# By name: whether it is the root, and whether the numbers are a sample (n - 1).
SPREADS = {
    "var_pop": (False, False),
    "var_samp": (False, True),
    "variance": (False, True),
    "stddev_pop": (True, False),
    "stddev_samp": (True, True),
    "stddev": (True, True),
}


class ExactVariance:
    """Variance or standard deviation of integers or numerics, computed from exact sums."""

    def __init__(self, is_root: bool, is_sample: bool) -> None:
        self.is_root = is_root
        self.is_sample = is_sample
        self.count = 0
        self.total = self.squares = Decimal(0)

    def step(self, number: str | int) -> None:
        value = Decimal(number)
        self.count += 1
        self.total = EXACT.add(self.total, value)
        self.squares = EXACT.fma(value, value, self.squares)

    def final(self) -> str | None:
        if self.count <= self.is_sample:
            return None
        count = Decimal(self.count)
        above = EXACT.subtract(EXACT.multiply(count, self.squares), EXACT.multiply(self.total, self.total))
        if not above.is_finite():
            return "NaN"
        if above <= 0:
            return "0"
        variance = divided(above, EXACT.multiply(count, count - self.is_sample))
        return printed(root(variance, scale_of(variance)) if self.is_root else variance)


class FloatVariance:
    """Variance or standard deviation of floats, computed in one pass."""

    def __init__(self, is_root: bool, is_sample: bool) -> None:
        self.is_root = is_root
        self.is_sample = is_sample
        self.count = 0
        self.total = self.squares = 0.0

    def step(self, number: Float) -> None:
        value = float(number)
        before, total_before = self.count, self.total
        self.count += 1
        self.total += value
        if before:
            apart = value * self.count - self.total
            self.squares += apart * apart / (self.count * before)
            if math.isinf(self.total) or math.isinf(self.squares):
                if not math.isinf(total_before) and not math.isinf(value):
                    raise overflow()
                self.squares = math.nan
        elif not math.isfinite(value):
            self.squares = math.nan

    def final(self) -> Float | None:
        if self.count <= self.is_sample:
            return None
        variance = self.squares / (self.count - self.is_sample)
        return stored(math.sqrt(variance) if self.is_root else variance)


MODERATE = 1e150
"""The squares of smaller numbers can be summed for long."""


class FloatAverage(FloatVariance):
    """`avg` of floats. Like PostgreSQL's, it fails if the variance overflows."""

    def __init__(self) -> None:
        super().__init__(is_root=False, is_sample=False)

    def step(self, number: Float) -> None:
        value = float(number)
        if -MODERATE < value < MODERATE and -MODERATE < self.total < MODERATE:
            self.total += value
            self.count += 1
        else:
            super().step(value)

    def final(self) -> Float | None:
        return stored(self.total / self.count) if self.count else None


LIBRARY.add("avg(float8)", Aggregate(FloatAverage))
LIBRARY.add("avg(float4)", Aggregate(FloatAverage))


def _spread(
    kind: type[ExactVariance] | type[FloatVariance], is_root: bool, is_sample: bool
) -> Callable[[], Accumulator]:
    return lambda: kind(is_root, is_sample)


for _name, _how in SPREADS.items():
    for _type in ("int2", "int4", "int8", "numeric"):
        LIBRARY.add(f"{_name}({_type})", Aggregate(_spread(ExactVariance, *_how)))
    for _type in ("float4", "float8"):
        LIBRARY.add(f"{_name}({_type})", Aggregate(_spread(FloatVariance, *_how)))


class Pairs:
    """Running sums over the (y, x) input pairs of a regression aggregate such as `regr_slope(y, x)`."""

    def __init__(self) -> None:
        self.count = 0
        self.x = self.y = self.xx = self.yy = self.xy = 0.0

    def step(self, second: Float, first: Float) -> None:
        x, y = float(first), float(second)
        before = self.count
        had_infinite_x = math.isinf(self.x) or math.isinf(x)
        had_infinite_y = math.isinf(self.y) or math.isinf(y)
        self.count += 1
        self.x += x
        self.y += y
        if before:
            apart_x, apart_y = x * self.count - self.x, y * self.count - self.y
            scale = 1.0 / (self.count * before)
            self.xx += apart_x * apart_x * scale
            self.yy += apart_y * apart_y * scale
            self.xy += apart_x * apart_y * scale
            self._check(had_infinite_x, had_infinite_y)
        else:
            if not math.isfinite(x):
                self.xx = self.xy = math.nan
            if not math.isfinite(y):
                self.yy = self.xy = math.nan

    def _check(self, had_infinite_x: bool, had_infinite_y: bool) -> None:
        """Sums become infinite by an infinite number, or by an overflow."""
        x, y, xy = (any(map(math.isinf, sums)) for sums in ((self.x, self.xx), (self.y, self.yy), (self.xy,)))
        if not (x or y or xy):
            return
        if (x and not had_infinite_x) or (y and not had_infinite_y) or (xy and not (had_infinite_x or had_infinite_y)):
            raise overflow()
        self.xx, self.yy, self.xy = (math.nan if math.isinf(total) else total for total in (self.xx, self.yy, self.xy))

    def correlation(self) -> float | None:
        return self.xy / math.sqrt(self.xx * self.yy) if self.xx and self.yy else None

    def fit(self) -> float | None:
        """How much of y's variance x explains."""
        if not self.xx:
            return None
        return self.xy * self.xy / (self.xx * self.yy) if self.yy else 1.0

    def intercept(self) -> float | None:
        return (self.y - self.x * self.xy / self.xx) / self.count if self.xx else None


# By name: how many pairs are needed, and what is made of them.
REGRESSIONS: dict[str, tuple[int, Callable[[Pairs], float | None]]] = {
    "regr_sxx": (1, lambda pairs: pairs.xx),
    "regr_syy": (1, lambda pairs: pairs.yy),
    "regr_sxy": (1, lambda pairs: pairs.xy),
    "regr_avgx": (1, lambda pairs: pairs.x / pairs.count),
    "regr_avgy": (1, lambda pairs: pairs.y / pairs.count),
    "covar_pop": (1, lambda pairs: pairs.xy / pairs.count),
    "covar_samp": (2, lambda pairs: pairs.xy / (pairs.count - 1)),
    "regr_slope": (1, lambda pairs: pairs.xy / pairs.xx if pairs.xx else None),
    "regr_intercept": (1, Pairs.intercept),
    "regr_r2": (1, Pairs.fit),
    "corr": (1, Pairs.correlation),
}


class _Regression(Pairs):
    def __init__(self, needed: int, compute: Callable[[Pairs], float | None]) -> None:
        super().__init__()
        self.needed = needed
        self.compute = compute

    def final(self) -> Float | None:
        result = self.compute(self) if self.count >= self.needed else None
        return None if result is None else stored(result)


def _regression(needed: int, compute: Callable[[Pairs], float | None]) -> Callable[[], Accumulator]:
    return lambda: _Regression(needed, compute)


for _name, (_needed, _compute) in REGRESSIONS.items():
    LIBRARY.add(f"{_name}(float8,float8)", Aggregate(_regression(_needed, _compute)))


LIBRARY.add(
    "regr_count(float8,float8)", Aggregate(text="count(nullif({0} IS NOT NULL AND {1} IS NOT NULL, 0))", strict=False)
)
