"""Constant folding: evaluate constant expressions once at bind time instead of for each row."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import fields, is_dataclass, replace
from typing import Any

from query.bind.char_padding import misses_blanks, padded
from query.bind.context import Context
from query.bound.bound import Apply, Bound, Choice, Constant, Failing, FirstKnown, Logic, Relabel, Reread
from query.context.interrupts import CpuBudgetExceeded, call_briefly
from query.errors import SqlError
from query.functions.all import find
from query.functions.library import Inline, Scalar
from query.resolution.types import type_of
from query.types import BOOL, DATE, INTERVAL, TEXT, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ, Value
from query.values.codecs import codec_of

SIZE_MAX = 10_000
"""Of a text or bytes: `repeat('x', 1000000)` is made when it is wanted."""

STABLE = frozenset(
    (
        *(f"{name}_to_char" for name in ("int4", "int8", "float4", "float8", "numeric", "timestamp", "interval")),
        *("to_date", "numeric_to_number", "make_timestamptz_at_timezone", "timestamptz_trunc_zone"),
        *("pg_convert_to", "pg_convert_from", "textsend", "varcharsend", "namesend"),
        *(f"jsonb_path_{name}_tz" for name in ("exists", "match", "query_array", "query_first")),
    )
)
"""PostgreSQL's planner does not call these: their errors, and those of what is made of them, wait for a row."""

STABLE_OUTPUT = frozenset((DATE, TIMESTAMP, TIMESTAMPTZ, INTERVAL))
STABLE_INPUT = STABLE_OUTPUT | {TIME, TIMETZ}
"""The same of casts from these types to text, and from text to these; and of those of arrays."""


def folded(value: Bound, context: Context) -> Bound:
    """The constant that this is, or the value itself."""
    match value:
        case Relabel(operand=Constant() as operand):
            return made_of(Constant(value.type, operand.value, value.typmod), (operand,), context)
        case Reread(operand=Constant() as operand):
            return _reread(value, operand, context)
        case Apply(function="substring(text,text,text)", arguments=(Constant(value=None), *_)):
            return applied(value, context)
        case Apply(function="substring(text,text,text)"):  # as PostgreSQL has it: a wrong pattern fails beside NULL
            pattern = applied(Apply(TEXT, "similar_to_escape_2", value.arguments[1:]), context)
            return applied(Apply(TEXT, "textregexsubstr", (value.arguments[0], pattern)), context)
        case Apply():
            if misses_blanks(value):
                first, *others = value.arguments
                arguments = (folded(padded(first), context), *others)
                value = Apply(value.type, value.function, arguments, value.typmod)
            is_put_off = context.may_fail and not context.has_steps
            if is_put_off and not all(isinstance(each, Constant) for each in value.arguments):
                return value  # `simplified` comes to it, and knows by then which of them fail
            return applied(value, context)
    return value


def _reread(value: Reread, operand: Constant, context: Context) -> Bound:
    if operand.value is None:
        return made_of(Constant(value.type, None, value.typmod), (operand,), context)
    has_array = type_of(operand.type).element or type_of(value.type).element
    is_stable = (
        id(operand) in context.stable or operand.type in STABLE_OUTPUT or value.type in STABLE_INPUT or has_array
    )
    try:
        text = codec_of(operand.type).write_text(operand.value, operand.typmod, context.settings)
        found = Constant(value.type, codec_of(value.type).read_text(text, value.typmod, context.settings))
    except SqlError as error:
        if is_stable:
            return value
        context.has_failing = True
        return Failing(value.type, value, error)
    if is_stable:
        context.stable[id(found)] = found
    return found


def applied(value: Apply, context: Context) -> Bound:
    """The constant that a call gives, or the call itself."""
    constants = [argument for argument in value.arguments if isinstance(argument, Constant)]
    if not constants and value.arguments:
        return value
    found = find(value.function)
    if not isinstance(found, Inline | Scalar):
        return value
    if any(constant.value is None for constant in constants) and is_strict(found):
        if context.has_failing and failure_of(value.arguments):
            return value
        if all(id(constant) in context.stable for constant in constants if constant.value is None):
            return value  # PostgreSQL's planner does not know of that NULL
        return Constant(value.type, None, value.typmod)  # it is never called, whatever the others are
    if len(constants) < len(value.arguments):
        return value
    if isinstance(found, Inline) and found.text == "{0}":
        return result_of(value, constants[0].value, context)
    scalar = found.in_python if isinstance(found, Inline) else found
    if scalar is None or scalar.momentary or not scalar.constant or value.function in context.slow:
        return value
    given: list[object] = [constant.value for constant in constants]
    if scalar.typed:
        given.insert(0, tuple(constant.type for constant in constants))
    try:
        result: Value = call_briefly(scalar.call, given)
    except CpuBudgetExceeded:
        context.slow.add(value.function)
        return value
    except SqlError as error:
        if _is_stable(value, context):
            return value
        context.has_failing = True
        return Failing(value.type, value, error)
    if isinstance(result, str | bytes) and len(result) > SIZE_MAX:
        return value
    return result_of(value, result, context)


def result_of(call: Apply, result: Value, context: Context) -> Constant:
    """What stands for a call that was computed."""
    found = Constant(call.type, result, call.typmod)
    if _is_stable(call, context):
        context.stable[id(found)] = found
    return found


def made_of(result: Constant, parts: Iterable[Bound], context: Context) -> Constant:
    """The same value, which is stable if one of the parts is that it comes from."""
    if any(id(part) in context.stable for part in parts):
        result = replace(result)  # it may stand elsewhere, too
        context.stable[id(result)] = result
    return result


def _is_stable(call: Apply, context: Context) -> bool:
    return call.function in STABLE or any(id(argument) in context.stable for argument in call.arguments)


def is_strict(found: Inline | Scalar) -> bool:
    """Whether it is NULL as soon as an argument is."""
    if isinstance(found, Scalar):
        return found.strict
    if found.in_python is not None:
        return found.in_python.strict
    return " IS " not in found.text and "coalesce" not in found.text


def failure_of(part: object) -> SqlError | None:
    """What `refuse_failing` raises."""
    try:
        refuse_failing(part)
    except SqlError as error:
        return error
    return None


def refuse_failing(part: Any) -> None:
    """Raise the error of a constant that is computed in any case; CASE, AND, OR and COALESCE may keep one from that.

    PostgreSQL finds it out when it plans a statement, also if there are no rows.
    """
    match part:
        case Failing():
            raise part.error
        case Choice():
            for condition, then in part.branches:
                refuse_failing(condition)
                if isinstance(condition, Constant) and condition.value != 1:
                    continue
                refuse_failing(then)
                if isinstance(condition, Constant):
                    return
            refuse_failing(part.default)
        case Logic(operator="and" | "or"):
            for operand in part.operands:
                refuse_failing(operand)
                if operand == Constant(BOOL, int(part.operator == "or")):
                    return
        case FirstKnown():
            for item in part.items:
                refuse_failing(item)
                if isinstance(item, Constant) and item.value is not None:
                    return
        case tuple():
            for each in part:
                refuse_failing(each)
        case _ if is_dataclass(part):
            for each in fields(part):
                refuse_failing(getattr(part, each.name))
