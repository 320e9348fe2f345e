"""Reject text or varchar values with trailing spaces in a foreign key that references a char(n) column.

PostgreSQL lets such a value match. Here it cannot, because char(n) is stored without trailing spaces and foreign keys
compare stored values. So the error says "not supported", instead of reporting a missing row.
"""

from __future__ import annotations

from collections.abc import Sequence

from query.catalog.definitions import Column, ForeignKey, Table
from query.errors import SqlError
from query.types import BPCHAR, Value


def may_be_padded(table: Table, key: ForeignKey, target: Table) -> list[Column]:
    """List the referencing columns that keep trailing spaces although their target ignores them."""
    pairs = zip(key.columns, key.target_columns, strict=True)
    own = (table.columns[mine - 1] for mine, theirs in pairs if target.columns[theirs - 1].type == BPCHAR)
    return [column for column in own if column.type != BPCHAR]


def padded_column(table: Table, key: ForeignKey, target: Table, values: Sequence[Value]) -> Column | None:
    """Find the first such column whose value ends in a space."""
    columns = may_be_padded(table, key, target)
    return next((each for each in columns if str(values[key.columns.index(each.number)]).endswith(" ")), None)


def padding_refusal(column: Column, key: ForeignKey) -> SqlError:
    what = f'trailing spaces in column "{column.name}", which references a char(n) column, are not supported'
    hint = "Remove the spaces with rtrim(), or give both columns the same type."
    return SqlError("0A000", what, hint=hint, fields={"n": key.name})


def refuse_padded(table: Table, key: ForeignKey, target: Table, values: Sequence[Value]) -> None:
    """Raise 0A000 if trailing spaces may be the reason that these values match no row."""
    if (column := padded_column(table, key, target, values)) is not None:
        raise padding_refusal(column, key)
