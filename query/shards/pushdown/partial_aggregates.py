"""Split each SQL aggregate into partial aggregates to run on shards, and an expression that combines them exactly."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from decimal import Decimal
from typing import Any

import msgpack

from query import types
from query.bind.char_padding import is_whole
from query.bound.bound import Aggregated, Apply, Bound, Choice, ColumnOf, Constant, FirstKnown, Relabel, Windowed
from query.bound.bound_parts import rewritten, within
from query.resolution.types import type_of
from query.types import INT8, INTERVAL, NUMERIC, Value
from query.values.keys import key_of

PARTIAL_ROWS = 900_000
"""The source number of the fragment's rows in the merge step. The binder's numbers are lower, the emitter's higher."""

EXTREMES = {"partial max": (1, False), "partial min": (-1, False), "merged max": (1, True), "merged min": (-1, True)}
"""Aggregates that only fragments and merge steps have, with the arguments of their `Extreme`."""

_REPEATABLE = ("min", "max", "bool_and", "bool_or", "every", "bit_and", "bit_or", "bit_xor")
"""Applied to their own partial results, these give the result for all rows."""

_SUMS = {"int2": INT8, "int4": INT8, "int8": NUMERIC, "numeric": NUMERIC, "interval": INTERVAL}
"""The type of a sum, by the type of its argument."""

_SUM_OF_SUMS = {INT8: "sum(int4)", NUMERIC: "sum(numeric)", INTERVAL: "sum(interval)"}  # `sum(int4)` adds 64 bits


class NotPushable(Exception):
    """Raised when a query cannot be pushed down to shards, so the client's node must fetch the rows and run it.

    The message gives the reason, as EXPLAIN shows it.
    """


def has_several_forms(value: Bound) -> bool:
    """Return whether equal values of this expression can look different, as 1.0 and 1.00 do."""
    if value.type == NUMERIC:
        return value.typmod < 0
    is_composite = value.type in (types.JSONB, types.RECORD) or bool(type_of(value.type).element)
    return is_composite or value.type in (INTERVAL, types.CITEXT) or is_whole(value.type, value.typmod)


