"""General-purpose aggregates and window functions.

SQLite's built-ins are used where they match PostgreSQL, because a Python call per row costs as much as the rest of the
query. Floats are summed sequentially in Python, because SQLite's more accurate sum gives different results.

Source: PostgreSQL 15, `numeric.c` and `float.c`. Window functions map to SQLite's functions of the same names.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from decimal import Decimal

from query.functions.floats import Float, overflow, stored
from query.functions.library import Accumulator, Aggregate, Library, Scalar
from query.functions.numerics import compare, divided
from query.types import Value
from query.values.numbers import single
from query.values.numerics import EXACT, printed

LIBRARY = Library()


def _plain(text: str, *names: str) -> None:
    for name in names:
        LIBRARY.add(name, Aggregate(text=text))


LIBRARY.add("count()", Aggregate(text="count(*)"))
_plain("count({0})", "count(any)")
_plain("sum({0})", "sum(int2)", "sum(int4)")

for _function in ("min", "max"):
    # NaN, a text, is above all numbers for SQLite as well.
    kinds = ("int2", "int4", "int8", "oid", "tid", "float4", "float8", "text", "bpchar", "inet")
    _plain(f"{_function}({{0}})", *(f"{_function}({kind})" for kind in kinds))

_plain("min({0})", "bool_and(bool)", "every(bool)")
_plain("max({0})", "bool_or(bool)")

# Sums and averages of whole numbers.

# A sum of int8 may need more than 64 bits: both halves are summed, and put together here.
HIGH, LOW = "sum({0} >> 32)", "sum({0} & 4294967295)"


def _whole(high: int, low: int) -> int:
    return (high << 32) + low


def average(total: Decimal, count: int) -> str:
    return printed(divided(total, Decimal(count)))


class IntegerSum:
    """The Python fallback for integer `sum`, used in window frames and when the argument is costly to evaluate."""

    def __init__(self) -> None:
        self.total = self.count = 0

    def step(self, number: int) -> None:
        self.total += number
        self.count += 1

    def final(self) -> str | None:
        return str(self.total) if self.count else None


class IntegerAverage(IntegerSum):
    def final(self) -> str | None:
        return average(Decimal(self.total), self.count) if self.count else None


LIBRARY.add(
    "sum(int8)", Aggregate(IntegerSum, parts=(HIGH, LOW), finish=Scalar(lambda high, low: str(_whole(high, low))))
)
LIBRARY.add(
    "avg(int8)",
    Aggregate(
        IntegerAverage,
        parts=(HIGH, LOW, "count({0})"),
        finish=Scalar(lambda high, low, count: average(Decimal(_whole(high, low)), count)),
    ),
)
for _name in ("avg(int2)", "avg(int4)"):
    finish = Scalar(lambda total, count: average(Decimal(total), count))
    LIBRARY.add(_name, Aggregate(IntegerAverage, parts=("sum({0})", "count({0})"), finish=finish))


# Exact numbers.


class NumericSum:
    def __init__(self) -> None:
        self.total = Decimal(0)
        self.count = 0

    def step(self, number: str) -> None:
        self.total = EXACT.add(self.total, Decimal(number))
        self.count += 1

    def final(self) -> str | None:
        return printed(self.total) if self.count else None


class NumericAverage(NumericSum):
    def final(self) -> str | None:
        return average(self.total, self.count) if self.count else None


class _Extreme:
    """`max` or `min` of numerics. On a tie it returns the last value, with that value's scale."""

    def __init__(self, side: int) -> None:
        self.side = side
        self.found: str | None = None

    def step(self, number: str) -> None:
        if self.found is None or compare(self.found, number) * self.side <= 0:
            self.found = number

    def final(self) -> str | None:
        return self.found


LIBRARY.add("sum(numeric)", Aggregate(NumericSum))
LIBRARY.add("avg(numeric)", Aggregate(NumericAverage))
LIBRARY.add("max(numeric)", Aggregate(lambda: _Extreme(1)))
LIBRARY.add("min(numeric)", Aggregate(lambda: _Extreme(-1)))


