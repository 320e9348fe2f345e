"""Defer an error in a window aggregate's argument until the offending row enters a frame.

SQLite evaluates the argument for all rows before the first frame. The error is therefore caught, passed through the
window as an extra value, and raised for the first row whose frame contains it.

Source: PostgreSQL 15, `eval_windowaggregates` in `nodeWindowAgg.c`.
"""

from __future__ import annotations

import json
from dataclasses import replace

from query.bound.bound import Aggregated, Apply, Bound, BoundQuery, Choice, FirstKnown, IsWhat, Windowed
from query.bound.bound_parts import within
from query.bound.volatile import is_volatile
from query.context.settings import StatementContext
from query.emit.fallibility import may_fail
from query.errors import SqlError
from query.functions.library import Scalar
from query.types import TEXT, Value

OR_NULL, ERROR_OF, RAISED = "or null", "error of", "raised"
"""Functions of the emitter's own: a value in which failing calls are NULL; the first error of values; its end."""

CAUGHT = -1
"""The place in `StatementContext.aside` of an error on its way to `ERROR_OF`."""

NOT_OF_A_ROW = ("53", "57")
"""Classes of errors that end a statement wherever it is."""


def catching(does: Scalar, *, keeps: bool) -> Scalar:
    """The same function with NULL for an error, which it may keep for `ERROR_OF`."""

    def call(moment: StatementContext, *arguments: object) -> Value:
        try:
            return does.call(moment, *arguments) if does.momentary else does.call(*arguments)
        except SqlError as error:
            if error.sqlstate.startswith(NOT_OF_A_ROW):
                raise
            if keeps:
                moment.aside.setdefault(CAUGHT, json.dumps([error.sqlstate, error.what, error.detail, error.hint]))
            return None

    return replace(does, call=call, momentary=True)


def _raise(error: str) -> Value:
    sqlstate, what, detail, hint = json.loads(error)
    raise SqlError(sqlstate, what, detail=detail, hint=hint)


TAKE = Scalar(lambda moment, *_: moment.aside.pop(CAUGHT, None), strict=False, momentary=True, constant=False)
RAISE = Scalar(_raise, constant=False)


def apart(value: Windowed) -> tuple[Bound, Windowed] | None:
    """What raises the error of the frame, and the aggregate that has none. None: it stays as it is."""
    call = value.call
    if not isinstance(call, Aggregated) or not any(map(may_fail, call.arguments)):
        return None
    is_apart = any(isinstance(each, Apply) and each.function in (OR_NULL, ERROR_OF) for each in call.arguments)
    if is_apart or is_volatile(value) or within(call, BoundQuery):
        return None
    errors = Aggregated(TEXT, "min(text)", (Apply(TEXT, ERROR_OF, call.arguments),), filter=call.filter)
    quiet = tuple(Apply(each.type, OR_NULL, (each,), each.typmod) for each in call.arguments)
    raising = Apply(TEXT, RAISED, (replace(value, type=TEXT, typmod=-1, call=errors),))
    return raising, replace(value, call=replace(call, arguments=quiet))


def behind(first: list[Bound], value: Bound) -> Bound:
    """A value, once these are computed, which are NULL unless they fail."""
    is_done = IsWhat(FirstKnown(TEXT, tuple(first)), "null", negated=False)
    return Choice(value.type, ((is_done, value),), None, value.typmod)


def within_frames(value: Windowed) -> Bound | None:
    """The same, if a row may be in no frame, not even its own. None: it stays as it is."""
    start, end = (limit.kind if limit else "" for limit in (value.start, value.end))
    may_miss = value.exclude in ("current row", "group") or start == "following" or end == "preceding"
    found = apart(value) if may_miss else None
    return None if found is None else behind([found[0]], found[1])