class PartialColumns:
    """Rewrites a grouped query to merge partial results from shards, and collects the columns that they must return."""

    def __init__(self, source: int, keys: tuple[Bound, ...]) -> None:
        self._source = source
        self.targets: list[Bound] = []
        self.group: list[Bound] = []
        self.ambiguous: list[ColumnOf] = []
        """The keys whose equal values can look different, so that it matters which row's value is shown."""
        self._keys = {key: self._add_key(key) for key in keys if self._reads_table(key)}

    def __call__(self, part: Any) -> Any:
        """Return the merge step's replacement for a part of the query, or None to replace only its operands."""
        if isinstance(part, Windowed):  # its call aggregates over the merged groups
            call = replace(part.call, arguments=rewritten(part.call.arguments, self))
            if isinstance(call, Aggregated):
                call = replace(call, order=rewritten(call.order, self), filter=rewritten(call.filter, self))
            return replace(
                part, call=call, partition=rewritten(part.partition, self), order=rewritten(part.order, self)
            )
        if isinstance(part, Aggregated):
            return self._combined(part)
        if part in self._keys:
            return self._keys[part]
        if isinstance(part, ColumnOf) and part.source == self._source:  # the primary key is among the keys
            return self.add(part)
        return None

    def add(self, target: Bound) -> ColumnOf:
        """Have the fragment return a value, and return the merge step's column for it."""
        if target not in self.targets:
            self.targets.append(target)
        return ColumnOf(target.type, PARTIAL_ROWS, self.targets.index(target) + 1, target.typmod)

    def _reads_table(self, value: Bound) -> bool:
        return any(column.source == self._source for column in within(value, ColumnOf))

    def _add_key(self, key: Bound, *, is_shown: bool = True) -> ColumnOf:
        column, grouped = self.add(key), key
        if has_several_forms(key):  # each form is a group of its own until the merge step
            grouped = Relabel(types.BYTEA, key)
            if is_shown and column not in self.ambiguous:
                self.ambiguous.append(column)
        if grouped not in self.group:
            self.group.append(grouped)
        return column

    def _combined(self, call: Aggregated) -> Bound:
        name, _, signature = call.function.partition("(")
        argument = signature.partition(")")[0]
        if name in ("sum", "avg") and argument.startswith("float"):
            raise NotPushable(f"{name} of floating-point numbers depends on the order of the rows; cast to numeric")
        if name not in (*_REPEATABLE, "count", "sum", "avg"):
            raise NotPushable(f"the aggregate {name} has no partial form")
        if call.order:
            raise NotPushable("an aggregate has ORDER BY")
        if call.distinct:
            return self._of_distinct_values(call)
        if name == "count":
            return FirstKnown(INT8, (self._total(call), Constant(INT8, 0)))
        if name == "sum":
            return self._total(call)
        if name == "avg":
            return self._average(call, argument)
        if name in ("min", "max") and has_several_forms(call.arguments[0]):
            row_id = ColumnOf(INT8, self._source, 0)
            state = Aggregated(types.BYTEA, f"partial {name}", (call.arguments[0], row_id), filter=call.filter)
            kind = Constant(call.arguments[0].type, None)
            return Aggregated(call.type, f"merged {name}", (kind, self.add(state)), typmod=call.typmod)
        return replace(call, arguments=(self.add(call),), filter=None)

    def _total(self, call: Aggregated) -> Aggregated:
        return Aggregated(call.type, _SUM_OF_SUMS[call.type], (self.add(call),))

    def _average(self, call: Aggregated, argument: str) -> Bound:
        total: Bound = self._total(Aggregated(_SUMS[argument], f"sum({argument})", call.arguments, filter=call.filter))
        count = self._total(Aggregated(INT8, "count(any)", call.arguments, filter=call.filter))
        if total.type == INTERVAL:
            return Apply(INTERVAL, "interval_div", (total, Apply(types.FLOAT8, "i8tod", (count,))))
        if total.type == INT8:
            total = Apply(NUMERIC, "int8_numeric", (total,))
        return Apply(NUMERIC, "numeric_div", (total, Apply(NUMERIC, "int8_numeric", (count,))))

    def _of_distinct_values(self, call: Aggregated) -> Bound:
        """Group the fragment by the argument too, so that the merge step sees every value."""
        (value,) = call.arguments
        if call.filter is not None:
            value = Choice(value.type, ((call.filter, value),), None, value.typmod)
        return replace(call, arguments=(self._add_key(value, is_shown=call.function != "count(any)"),), filter=None)


def _number(text: str) -> tuple[Decimal | int, ...]:
    """Return a key that sorts as a numeric does, with NaN last. It is cheaper than `key_of`."""
    return (1,) if text == "NaN" else (0, Decimal(text))


class Extreme:
    """`min` or `max` across shards, for types whose equal values can print differently, such as 1.0 and 1.00.

    On a tie the highest row id wins, as in an unsharded table.
    """

    def __init__(self, sign: int, is_merge: bool, argument_types: tuple[int, ...]) -> None:
        self._sign, self._is_merge = sign, is_merge
        self._key: Callable[[Any], Any] = _number if argument_types[0] == NUMERIC else key_of(argument_types[0])
        self._best: tuple[Any, int, Value] | None = None

    def step(self, value: Value, row: Any) -> None:
        """Take a value and its `_id`. In the merge step, `row` is a partial result with both."""
        if self._is_merge and row is not None:
            value, row = msgpack.unpackb(row)
        if value is None:
            return
        key, best = self._key(value), self._best
        if best is None or (row > best[1] if key == best[0] else (key > best[0]) == (self._sign > 0)):
            self._best = key, row, value

    def final(self) -> Value:
        if self._best is None:
            return None
        _, row, value = self._best
        return value if self._is_merge else bytes(msgpack.packb((value, row)))
