"""Collects the rows that a function returns, and checks them against its result type."""

from __future__ import annotations

from collections.abc import Sequence

from query.errors import SqlError
from query.plpgsql.datums import Declared, Fields, converted, fields_of, stored
from query.plpgsql.frames import Frame
from query.prepared import Row
from query.resolution.types import format_type
from query.routines.host import Datum, Host
from query.types import RECORD

RESULT_BYTES_MAX = 64 << 20
"""Of the rows that one call accumulates with RETURN NEXT and RETURN QUERY."""

VALUE_BYTES = 48
"""The estimated memory of a row or a value, beside the value's text."""


def check_structure(given: Fields, wanted: Fields, what: str) -> None:
    """Raise 42804 unless two rows have the same column types."""
    for number, ((_, one), (_, other)) in enumerate(zip(given, wanted, strict=False), 1):
        if one.type != other.type or (one.typmod != -1 and other.typmod not in (-1, one.typmod)):
            returned, expected = format_type(one.type, one.typmod), format_type(other.type, other.typmod)
            detail = f"Returned type {returned} does not match expected type {expected} in column {number}."
            raise SqlError("42804", what, detail=detail)
    if len(given) != len(wanted):
        detail = f"Number of returned columns ({len(given)}) does not match expected column count ({len(wanted)})."
        raise SqlError("42804", what, detail=detail)


async def values_of(host: Host, given: Fields, wanted: Fields) -> Row:
    """Return the values of a row that has passed `check_structure`, with the wanted type modifiers."""
    values = []
    for (_, one), (_, other) in zip(given, wanted, strict=True):
        fitted = one if one.typmod == other.typmod else await converted(host, one, Declared(other.type, other.typmod))
        values.append(stored(fitted))
    return tuple(values)


class Results:
    """Collects the rows that one call of a PL/pgSQL function returns, and checks them against its result type.

    Args:
        type_: The result type. With several output parameters, it has a field for each.
        outputs: The slots of the output parameters.
    """

    def __init__(self, type_: Declared, outputs: Sequence[int] = ()) -> None:
        self.rows: list[Row] = []
        self._type = type_
        self._outputs = outputs
        self._bytes = 0

    async def add_outputs(self, frame: Frame) -> None:
        """Add the current values of the output parameters."""
        if len(self._outputs) == 1:
            await self.add_value(frame, frame.values[self._outputs[0]])
        else:
            self._add(tuple(stored(frame.values[slot]) for slot in self._outputs))

    def check_composite(self, value: Datum) -> None:
        """Raise 42804 if the function returns rows and the value is a scalar."""
        if self._type.type == RECORD and value.type != RECORD and value.value is not None:
            raise SqlError("42804", "cannot return non-composite value from function returning composite type")

    async def add_value(self, frame: Frame, value: Datum) -> None:
        """Add the value of RETURN or RETURN NEXT."""
        wanted, is_next = self._type.fields, frame.program.header.returns_set
        if wanted is None:
            self._add((stored(await converted(frame.host, value, self._type)),))
            return
        given = fields_of(value)
        if given is None:
            given = wanted
        mismatch = "returned record type does not match expected record type"
        check_structure(given, wanted, "wrong record type supplied in RETURN NEXT" if is_next else mismatch)
        self._add(await values_of(frame.host, given, wanted))

    async def add_row(self, frame: Frame, row: Datum) -> None:
        """Add a row of RETURN QUERY that has passed `check_query`."""
        wanted = self._columns()
        self._add((stored(row),) if wanted is None else await values_of(frame.host, row.fields or (), wanted))

    def check_query(self, row: Datum) -> None:
        if (wanted := self._columns()) is not None:
            check_structure(row.fields or (), wanted, "structure of query does not match function result type")

    def _columns(self) -> Fields | None:
        return self._type.fields if self._type.type == RECORD else (("", self._type.null),)

    def _add(self, row: Row) -> None:
        self._bytes += VALUE_BYTES * (len(row) + 1) + sum(len(each) for each in row if isinstance(each, str | bytes))
        if self._bytes > RESULT_BYTES_MAX and self.rows:
            what = f"result of a set-returning function is larger than {RESULT_BYTES_MAX >> 20} MiB"
            raise SqlError("54000", what, hint="Return fewer rows per call, or use a view.")
        self.rows.append(row)
