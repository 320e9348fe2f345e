"""Emit LATERAL subqueries and functions in FROM.

SQLite has no LATERAL, but a table-valued function can take columns of other tables as arguments. The subquery therefore
becomes a separate statement, with one parameter per outer column, and such a function executes it.
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256

from query.bound.bound import ColumnOf, Derived, FunctionScan, RowOf, Zipped
from query.bound.routine_calls import ROWS_CALL
from query.emit.aggregates import PACKED, Aggregates
from query.emit.functions import ROUTINE, InnerQuery, RequiredFunction, ZippedFunctions, calls_volatile, sql_name
from query.emit.literals import literal
from query.errors import unsupported
from query.functions.library import Implementation, Inline, Rows, Scalar
from query.resolution.refusals import RefusedFunction
from query.types import Value

MARK = "\0"
"""Around the number of a parameter whose place is not known yet; no text of SQL has it."""


class LateralEmitter(Aggregates):
    """Emits LATERAL subqueries and functions in FROM.

    Args:
        around: The emitter of the enclosing statement, if its columns are passed to this one as parameters.
    """

    def __init__(self, *arguments: object, around: LateralEmitter | None = None) -> None:
        super().__init__(*arguments)
        self._around = around
        self._declared: set[int] = set()
        self._passed: list[str] = []
        self._with: dict[int, str] = {}
        """By number: the queries of WITH that can be named here, as they are written."""
        self._named_outside = False
        self._steps = 0
        """So many relations were made on the way, and have a number."""

    def inner(self) -> LateralEmitter:
        """Who writes a query whose outer columns are parameters."""
        raise NotImplementedError

    # --- LATERAL ----------------------------------------------------------------------------------------------

    def _column(self, value: ColumnOf) -> str:
        if self._around is None or not value.source or value.source in self._declared:
            return super()._column(value)
        return self._passed_in(self._around.text(value))

    def _row(self, value: RowOf) -> str:
        if self._around is None or not value.source or value.source in self._declared:
            return super()._row(value)
        return self._passed_in(self._around.text(value))  # there it is known whether a join has found one

    def _passed_in(self, text: str) -> str:
        if text not in self._passed:
            self._passed.append(text)
        return f"{MARK}{self._passed.index(text)}{MARK}"

    def _lateral(self, source: Derived) -> str:
        inner = self.inner()
        text = plain = inner.query(source.query)
        self.functions.update(inner.functions)
        self.system |= inner.system
        self.inputs = max(self.inputs, inner.inputs)
        if inner._named_outside and inner._passed:
            known = self._all_with().values()
            if not all(known) or MARK in "".join(known):
                raise unsupported("LATERAL that reads a recursive or correlated WITH query")
            self._refuse_anew(text, "LATERAL")
            text = f"WITH {', '.join(known)} SELECT * FROM ({text})"
            inner.inputs = max(inner.inputs, self.inputs)
        if not inner._passed:
            return f"({plain}) AS r{source.source}"
        for place in range(len(inner._passed)):
            text = text.replace(f"{MARK}{place}{MARK}", f"?{inner.inputs + place + 1}")
        arguments = [f"?{number}" for number in range(1, inner.inputs + 1)]
        packed = self.named("packed", PACKED, *arguments, *inner._passed)
        width = len(source.query.outputs)
        called = f"pg_rows_of_{width}"
        self.functions.setdefault(called, RequiredFunction(called, InnerQuery(width), arity=2))
        return f"{called}({literal(text)}, {packed}) AS r{source.source}"

    def _refuse_anew(self, text: str, place: str) -> None:
        """A statement of its own computes the queries of WITH anew that it reads, and these have to be the same."""
        for number, common in reversed(self._all_with().items()):
            if f"w{number} AS r" in text:
                if calls_volatile(common):
                    raise unsupported(f"{place} that reads a WITH query containing a volatile function")
                text += common

    def _all_with(self) -> dict[int, str]:
        return {**(self._around._all_with() if self._around is not None else {}), **self._with}

    # --- functions --------------------------------------------------------------------------------------------

    def _function_scan(self, source: FunctionScan) -> str:
        needed = self._rows_of(source)
        self.functions.setdefault(needed.name, needed)
        return f"{needed.name}({', '.join(map(self.text, source.arguments))}) AS r{source.source}"

    def _zipped(self, source: Zipped) -> str:
        parts = tuple(map(self._rows_of, source.scans))
        ordinal = " ordinal" if source.ordinality else ""
        called = sql_name(" ".join(part.name for part in parts) + ordinal)
        arity = sum(part.arity for part in parts)
        self.functions.setdefault(
            called, RequiredFunction(called, ZippedFunctions(parts), (), arity, source.ordinality)
        )
        arguments = (self.text(argument) for scan in source.scans for argument in scan.arguments)
        return f"{called}({', '.join(arguments)}) AS r{source.source}"

    def _rows_of(self, source: FunctionScan) -> RequiredFunction:
        if source.function == ROWS_CALL:
            found: Implementation = replace(_one_row(ROUTINE), columns=("",) * (source.columns - source.ordinality))
        else:
            found = self.implementation(source.function)
        if isinstance(found, Inline):
            found = found.otherwise or found
        if isinstance(found, Scalar):
            found = _one_row(found)
        if not isinstance(found, Rows):
            raise RefusedFunction(source.function, " in FROM")
        types = tuple(argument.type for argument in source.arguments) if found.typed else ()
        ordinal = " ordinal" if source.ordinality else ""
        called = sql_name(f"{source.function}{ordinal} {len(source.arguments)} {source.columns}", types)
        if found.defined:
            told = "_".join(f"{name}_{type_}_{typmod}" for name, type_, typmod in source.defined)
            called = sql_name(f"{called} {sha256(told.encode()).hexdigest()[:16]}")
        return RequiredFunction(called, found, types, len(source.arguments), source.ordinality, defined=source.defined)


def _one_row(found: Scalar) -> Rows:
    """A function of one value, as the only row."""

    def rows(*arguments: Value) -> list[tuple[Value, ...]]:
        return [(found.call(*arguments),)]

    return Rows(rows, ("c1",), found.strict, found.momentary, found.typed)
