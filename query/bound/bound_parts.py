"""Walk and rewrite bound expressions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import fields, is_dataclass, replace
from typing import Any

from query.bound.bound import (
    Aggregated,
    Among,
    Apply,
    ArrayOfItems,
    Bound,
    BoundQuery,
    BoundSelect,
    BoundSource,
    Choice,
    ColumnOf,
    CommonScan,
    ComparedWith,
    ComparedWithItems,
    Derived,
    EachElement,
    Extreme,
    Failing,
    FirstKnown,
    FunctionScan,
    Grouped,
    IsSame,
    IsWhat,
    Joined,
    Logic,
    Output,
    Relabel,
    Reread,
    RowOf,
    Sorting,
    Windowed,
    Zipped,
)
from query.context import interrupts
from query.errors import too_deep

REPEATED_MAX = 32
"""How often the parts of an operand stand in it, on average."""

_ENTERED = Bound | BoundQuery | BoundSelect


def parts_of(value: Bound) -> Iterator[Bound]:
    """The expressions that this one is made of, one level down; queries in it are not entered."""
    interrupts.check()
    match value:
        case Apply() | Aggregated():
            yield from value.arguments
            if isinstance(value, Aggregated):
                yield from _sorted(value.order)
                if value.filter is not None:
                    yield value.filter
        case Failing() | Relabel() | Reread() | IsWhat() | EachElement():
            yield value.operand
        case Logic():
            yield from value.operands
        case IsSame():
            yield from (value.left, value.right)
        case FirstKnown() | Extreme() | ArrayOfItems() | RowOf() | Grouped():
            yield from value.items
        case Among():
            yield value.operand
            yield from value.items
        case Choice():
            for branch in value.branches:
                yield from branch
            if value.default is not None:
                yield value.default
        case ComparedWith():
            yield value.condition
        case ComparedWithItems():
            yield from (value.condition, value.array)
        case Windowed():
            yield from parts_of(value.call)  # an aggregate over a window is none of the group
            yield from value.partition
            yield from _sorted(value.order)


def _sorted(order: tuple[Sorting, ...]) -> Iterator[Bound]:
    for key in order:
        yield key.expression


def all_parts(value: Bound) -> Iterator[Bound]:
    """The expression itself, and all that it is made of at any depth."""
    yield value
    for part in parts_of(value):
        yield from all_parts(part)


def with_columns(value: Bound, columns: Mapping[tuple[int, int], Bound]) -> Bound:
    """The same expression with other values in the place of columns, which are named by source and number."""

    def column(part: Any) -> Any:
        return columns.get((part.source, part.column)) if isinstance(part, ColumnOf) else None

    found: Bound = rewritten(value, column)
    return found


def rewritten(value: Any, change: Callable[[Any], Any]) -> Any:
    """An expression, or a query, with other parts: `change` gives what stands for one, and None for what stays.

    Queries in it are entered, too: they may speak of what is changed.
    """
    if isinstance(value, tuple):
        return tuple(rewritten(part, change) for part in value)
    if not is_dataclass(value) or isinstance(value, type):
        return value
    interrupts.check()
    if (found := change(value)) is not None:
        return found
    known = {field.name: getattr(value, field.name) for field in fields(value)}
    new = {name: rewritten(part, change) for name, part in known.items()}
    return replace(value, **new) if any(new[name] != part for name, part in known.items()) else value


def within[T](value: object, kind: type[T]) -> list[T]:
    """All parts of this class, also those of queries in it."""
    interrupts.check()
    found: list[T] = []
    waiting = [value]
    while waiting:
        part = waiting.pop()
        if isinstance(part, tuple):
            waiting += reversed(part)
        elif names := getattr(part, "__dataclass_fields__", None):
            if isinstance(part, kind):
                found.append(part)
            waiting += [getattr(part, name) for name in reversed(names)]
    return found


def refuse_swollen(*operands: Bound) -> None:
    """For what is about to stand several times, as the operand of BETWEEN: nested, that doubles with each level.

    Raises:
        SqlError: 54001, it is mostly repetitions already.
    """
    seen: set[int] = set()
    waiting: list[object] = list(operands)
    count = 0
    while waiting:
        part = waiting.pop()
        if isinstance(part, tuple):
            waiting += part
        elif isinstance(part, _ENTERED):
            seen.add(id(part))
            count += 1
            if count > REPEATED_MAX * len(seen):
                raise too_deep()
            waiting += [getattr(part, name) for name in part.__dataclass_fields__]


def relations_of(source: BoundSource | None) -> list[BoundSource]:
    """What a FROM joins, from left to right."""
    if source is None:
        return []
    if isinstance(source, Joined):
        return relations_of(source.left) + relations_of(source.right)
    return [source]


def common_uses(statement: object) -> Counter[int]:
    """How often each query of WITH is read."""
    return Counter(scan.common for scan in within(statement, CommonScan))


def all_of(source: CommonScan | FunctionScan | Zipped | Derived, outputs: Sequence[Output]) -> BoundQuery:
    """SELECT *, of one relation."""
    whole: BoundSource = source
    columns = (ColumnOf(each.type, source.source, place, each.typmod) for place, each in enumerate(outputs, 1))
    return BoundQuery(BoundSelect(tuple(columns), whole), tuple(outputs))
