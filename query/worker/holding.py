"""A change within a transaction block whose rows lie with the worker, as the client's session has it.

If COMMIT follows, the worker proposes them, and this process never sees one. Any other statement has to see them: they
are fetched first, and the transaction goes on as if it had found them itself. See decisions/worker.md.
"""

from __future__ import annotations

from query.catalog import Catalog
from query.execution.changed_rows import ChangedRow
from query.execution.prompt import PromptTransaction
from query.worker.asking import Statement
from query.worker.messages import Finish, Handed, HandOver, unpacked_changes

ROWS_MAX = 250
"""That are fetched at a time: the loop takes a third of a millisecond for them."""


class HeldChange:
    """The only thing that its transaction has changed, which has the locks of the rows.

    Args:
        statement: That the worker has.
        transaction: Of the session.
    """

    def __init__(self, statement: Statement, transaction: PromptTransaction) -> None:
        self._statement = statement
        self._transaction = transaction

    async def commit(self) -> None:
        """In place of `Transaction.commit`, and raises as it does."""
        is_committed = False
        try:
            await self._statement.ask(Finish(self._statement.number))
            is_committed = True
        finally:
            self._transaction.settle(is_committed=is_committed)

    async def fetch(self, newest: Catalog) -> None:
        """Have the transaction hold the rows itself.

        Raises:
            SqlError: 58000, the worker has ended; as `PromptTransaction.take_over`.
        """
        rows: list[ChangedRow] = []
        while True:
            handed = await self._statement.ask(HandOver(self._statement.number, len(rows), ROWS_MAX))
            assert isinstance(handed, Handed), "that is the answer"
            rows += unpacked_changes(handed.rows)
            if handed.is_over:
                break
        self.close()
        await self._transaction.take_over(handed.table, handed.entry, rows, newest)

    def close(self) -> None:
        """The worker forgets it."""
        self._statement.close()
