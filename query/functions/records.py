"""Construct records, and compare them field by field.

`construct_record` implements ROW(…) and whole-row references. Its arguments alternate between field names and values.

Source: PostgreSQL 15, section 9.24.6; `rowtypes.c`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library, Rows, Scalar
from query.types import RECORD, REGTYPE, TEXT, VARCHAR, Value
from query.values import array_form
from query.values.codecs import codec_of
from query.values.keys import key_of
from query.values.record_form import pack, unpack, unpack_bare

LIBRARY = Library()


@LIBRARY.scalar("construct_record", strict=False, typed=True)
def construct(kinds: Sequence[int], *values: Value) -> bytes:
    return pack([(str(name), type_) for name, type_ in zip(values[::2], kinds[1::2], strict=True)], values[1::2])


@LIBRARY.scalar("record_field")
def field(record: bytes, place: int) -> Value:
    return unpack_bare(record)[1][place]


@LIBRARY.scalar("record_field_whole")
def field_with_blanks(record: bytes, place: int) -> Value:
    return unpack(record)[1][place]


def _unnest(
    moment: StatementContext, columns: Sequence[tuple[str, int, int]], array: bytes
) -> Iterator[tuple[Value, ...]]:
    """Expand an array of records into rows with the columns of `unnest(…) AS t (a int, b text)`."""
    for record in array_form.unpack(array)[1]:
        if record is None:
            yield (None,) * len(columns)
            continue
        fields, padded = unpack(record)
        if [type_ for _, type_, _ in columns] == [RECORD] != [type_ for _, type_ in fields]:
            yield (record,)  # `AS t (r record)` takes the whole element
            continue
        _check_fields(moment, [type_ for _, type_ in fields], [type_ for _, type_, _ in columns])
        forms = zip(columns, padded, unpack_bare(record)[1], strict=True)
        yield tuple(whole if typmod < 0 else bare for (_, _, typmod), whole, bare in forms)


def _check_fields(moment: StatementContext, returned: Sequence[int], expected: Sequence[int]) -> None:
    what = "function return row and query-specified return row do not match"
    if len(returned) != len(expected):
        count = f"{len(returned)} attribute{'s' * (len(returned) != 1)}"
        raise SqlError("42804", what, detail=f"Returned row contains {count}, but query expects {len(expected)}.")
    for place, (has, wanted) in enumerate(zip(returned, expected, strict=True), 1):
        if has != wanted and (has, wanted) not in ((VARCHAR, TEXT), (TEXT, VARCHAR)):
            one, other = (codec_of(REGTYPE).write_text(type_, -1, moment.settings) for type_ in (has, wanted))
            detail = f"Returned type {one} at ordinal position {place}, but query expects {other}."
            raise SqlError("42804", what, detail=detail)


LIBRARY.add("array_unnest_records", Rows(_unnest, columns=(), momentary=True, defined=True))


def compare(first: bytes, second: bytes) -> int:
    """-1, 0 or 1; a NULL is above all values here, and equal to itself."""
    (fields, values), (other_fields, others) = unpack_bare(first), unpack_bare(second)
    for place, ((_, type_), (_, other_type)) in enumerate(zip(fields, other_fields, strict=False), 1):
        if type_ != other_type:
            raise SqlError("42804", f"cannot compare dissimilar column types at record column {place}")
        one, other = values[place - 1], others[place - 1]
        if one is None or other is None:
            if (one is None) != (other is None):
                return 1 if one is None else -1
            continue
        key = key_of(type_)
        if key(one) != key(other):
            return 1 if key(one) > key(other) else -1
    if len(fields) != len(other_fields):
        raise SqlError("42804", "cannot compare record types with different numbers of columns")
    return 0


LIBRARY.compare("record", compare)
LIBRARY.add("btrecordcmp", Scalar(compare))
