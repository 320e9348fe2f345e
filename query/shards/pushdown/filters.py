"""Find WHERE terms such as `id = $1`, which compare a column with fixed values and so can narrow a read of shards."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from mesh.dataclass import dataclass
from query import types
from query.bound.bound import Among, Apply, Bound, BoundQuery, ColumnOf, ComparedWithItems, Logic, Relabel
from query.bound.bound_parts import within
from query.bound.volatile import is_volatile
from query.emit.columns import EXCHANGED
from query.emit.terms import operands_of
from query.functions.all import find
from query.functions.library import Inline
from query.shards.pushdown.partial_aggregates import has_several_forms
from query.shards.reading.pruning import Condition
from query.types import Value
from query.values.array_form import unpack

FILTER_VALUES_MAX = 1000
"""A longer IN list matches most shards anyway."""

_NATIVE = {f"({{0}} {sign} {{1}})": sign for sign in ("=", "<", "<=", ">", ">=")}
"""The comparisons that SQLite applies to stored values as they are."""


@dataclass(frozen=True, slots=True)
class Filter:
    """A WHERE term that compares a sharded table's column with expressions that are evaluated once per execution."""

    column: int
    operator: str
    values: tuple[Bound, ...]
    is_array: bool = False  # its one value is an array of the values

    def with_values(self, values: Sequence[Value]) -> Condition:
        if self.is_array:
            (array,) = values
            values = unpack(array)[1] if isinstance(array, bytes) else ()
        if self.operator == "in" or None in values:  # no row equals or exceeds NULL
            return Condition(self.column, "in", tuple(value for value in values if value is not None))
        return Condition(self.column, self.operator, tuple(values))


def filters_of(where: Bound | None, source: int) -> list[Filter]:
    """Return filters that hold for every row of this source that satisfies the condition."""
    found = filter(None, (_filter(term, source) for term in (() if where is None else operands_of(where))))
    return [each for each in found if len(each.values) <= FILTER_VALUES_MAX and all(map(is_fixed, each.values))]


def conditions_of(filters: Sequence[Filter], values: Iterator[Value]) -> list[Condition]:
    """Complete the filters with their computed values, in the same order."""
    return [each.with_values([next(values) for _ in each.values]) for each in filters]


def _filter(term: Bound, source: int) -> Filter | None:
    match term:
        case Apply(arguments=(left, right)) if sign := _sign(term):
            if not _column(left, source):
                left, right, sign = right, left, EXCHANGED[sign]
            if column := _column(left, source):
                return Filter(column, "in" if sign == "=" else sign, (right,))
        case Among() if column := _column(term.operand, source):
            return Filter(column, "in", term.items) if all(map(_is_stored_plainly, term.items)) else None
        case ComparedWithItems(Apply(arguments=(left, right)) as test, all=False) if _sign(test) == "=":
            if (column := _column(left, source)) and _column(right, term.source):
                return Filter(column, "in", (term.array,), is_array=True)
        case Logic("or"):
            arms = [_filter(arm, source) for arm in operands_of(term, "or")]
            lists = [arm for arm in arms if arm is not None and arm.operator == "in" and not arm.is_array]
            if len(lists) == len(arms) and len({arm.column for arm in lists}) == 1:
                return Filter(lists[0].column, "in", tuple(value for arm in lists for value in arm.values))
    return None


def _sign(call: Apply) -> str:
    does = find(call.function)
    is_plain = all(map(_is_stored_plainly, call.arguments))
    return _NATIVE.get(does.text, "") if isinstance(does, Inline) and is_plain else ""


def _is_stored_plainly(value: Bound) -> bool:
    return value.type not in (types.NUMERIC, types.BPCHAR, types.FLOAT4, types.FLOAT8) and not has_several_forms(value)


def _column(value: Bound, source: int) -> int:
    """Return the number of the source's column that this is, or 0."""
    while isinstance(value, Relabel):
        value = value.operand
    is_column = isinstance(value, ColumnOf) and value.source == source and _is_stored_plainly(value)
    return max(value.column, 0) if isinstance(value, ColumnOf) and is_column else 0


def is_fixed(value: Bound) -> bool:
    """Return whether a value is the same for all rows and can be computed before the statement runs."""
    return not within(value, ColumnOf) and not within(value, BoundQuery) and not is_volatile(value)
