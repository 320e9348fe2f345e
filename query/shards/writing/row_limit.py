"""Refuse rows that are too large for a sharded table."""

from __future__ import annotations

from collections.abc import Iterable

import msgpack

from query.catalog.definitions import Table
from query.context import interrupts
from query.errors import SqlError
from query.execution.uncommitted.changed_rows import ChangedRow
from query.shards.messages import ROW_BYTES_MAX


def check_row_sizes(table: Table, rows: Iterable[ChangedRow]) -> None:
    """Raise 54000 if one of the rows exceeds the limit."""
    pack = msgpack.Packer().pack
    for row in interrupts.checked(rows):
        if (size := len(pack(row.values))) > ROW_BYTES_MAX:
            what = f'row is too big for sharded table "{table.name}": size {size}, maximum size {ROW_BYTES_MAX}'
            raise SqlError("54000", what, hint="Keep large values in a whole table or in a bucket.")
