"""The registry of built-in SQL functions, and the ways to implement one for SQLite.

A function that PostgreSQL implements in C is registered under its `pg_proc.prosrc`, such as `int4pl` for int4 `+`.
Aggregates and SQL-language functions use their signature: `sum(int4)`, `lpad(text,int4)`. Unregistered functions are
rejected as unsupported. Arguments and results are in stored form (`query.types`).
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, Protocol

from mesh.dataclass import dataclass
from query.types import Value


@dataclass(frozen=True, slots=True)
class Inline:
    """A function implemented as a SQLite expression template, with {0}, {1}, … for the arguments.

    Inlining saves about 0.25 µs per row. Arguments are parenthesized as needed, and the template must not need
    parentheses around itself. It must yield NULL where PostgreSQL does, and never a wrong value where PostgreSQL raises
    an error.

    A template that repeats an argument is used only for columns, parameters and constants, which are free to reread.
    Other arguments use `otherwise`, the equivalent Python function. `{otherwise}` in the template calls that function
    with the same arguments, for cases that SQLite cannot handle, such as overflow and NaN.
    """

    text: str
    otherwise: Scalar | None = None  # None: the text does for all arguments
    same: Scalar | None = None  # in Python, where there is no SQLite: for constants, and for the elements of an array

    @property
    def in_python(self) -> Scalar | None:
        return self.otherwise or self.same


@dataclass(frozen=True, slots=True)
class Scalar:
    """A scalar SQL function implemented in Python."""

    call: Callable[..., Value]
    strict: bool = True  # it is not called with a NULL, and the answer is NULL
    momentary: bool = False  # its first argument is the `StatementContext`
    typed: bool = False  # the next is the types of the arguments, as a tuple: for `format("any")`, arrays
    constant: bool = True  # equal arguments give equal answers within a statement; not `random()`


class Accumulator(Protocol):
    """The running state of an aggregate for one group, or for a window frame that only grows."""

    @property
    def step(self) -> Callable[..., None]:
        """Take a row, which is to say its arguments."""

    def final(self) -> Value:
        """The answer for the rows so far; it may be asked for several times."""


@dataclass(frozen=True, slots=True)
class Aggregate:
    """An aggregate implemented in Python or, if SQLite has an equivalent, by a template such as `max({0})`."""

    make: Callable[..., Accumulator] | None = None
    text: str = ""
    strict: bool = True  # rows with a NULL argument are passed over
    momentary: bool = False  # `make` is given the `StatementContext`, first
    typed: bool = False  # and the types of the arguments: make((TEXT, TEXT))
    parts: tuple[str, ...] = ()  # several of SQLite's own, for plain arguments, whose answers `finish` puts together
    finish: Scalar | None = None


@dataclass(frozen=True, slots=True)
class Rows:
    """A set-returning function. Each row is a tuple, with one value if the result type is scalar."""

    call: Callable[..., Iterable[tuple[Value, ...]]]
    columns: tuple[str, ...]
    strict: bool = True
    momentary: bool = False
    typed: bool = False  # as in `Scalar`
    defined: bool = False  # AS t (a int, b text) says what it returns; `call` is given that before the arguments


VARIADIC = "*"
"""Behind the name of a function that takes values of any types: its last argument is an array with the rest of them."""

Implementation = Inline | Scalar | Aggregate | Rows


COMPARISONS: Mapping[str, Callable[[int, int], bool]] = {
    "eq": operator.eq,
    "ne": operator.ne,
    "lt": operator.lt,
    "le": operator.le,
    "gt": operator.gt,
    "ge": operator.ge,
}


def _compared(holds: Callable[[int, int], bool], order: Callable[[Any, Any], int], first: Value, second: Value) -> int:
    return int(holds(order(first, second), 0))


class Library:
    """One module's registry of SQL functions, filled at import. `query.functions.all` searches all registries."""

    def __init__(self) -> None:
        self.known: dict[str, Implementation] = {}

    def add(self, name: str, implementation: Implementation) -> None:
        assert name not in self.known, f"{name} is there twice"
        self.known[name] = implementation

    def inline(
        self, text: str, *names: str, otherwise: Scalar | None = None, same: Callable[..., Any] | None = None
    ) -> None:
        """The same text for all these."""
        for name in names:
            self.add(name, Inline(text, otherwise, same and Scalar(same)))

    def compare(self, type_name: str, order: Callable[[Any, Any], int]) -> None:
        """The six comparisons of a type.

        Args:
            type_name: What their names begin with.
            order: Below 0 if the first value comes before the second, 0 if they are equal.
        """
        for suffix, holds in COMPARISONS.items():
            self.add(f"{type_name}_{suffix}", Scalar(partial(_compared, holds, order)))

    def scalar[Call: Callable[..., Any]](self, *names: str, **kinds: bool) -> Callable[[Call], Call]:
        """Decorator of a function in Python; `kinds` are the fields of `Scalar`."""

        def register(call: Call) -> Call:
            for name in names:
                self.add(name, Scalar(call, **kinds))
            return call

        return register
