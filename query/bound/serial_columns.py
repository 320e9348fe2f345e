"""Recognize the column of an INSERT that just gets a sequence's next value."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.bound.bound import Apply, Bound, ColumnOf, Constant
from query.bound.bound_changes import BoundChange
from query.bound.bound_parts import within
from query.catalog.definitions import ShardedTable, Table
from query.values import numbers

NEXTVAL = frozenset(("nextval_oid", "nextval_identity"))
SEQUENCE_STATE = frozenset(("currval_oid", "lastval"))
NARROWING = {"int84": numbers.INT4, "int82": numbers.INT2}


@dataclass(frozen=True, slots=True)
class SerialColumn:
    """A column with sequence values that nothing else in its INSERT depends on, so that others can replace them."""

    number: int
    highest: int  # of its type
    returned: tuple[int, ...]  # its places in RETURNING


def serial_type(value: Bound) -> numbers.IntegerType | None:
    """Return the integer type of a value that is just a sequence's next one."""
    kind = numbers.INT8
    if isinstance(value, Apply) and value.function in NARROWING:
        kind, value = NARROWING[value.function], value.arguments[0]
    match value:
        case Apply(arguments=(Constant(value=int()),)) if value.function in NEXTVAL:
            return kind
    return None


def count_sequence_calls(parts: object) -> int:
    """Count the calls that draw a sequence's value or read the last one."""
    return sum(call.function in NEXTVAL or call.function in SEQUENCE_STATE for call in within(parts, Apply))


def serial_column(change: BoundChange, table: Table) -> SerialColumn | None:
    """Return the serial column of a plain INSERT, if only RETURNING reads it, and only as it is."""
    if change.kind != "insert" or change.conflict is not None or isinstance(table, ShardedTable):
        return None
    serials = [(number, kind) for number, value in change.values if (kind := serial_type(value)) is not None]
    if not serials or count_sequence_calls(change) > 1:
        return None
    ((number, kind),) = serials

    def is_serial(value: Bound) -> bool:
        return isinstance(value, ColumnOf) and (value.source, value.column) == (change.source, number)

    returned = tuple(place for place, value in enumerate(change.returning) if is_serial(value))
    is_read = sum(map(is_serial, within((change.values, change.returning, change.checks), ColumnOf))) > len(returned)
    if is_read or any(number in key.columns for key in table.foreign_keys):
        return None
    return SerialColumn(number, kind.highest, returned)
