"""Bind field access and NULL tests on composite values."""

from __future__ import annotations

from collections.abc import Sequence

from query.bind.char_padding import PADDED
from query.bound.bound import Apply, Bound, Constant, IsWhat, Logic, RowOf
from query.bound.routine_calls import Field, shape_of
from query.bound.volatile import once
from query.types import INT4, RECORD


def fields_of(row: Bound) -> tuple[Field, ...]:
    """List the fields of a row constructor or of a function's composite result; other values have none."""
    if not isinstance(row, RowOf):
        return () if (shape := shape_of(row)) is None else shape.columns
    names = row.names or tuple(f"f{place}" for place in range(1, len(row.items) + 1))
    return tuple((name, item.type, item.typmod) for name, item in zip(names, row.items, strict=True))


def taken_apart(record: Bound, fields: Sequence[Field]) -> RowOf:
    """Return each field of a record by itself."""
    items = []
    for place, (_, type_, typmod) in enumerate(fields):
        function = "record_field_whole" if type_ in PADDED and typmod < 0 else "record_field"
        items.append(Apply(type_, function, (record, Constant(INT4, place)), typmod))
    return RowOf(RECORD, tuple(items), tuple(name for name, _, _ in fields))


def fields_are_null(record: Bound, fields: Sequence[Field], *, negated: bool) -> Bound:
    """Bind `record IS [NOT] NULL`, which has to hold for every field."""

    def test(value: Bound) -> Bound:
        return Logic("and", tuple(IsWhat(item, "null", negated) for item in taken_apart(value, fields).items))

    return once(test, record)
