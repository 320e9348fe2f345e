"""Calls a function of the library, as a statement would, with arguments in stored form."""

from __future__ import annotations

import random

import apsw

from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.all import find
from query.functions.library import Aggregate, Inline, Scalar
from query.types import Value


def call(name: str, *arguments: Value, types: tuple[int, ...] = ()) -> Value:
    """What it answers; where SQLite does it, its answer has to be the same as Python's."""
    found = find(name)
    assert isinstance(found, Inline | Scalar), f"{name} is no function"
    function = found if isinstance(found, Scalar) else found.otherwise

    def in_python(*values: Value) -> Value:
        assert function is not None
        told = [StatementContext(random=random.Random(1))] * function.momentary + [types] * function.typed
        return None if function.strict and None in values else function.call(*told, *values)

    if isinstance(found, Scalar):
        return in_python(*arguments)
    connection = apsw.Connection(":memory:")
    connection.pragma("case_sensitive_like", True)
    connection.create_scalar_function("otherwise", in_python)
    places = [f"?{place}" for place in range(1, len(arguments) + 1)]
    text = found.text.format(*places, otherwise=f"otherwise({', '.join(places)})")
    answer: Value = connection.execute(f"SELECT {text}", arguments).get
    assert function is None or in_python(*arguments) == answer
    return answer


def refusal(name: str, *arguments: Value) -> tuple[str, str]:
    """The SQLSTATE and the words of the error that a call raises."""
    try:
        answer = call(name, *arguments)
    except SqlError as error:
        return error.sqlstate, str(error.args[0])
    raise AssertionError(f"{name}{arguments} answered {answer!r}")


def summary(name: str, *rows: Value | tuple[Value, ...]) -> Value:
    """What an aggregate in Python makes of some rows."""
    found = find(name)
    assert isinstance(found, Aggregate)
    assert found.make is not None, f"{name} is SQLite's alone"
    accumulator = found.make()
    for row in rows:
        accumulator.step(*(row if isinstance(row, tuple) else (row,)))
    return accumulator.final()
