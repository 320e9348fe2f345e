"""Bind the expressions of a trigger that is planned as part of its statement.

They must have no side effect and must not fail, because an error would have to name its line in the function.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from itertools import chain, islice
from typing import Any

from query.bind.char_padding import PADDED
from query.bind.context import Context
from query.bind.queries import Binder
from query.bind.scope import Clause, Scope
from query.bind.variables import VariableBinder
from query.bound.bound import (
    Among,
    Apply,
    Bound,
    Choice,
    ColumnOf,
    Constant,
    Extreme,
    FirstKnown,
    Input,
    IsSame,
    IsWhat,
    Logic,
    Relabel,
)
from query.bound.bound_parts import all_parts, parts_of, rewritten, within
from query.bound.volatile import is_volatile
from query.context.settings import StatementContext
from query.emit.fallibility import FOR_ALL_VALUES, fails_itself
from query.execution.planning.nested_plans import NoVariables
from query.functions.all import find
from query.functions.library import Inline, Scalar
from query.parse.statement import parse_expression
from query.resolution.casts import Context as Occasion
from query.types import BOOL, TEXT, UNKNOWN, Value
from query.values.calendar import DAY_US, EPOCH_US

Name = tuple[str, ...]
Lookup = Callable[[Name], Bound]

PARTS_MAX = 5000
"""The size of the inlined expressions. A condition is repeated for each column that depends on it."""

DEPTH_MAX = 40

CLOCKS = frozenset(("now", "clock_timestamp", "statement_timestamp"))

OF_A_CLOCK = re.compile(
    r"timestamp(tz)?_(scale|zone|date|timestamp(tz)?|trunc|part|(pl|mi)_interval)|extract_timestamp(tz)?"
    r"|numeric_(mul|floor|int[48])|round\(numeric\)|float8mul|dfloor|dround|dtoi[48]"
)
"""Conversions of the time. Those that succeed for a time `AHEAD_US` from now also succeed until then."""

AHEAD_US = 365 * DAY_US

_PLAIN = Among | Choice | ColumnOf | Constant | Extreme | FirstKnown | Input | IsSame | IsWhat | Logic | Relabel


class NotInlined(Exception):
    """A trigger does something that only the interpreter does correctly."""


def limited(*values: Bound) -> tuple[Bound, ...]:
    """Return the expressions, unless they are too large to inline."""
    if list(islice(chain.from_iterable(map(all_parts, values)), PARTS_MAX, PARTS_MAX + 1)):
        raise NotInlined
    if max(map(_depth, values), default=0) > DEPTH_MAX:
        raise NotInlined
    return values


def _depth(value: Bound) -> int:
    return 1 + max(map(_depth, parts_of(value)), default=0)


class _Substituting(VariableBinder):
    """Binds a variable as the expression that was assigned to it."""

    def __init__(self, lookup: Lookup) -> None:
        super().__init__(NoVariables())
        self._lookup = lookup

    def _find(self, name: Name) -> Bound:
        if is_volatile(value := self._lookup(name)):
            raise NotInlined
        return value


class TriggerExpressions:
    """Binds expressions as PL/pgSQL would evaluate them.

    Args:
        statement: The context of the statement that fires the trigger.
        read: Receives the numbers of the `Input`s that the expressions use.
    """

    def __init__(self, statement: Context, search_path: tuple[str, ...], read: set[int]) -> None:
        self._context = Context(statement.catalog, statement.database, statement.role, search_path, statement.settings)
        self._binder, self._read = Binder(self._context), read

    def condition(self, text: str, lookup: Lookup) -> Bound:
        value = self._checked(self._bound(text, lookup))
        if value.type != BOOL or is_volatile(value):
            raise NotInlined
        return value

    def assigned(self, text: str, lookup: Lookup, type_: int, typmod: int) -> Bound:
        """Bind the value of an assignment to a variable of this type."""
        given = self._bound(text, lookup)
        if isinstance(given, Constant) and given.type == UNKNOWN and given.value is not None:
            given = Constant(TEXT, given.value)
        if (given.type, given.typmod) == (type_, typmod):
            return self._checked(given)
        value = self._binder.cast(given, type_, Occasion.ASSIGNMENT, typmod=typmod)
        if value is None or type_ in PADDED:
            raise NotInlined
        return self._checked(value if value.typmod == typmod else Relabel(type_, value, typmod))

    def _bound(self, text: str, lookup: Lookup) -> Bound:
        self._context.variables = _Substituting(lookup)
        return self._binder.bind(parse_expression(text), Scope(clause=Clause("trigger WHEN conditions")))

    def _checked(self, value: Bound) -> Bound:
        self._refuse_fallible(*limited(value))
        if self._context.has_failing or self._context.privileges:
            raise NotInlined
        self._read.update(each.number for each in within(value, Input))
        simpler: Bound = rewritten(value, _decided)
        return simpler

    def _refuse_fallible(self, value: Bound) -> None:
        if isinstance(value, Apply) and fails_itself(value) and not FOR_ALL_VALUES.fullmatch(value.function):
            self._try_clock(value)
        elif isinstance(value, Apply | _PLAIN):
            for part in parts_of(value):
                self._refuse_fallible(part)
        else:
            raise NotInlined

    def _try_clock(self, value: Bound) -> Value:
        """Compute an expression of only the time and constants, to see that it has no error such as an unknown zone."""
        if isinstance(value, Constant) and value.value is not None:
            return value.value
        if isinstance(value, Relabel):
            return self._try_clock(value.operand)
        if isinstance(value, Apply) and value.function in CLOCKS:
            return time.time_ns() // 1000 + EPOCH_US + AHEAD_US
        if isinstance(value, Apply) and OF_A_CLOCK.fullmatch(value.function):
            does = find(value.function)
            if isinstance(scalar := does.in_python if isinstance(does, Inline) else does, Scalar) and not scalar.typed:
                moment = [StatementContext(self._context.settings)] if scalar.momentary else []
                result: Value = scalar.call(*moment, *map(self._try_clock, value.arguments))
                if result is not None:
                    return result
        raise NotInlined


def _decided(part: Any) -> Bound | None:
    """Decide a test of TG_OP, or the comparison of a column that the statement leaves alone with itself."""
    match part:
        case IsSame() if part.left == part.right and not is_volatile(part):
            return Constant(BOOL, 1)
        case Apply(function="texteq", arguments=(Constant(value=str(one)), Constant(value=str(other)))):
            return Constant(BOOL, int(one == other))
    return None
