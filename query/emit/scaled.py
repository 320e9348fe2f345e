"""Aggregate `numeric` columns stored as scaled integers, and arithmetic on them, natively in SQLite.

Only the result is converted to text. A sum may exceed 64 bits, so the high and low halves are summed separately. NaN is
stored as text, which SQLite sums as 0 and sorts above all numbers.
"""

from __future__ import annotations

from decimal import Decimal

from mesh.dataclass import dataclass
from query.functions.aggregates import HIGH, LOW, average
from query.functions.library import Aggregate, Scalar
from query.store.numerics import NAN, scaled, unscaled
from query.types import Value
from query.values.numerics import EXACT


def _sum(high: int, low: int, highest: Value, digits: int) -> str:
    return NAN if highest == NAN else unscaled((high << 32) + low, digits)


def _average(high: int, low: int, highest: Value, count: int, digits: int) -> str:
    if highest == NAN:
        return NAN
    return average(Decimal((high << 32) + low).scaleb(-digits, EXACT), count)


SCALED = {
    "sum(numeric)": Aggregate(parts=(HIGH, LOW, "max({0})"), finish=Scalar(_sum)),
    "avg(numeric)": Aggregate(parts=(HIGH, LOW, "max({0})", "count({0})"), finish=Scalar(_average)),
    "min(numeric)": Aggregate(parts=("min({0})",), finish=Scalar(unscaled)),
    "max(numeric)": Aggregate(parts=("max({0})",), finish=Scalar(unscaled)),
}
"""By the aggregate's name; `finish` is given the digits behind the point as well."""


# --- sums of what is computed from such columns ---------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ScaledInteger:
    """A SQLite expression that computes a `numeric` as an integer scaled by 10^digits, such as 1250 for 12.50.

    SQLite turns an overflow into a float and treats NaN as 0, so aggregates must sum such rows separately.
    """

    text: str
    digits: int
    columns: frozenset[str] = frozenset()

    def scaled(self, digits: int) -> str:
        """The same number with more digits."""
        return self.text if digits == self.digits else f"({self.text} * {10 ** (digits - self.digits)})"

    @property
    def is_exact(self) -> str:
        """The condition that nothing was lost; true for NULL."""
        return " AND ".join([f"typeof({self.text}) <> 'real'", *(f"typeof({it}) <> 'text'" for it in self.columns)])


POWER_MAX = 18
"""10 to it is a whole number of SQLite's."""


def combined(function: str, left: ScaledInteger, right: ScaledInteger) -> ScaledInteger | None:
    """What a function of the library gives for these, with as many digits as PostgreSQL shows; None: it is another."""
    columns = left.columns | right.columns
    if function == "numeric_mul":
        return ScaledInteger(f"({left.text} * {right.text})", left.digits + right.digits, columns)
    sign = {"numeric_add": "+", "numeric_sub": "-"}.get(function)
    digits = max(left.digits, right.digits)
    if sign is None or digits - min(left.digits, right.digits) > POWER_MAX:
        return None
    return ScaledInteger(f"({left.scaled(digits)} {sign} {right.scaled(digits)})", digits, columns)


def _total(high: int | None, low: int | None, otherwise: str | None, digits: int) -> int | None:
    """What rows add up to; the last is the sum of those that SQLite could not compute."""
    if otherwise is None:
        return None if high is None or low is None else (high << 32) + low
    rest = scaled(otherwise, digits)
    assert isinstance(rest, int), "NaN was looked for"
    return rest + ((high or 0) << 32) + (low or 0)


def _computed_sum(high: int | None, low: int | None, otherwise: str | None, digits: int) -> str | None:
    if otherwise == NAN:
        return NAN
    total = _total(high, low, otherwise, digits)
    return None if total is None else unscaled(total, digits)


def _computed_average(high: int | None, low: int | None, otherwise: str | None, digits: int, count: int) -> str | None:
    if otherwise == NAN:
        return NAN
    total = _total(high, low, otherwise, digits)
    return None if total is None else average(Decimal(total).scaleb(-digits, EXACT), count)


COMPUTED = {
    "sum(numeric)": Scalar(_computed_sum, strict=False),
    "avg(numeric)": Scalar(_computed_average, strict=False),
}
"""What puts the parts of such an aggregate together."""
