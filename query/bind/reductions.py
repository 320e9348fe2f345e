"""Simplify expressions that have some constant operands, such as `false AND …` and `coalesce(1, …)`.

Eliminated operands are never evaluated, so they cannot raise errors.

Source: PostgreSQL 15, `eval_const_expressions` in `clauses.c`.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import msgpack

from query.bind.context import Context
from query.bind.folding import applied, failure_of, folded, made_of, result_of
from query.bound.bound import (
    Among,
    Apply,
    ArrayOfItems,
    Bound,
    Choice,
    ColumnOf,
    ComparedWithItems,
    Constant,
    Extreme,
    FirstKnown,
    IsSame,
    IsWhat,
    Logic,
    Relabel,
    Reread,
)
from query.bound.bound_parts import all_parts
from query.functions.all import find
from query.functions.library import COMPARISONS, Inline
from query.store.numerics import SCALE_SIGNS, key_of
from query.types import BOOL, DATE, INT2, INT4, INT8, INTERVAL, NUMERIC, TEXT

_SIGNS = {"=": "eq", "<>": "ne", "<": "lt", "<=": "le", ">": "gt", ">=": "ge"}

NATIVE: dict[str, Callable[..., Any]] = {
    **{f"({{0}} {sign} {{1}})": COMPARISONS[name] for sign, name in _SIGNS.items()},
    **{
        f"(substr({{0}}, 1, 16) {sign} substr({{1}}, 1, 16))": partial(
            lambda holds, left, right: holds(left[:16], right[:16]), COMPARISONS[name]
        )
        for sign, name in _SIGNS.items()
    },
    "(({0} > {1}) - ({0} < {1}))": lambda left, right: (left > right) - (left < right),
    "({0} - {1})": operator.sub,
    "({0} & {1})": operator.and_,
    "({0} | {1})": operator.or_,
    "(~{0})": operator.invert,
    "({0} || {1})": operator.concat,
    "CAST({0} || {1} AS BLOB)": operator.concat,
    "length({0})": len,
    "octet_length({0})": lambda text: len(text.encode() if isinstance(text, str) else text),
    "(8 * octet_length({0}))": lambda text: 8 * len(text.encode() if isinstance(text, str) else text),
    "instr({0}, {1})": lambda text, part: text.find(part) + 1,
    "min({0}, {1})": lambda left, right: min(right, left),
    "max({0}, {1})": max,
    "max({1}, {0})": lambda left, right: max(right, left),
    "trim({0})": lambda text: text.strip(" "),
    "ltrim({0})": lambda text: text.lstrip(" "),
    "trim({0}, {1})": str.strip,
    "ltrim({0}, {1})": str.lstrip,
    "rtrim({0}, {1})": str.rstrip,
}
"""What the library leaves to SQLite, in Python: for arguments that are all of one class."""

ROUNDINGS = frozenset(("timestamp_scale", "timestamptz_scale", "time_scale", "timetz_scale"))
"""PostgreSQL leaves them out for a constant precision that is negative, or the highest."""

PRECISION_MAX = 6

COMMUTED = {
    **{
        f"interval_pl_{name}(interval,{name})": f"{name}_pl_interval"
        for name in ("date", "time", "timetz", "timestamp", "timestamptz")
    },
    "integer_pl_date(int4,date)": "date_pli",
    "timedate_pl(time,date)": "datetime_timestamp",
    "timetzdate_pl(timetz,date)": "datetimetz_timestamptz",
}
"""These are `SELECT $2 + $1` in PostgreSQL, so the second argument is the first to fail."""


def reduced(value: Bound, context: Context) -> Bound:
    """The same, or what is simpler; its parts are reduced already."""
    found = _reduced(value, context)
    if context.stable and isinstance(found, Constant) and not isinstance(value, Apply):
        return made_of(found, _deciding(value, found, context), context)
    return found


def _deciding(value: Bound, result: Constant, context: Context) -> Iterator[Bound]:
    """The parts that had to be known for it to come to this constant."""
    match value:
        case Choice():
            for condition, then in value.branches:
                yield condition
                if _values([condition]) == [1]:
                    yield then
                    return
            if value.default is not None:
                yield value.default
        case FirstKnown():
            for item in value.items:
                yield item
                if _values([item]) != [None]:
                    return
        case Logic("and" | "or") if result.value == (value.operator == "or"):
            enough = [operand for operand in value.operands if operand == result]
            if all(id(operand) in context.stable for operand in enough):
                yield from enough
        case _:
            yield from all_parts(value)


def _reduced(value: Bound, context: Context) -> Bound:
    match value:
        case Apply():
            return _call(value, context)
        case Relabel(operand=Constant(value=known), hides=False) | Reread(operand=Constant(value=None as known)):
            return Constant(value.type, known, value.typmod)
        case Reread(operand=Constant() as number) if value.type == TEXT and number.type in (INT2, INT4, INT8, NUMERIC):
            return value if id(number) in context.stable else folded(value, context)
        case Logic():
            return _logic(value, context)
        case Choice():
            return _choice(value)
        case FirstKnown():
            return _first_known(value)
        case Extreme() | ArrayOfItems() if (items := _values(value.items)) is not None:
            return _of_items(value, items)
    return _test(value, context)


def _values(parts: Sequence[Bound]) -> list[Any] | None:
    """None: not all are constants."""
    found = [part.value for part in parts if isinstance(part, Constant)]
    return found if len(found) == len(parts) else None


def _instead(value: Bound, part: Bound) -> Bound:
    """A part, with the type of the whole."""
    if (part.type, part.typmod) == (value.type, value.typmod):
        return part
    if isinstance(part, Constant):
        return Constant(value.type, part.value, value.typmod)
    return Relabel(value.type, part, value.typmod)


def _call(value: Apply, context: Context) -> Bound:
    if value.function in COMMUTED:
        value = replace(value, function=COMMUTED[value.function], arguments=value.arguments[::-1])
    if value.function.startswith("overlaps(") and not failure_of(value):
        value = replace(value, arguments=(*_span(*value.arguments[:2]), *_span(*value.arguments[2:])))
    if known := _values(value.arguments):
        does = find(value.function)
        native = NATIVE.get(does.text) if isinstance(does, Inline) and does.in_python is None else None
        if native is not None and None not in known and type(known[0]) is type(known[-1]):
            result = native(*known)
            return result_of(value, int(result) if isinstance(result, bool) else result, context)
    match value.arguments:
        case moment, Constant(value=int(digits)) if value.function in ROUNDINGS and not known:
            if digits < 0 or digits == PRECISION_MAX:
                return _instead(value, moment)
    return applied(value, context)


def _span(start: Bound, end: Bound) -> tuple[Bound, Bound]:
    """Of OVERLAPS. PostgreSQL writes `start + length` for its end, so a length beside NULL is never computed."""
    return start, Constant(INTERVAL, None) if end.type == INTERVAL and _values([start]) == [None] else end


def _logic(value: Logic, context: Context) -> Bound:
    known = _values(value.operands)
    if value.operator == "not":
        return value if known is None else Constant(BOOL, None if known[0] is None else int(not known[0]))
    deciding = Constant(BOOL, int(value.operator == "or"))
    if deciding in value.operands:
        if known is None and all(id(each) in context.stable for each in value.operands if each == deciding):
            return value  # PostgreSQL's planner does not know that the others are needless
        return value if context.has_failing and failure_of(value) else deciding
    return value if known is None else Constant(BOOL, None if None in known else int(value.operator == "and"))


def _choice(value: Choice) -> Bound:
    branches, default = [], value.default
    for condition, then in value.branches:
        if not isinstance(condition, Constant):
            branches.append((condition, then))
        elif condition.value:
            default = then
            break
    if not branches:
        return _instead(value, default or Constant(value.type, None))
    return value if len(branches) == len(value.branches) else replace(value, branches=tuple(branches), default=default)


def _first_known(value: FirstKnown) -> Bound:
    first = next((item for item in value.items if _values([item]) != [None]), value.items[0])
    return _instead(value, first) if isinstance(first, Constant) else value


def _of_items(value: Extreme | ArrayOfItems, items: list[Any]) -> Bound:
    if isinstance(value, ArrayOfItems):
        if value.nested or not items:
            return value
        return Constant(value.type, msgpack.packb([[[1, len(items)]], items]), value.typmod)
    if value.type not in (INT2, INT4, INT8, TEXT, DATE, NUMERIC):
        return value
    known = [item for item in items if item is not None]
    known.sort(key=lambda it: key_of(it).rstrip(SCALE_SIGNS) if value.type == NUMERIC else it, reverse=value.greatest)
    return Constant(value.type, known[0] if known else None, value.typmod)


def _test(value: Bound, context: Context) -> Bound:
    found = value
    match value:
        case IsWhat(operand=Constant(value=known)):
            return Constant(BOOL, int((known == {"null": None, "true": 1, "false": 0}[value.what]) != value.negated))
        case IsSame(left=Constant(value=left), right=Constant(value=right)):
            if left is None or right is None:
                return Constant(BOOL, int(left is right))
            found = _call(Apply(BOOL, value.equal, (value.left, value.right)), context)
        case Among(operand=Constant()) if not _waits_for_an_array(value):
            tests = (_call(Apply(BOOL, value.equal, (value.operand, item)), context) for item in value.items)
            found = _logic(Logic("or", tuple(tests)), context)
        case Among(operand=Constant(value=None)) if id(value.operand) not in context.stable and not failure_of(value):
            if len(listed := _listed(value)) < len(value.items):  # the others are compared one by one, so not at all
                return Logic("or", (replace(value, items=listed), Constant(BOOL, None)))
        case ComparedWithItems(Constant(value=None) as unknown, Constant(value=bytes(packed))):
            return unknown if msgpack.unpackb(packed)[1] else value
        case ComparedWithItems(Apply(arguments=(Constant() as wanted, ColumnOf() as one)) as test, Constant() as array):
            items = [None] if array.value is None else msgpack.unpackb(array.value)[1]
            tests = (_call(replace(test, arguments=(wanted, Constant(one.type, item))), context) for item in items)
            found = _logic(Logic("and" if value.all else "or", tuple(tests)), context)
    return found if isinstance(found, Constant) else value


def _waits_for_an_array(value: Among) -> bool:
    """Several items without a column are one array, and that is searched no sooner than all of them are known."""
    items = _listed(value)
    return len(items) > 1 and _values(items) is None


def _listed(value: Among) -> tuple[Bound, ...]:
    return tuple(item for item in value.items if not any(isinstance(part, ColumnOf) for part in all_parts(item)))
