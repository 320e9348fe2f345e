"""Converts row values for user-defined functions: from separate fields to one packed value, or to other types."""

from __future__ import annotations

from collections.abc import Sequence

from query.bind.variables import fields_of
from query.bound.routine_calls import Field
from query.errors import SqlError
from query.prepared import ResultColumn
from query.routines.host import Datum, Host
from query.types import BPCHAR, RECORD, Value
from query.values.record_form import pack, unpack


def packed(datum: Datum) -> Value:
    """Return a datum as one stored value."""
    if datum.fields is None:
        return datum.value
    return pack([(name, each.type) for name, each in datum.fields], [_in_record(each) for _, each in datum.fields])


def _in_record(datum: Datum) -> Value:
    if datum.type == BPCHAR and isinstance(datum.value, str):
        return datum.value.ljust(datum.typmod - 4)  # a field has no modifier that could tell its length
    return packed(datum)


def row_datum(columns: Sequence[Field], values: Sequence[Value]) -> Datum:
    """Make a row of these values."""
    pairs = zip(columns, values, strict=True)
    fields = ((name, Datum(type_, each, typmod, collation=own)) for (name, type_, typmod, own), each in pairs)
    return Datum(RECORD, None, fields=tuple(fields))


def column_datum(column: ResultColumn, value: Value) -> Datum:
    """Return a value of a result column. A record is unpacked if its fields have collations, which it cannot hold."""
    if value is not None and any(collation for *_, collation in column.fields):
        return row_datum(column.fields, unpack(value)[1])
    return Datum(column.type, value, column.typmod, collation=column.collation)


async def converted_row(host: Host, row: Datum, columns: Sequence[Field], mismatch: SqlError) -> tuple[Value, ...]:
    """Convert each field of a row to its column's type. NULL gives NULLs; another width raises `mismatch`."""
    fields = fields_of(row)
    if fields is None:
        return (None,) * len(columns)
    if len(fields) != len(columns):
        raise mismatch
    pairs = zip(fields, columns, strict=True)
    return tuple([await host.convert(field, type_, typmod) for (_, field), (_, type_, typmod, _) in pairs])