# Floating-point numbers.


class FloatSum:
    """`sum` of floats, added sequentially to match PostgreSQL's rounding."""

    def __init__(self) -> None:
        self.total = -0.0  # which changes nothing that is added to it, not even another -0
        self.count = 0

    def step(self, number: Float) -> None:
        value = float(number)
        total = self.total + value
        if math.isinf(total) and not (math.isinf(value) or math.isinf(self.total)):
            raise overflow()
        self.total = total
        self.count += 1

    def final(self) -> Float | None:
        return stored(self.total) if self.count else None


class SingleSum(FloatSum):
    """`sum` of float4 values, rounded to single precision after each addition."""

    def step(self, number: Float) -> None:
        super().step(number)
        total = single(self.total)
        if math.isinf(total) and not math.isinf(self.total):
            raise overflow()
        self.total = total


LIBRARY.add("sum(float8)", Aggregate(FloatSum))
LIBRARY.add("sum(float4)", Aggregate(SingleSum))


# Bits, and bytes.


class _Folded:
    """An aggregate such as `bit_and`, which folds its integer inputs into one value with a two-argument function."""

    def __init__(self, fold: Callable[[int, int], int]) -> None:
        self.fold = fold
        self.found: int | None = None

    def step(self, number: int) -> None:
        self.found = number if self.found is None else self.fold(self.found, number)

    def final(self) -> int | None:
        return self.found


def _folding(fold: Callable[[int, int], int]) -> Callable[[], Accumulator]:
    return lambda: _Folded(fold)


for _kind in ("int2", "int4", "int8"):
    LIBRARY.add(f"bit_and({_kind})", Aggregate(_folding(int.__and__)))
    LIBRARY.add(f"bit_or({_kind})", Aggregate(_folding(int.__or__)))
    LIBRARY.add(f"bit_xor({_kind})", Aggregate(_folding(int.__xor__)))


class ByteString:
    """`string_agg` of bytea values. Each value but the first is preceded by its separator."""

    def __init__(self) -> None:
        self.found = bytearray()
        self.has_any = False

    def step(self, value: bytes | None, separator: bytes | None) -> None:
        if value is None:
            return
        if self.has_any and separator is not None:
            self.found += separator
        self.found += value
        self.has_any = True

    def final(self) -> Value:
        return bytes(self.found) if self.has_any else None


class TextString:
    """`string_agg` of text, for DISTINCT with a separator, which SQLite's built-in rejects."""

    def __init__(self) -> None:
        self.found: list[str] = []

    def step(self, value: str | None, separator: str | None) -> None:
        if value is not None:
            self.found += [separator or "", value] if self.found else ["", value]

    def final(self) -> str | None:
        return "".join(self.found) if self.found else None


LIBRARY.add("string_agg(bytea,bytea)", Aggregate(ByteString, strict=False))
LIBRARY.add("string_agg(text,text)", Aggregate(TextString, text="group_concat({0}, {1})", strict=False))

# Window functions.

_plain("row_number()", "window_row_number")
_plain("rank()", "window_rank")
_plain("dense_rank()", "window_dense_rank")
_plain("percent_rank()", "window_percent_rank")
_plain("cume_dist()", "window_cume_dist")
_plain("ntile({0})", "window_ntile")
for _function in ("lag", "lead"):
    _plain(f"{_function}({{0}})", f"window_{_function}")
    _plain(f"{_function}({{0}}, {{1}})", f"window_{_function}_with_offset")
    _plain(f"{_function}({{0}}, {{1}}, {{2}})", f"window_{_function}_with_offset_and_default")
_plain("first_value({0})", "window_first_value")
_plain("last_value({0})", "window_last_value")
_plain("nth_value({0}, {1})", "window_nth_value")
