"""Refuse DDL early if it would rewrite more of a sharded table than one transaction may change.

Such a commit is rejected in any case, but only after all rows were computed and replicated under the table lock.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING

from query.catalog.definitions import ShardedTable
from query.errors import SqlError
from query.shards.snapshot import BUFFER_BYTES_MAX
from query.store.sharded.marks import MARK_BYTES

if TYPE_CHECKING:
    from query.execution.connection import Connection
    from query.execution.transaction import Transaction

HINT = (
    "Add a plain column without a default, set its default, fill it in batches, and then add its constraints. "
    "Or create a new table and copy the rows in batches."
)


async def require_room(transaction: Transaction, oid: int) -> None:
    """Raise 54000 if the table is sharded and its rows cannot all change in one transaction."""
    table, tools = transaction.catalog.table(oid), transaction.tools
    if isinstance(table, ShardedTable) and isinstance(transaction.stored.find(oid), ShardedTable):
        await tools.runner.run(partial(_measure, tools.connection, table))


def _measure(connection: Connection, table: ShardedTable) -> None:
    columns = ", ".join(f"c{column.number}" for column in table.columns if not column.dropped)
    least = 0
    with closing(connection.execute(f"SELECT {columns} FROM t{table.oid}")) as rows:
        for row in rows:
            least += MARK_BYTES + sum(len(value) for value in row if isinstance(value, str | bytes))
            if least > BUFFER_BYTES_MAX:
                detail = f"A transaction can change at most {BUFFER_BYTES_MAX} bytes of sharded tables."
                what = f'sharded table "{table.name}" is too large for a schema change that rewrites every row'
                raise SqlError("54000", what, detail=detail, hint=HINT)
