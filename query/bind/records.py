"""Bind field access and NULL tests on composite values."""

from __future__ import annotations

from collections.abc import Sequence

from query.bind.char_padding import PADDED
from query.bound.bound import Apply, Bound, Constant, IsWhat, Logic, Output, RowOf
from query.bound.routine_calls import Field, shape_of
from query.bound.volatile import once
from query.types import INT4, RECORD, collation_for


def fields_of(row: Bound) -> tuple[Field, ...]:
    """List the fields of a row constructor or of a function's composite result; other values have none."""
    if not isinstance(row, RowOf):
        return () if (shape := shape_of(row)) is None else shape.columns
    names = row.names or tuple(f"f{place}" for place in range(1, len(row.items) + 1))
    described = zip(names, row.items, row.collations or ("",) * len(names), strict=True)
    return tuple((name, item.type, item.typmod, collation) for name, item, collation in described)


def outputs_of(fields: Sequence[Field]) -> list[Output]:
    """Describe a record's fields as result columns."""
    return [Output(name, type_, typmod, collation=collation_for(type_, own)) for name, type_, typmod, own in fields]


def row_of(items: Sequence[Bound], fields: Sequence[Field]) -> RowOf:
    """Return a row of these items, with the names and collations of these fields."""
    names, collations = tuple(each[0] for each in fields), tuple(each[3] for each in fields)
    return RowOf(RECORD, tuple(items), names, collations=collations)


def taken_apart(record: Bound, fields: Sequence[Field]) -> RowOf:
    """Return each field of a record by itself."""
    items = []
    for place, (_, type_, typmod, _) in enumerate(fields):
        function = "record_field_whole" if type_ in PADDED and typmod < 0 else "record_field"
        items.append(Apply(type_, function, (record, Constant(INT4, place)), typmod))
    return row_of(items, fields)


def fields_are_null(record: Bound, fields: Sequence[Field], *, negated: bool) -> Bound:
    """Bind `record IS [NOT] NULL`, which has to hold for every field."""

    def test(value: Bound) -> Bound:
        return Logic("and", tuple(IsWhat(item, "null", negated) for item in taken_apart(value, fields).items))

    return once(test, record)
