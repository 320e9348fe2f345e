"""Lets a session continue a transaction whose uncommitted rows have moved to the worker process for long statements.

Locks, savepoints, cursors and settings stay in the session, as do the rows written before the move. The worker has a
copy of those rows, and all later changes. See docs/design/sql.md.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import partial

from query.catalog.catalog import Catalog
from query.execution.concurrency.lost_locks import refuse_lapsed, tables_locked
from query.execution.fast_path.fast_transaction import FastPathTransaction
from query.execution.planning.plans import Plan
from query.worker.client import Statement
from query.worker.messages import (
    Asker,
    Finish,
    Finished,
    Found,
    Handed,
    HandOver,
    Hold,
    Holding,
    packed_changes,
)
from query.worker.returned_rows import ArrivingRows
from query.worker.snapshots import last_changes, looked_at


class HeldRows:
    """A session's handle on its transaction's uncommitted rows while the worker process for long statements has them.

    A request raises an error if it fails in that process, or if the process has exited (`Statement.ask`).

    Args:
        whole: The handle that identifies the transaction in the worker.
        transaction: The session's transaction.
    """

    def __init__(self, whole: Statement, transaction: FastPathTransaction) -> None:
        self.number = whole.number
        self.version = self._here = transaction.tools.overlay.version
        """The last one that counts, and the last one whose rows this process has."""
        self._whole = whole
        self._last: Statement | None = None
        self.transaction = transaction
        self._unlike: set[int] = set()  # in the two snapshots
        self._has_snapshot = transaction.has_snapshot

    async def begin(self, asker: Asker) -> None:
        """Give the worker what the transaction has done until now."""
        runner = self.transaction.tools.runner
        try:
            here = await runner.run_between(partial(last_changes, self.transaction), is_long=False)
            for rows, terms in packed_changes(*await self.transaction.hand_over(0)):
                told = await self._whole.ask(Hold(self.number, asker, rows, terms))
        except BaseException:
            self.close()
            raise
        assert isinstance(told, Holding), "that is the answer"
        self._unlike = {oid for oid, _ in here.items() ^ told.last_changes}

    def sees_alike(self, plan: Plan) -> bool:
        """Whether a statement finds there what it would find here."""
        if self.transaction.has_snapshot != self._has_snapshot:  # a BEGIN amid a pipeline has changed the level
            return False
        return not self._unlike or self._unlike.isdisjoint(looked_at(plan, self.transaction.catalog))

    def statement(self) -> Statement:
        """The next one of the transaction."""
        if self._last is not None:
            self._last.close()
        self._last = self._whole.within()
        return self._last

    def note(self, found: Found) -> None:
        """A statement has done what it changes."""
        assert found.extent is not None, "it is one of this transaction"
        self.version = found.extent.version
        self.transaction.tools.overlay.reach(found.extent)

    def go_back(self, version: int) -> None:
        """To a savepoint; the worker hears of it with the next question."""
        self.version = min(self.version, version)

    @property
    def is_ahead(self) -> bool:
        """Whether the worker may have rows that this process has not."""
        return self.version > self._here

    async def commit(self, asker: Asker) -> None:
        """In place of `Transaction.commit`, and raises as it does."""
        has_changed = False
        try:
            if self.transaction.holder.has_lapsed and self.transaction.tools.overlay.extent.count:
                refuse_lapsed(self.transaction, self.transaction.reads)
            statement, own = self.statement(), self.transaction
            relied = own.tools.locks.tenure_of(own.holder), own.locked.since, tables_locked(own)
            finished = await statement.ask(Finish(statement.number, asker, tuple(own.reads.items()), *relied))
            assert isinstance(finished, Finished), "that is the answer"
            has_changed = finished.has_changed
        finally:
            self.close()
            self.transaction.settle(is_committed=has_changed)

    async def fetch(self, asker: Asker, newest: Callable[[], Catalog]) -> None:
        """Have the transaction hold all rows itself; raises as `FastPathTransaction.take_over`, and the worker has them
        still."""
        statement, terms = self.statement(), None
        with closing(ArrivingRows(self.transaction.tools.overlay, self.transaction.tools.access.spill)) as rows:
            while terms is None:
                handed = await statement.ask(HandOver(statement.number, asker, self._here))
                assert isinstance(handed, Handed), "that is the answer"
                rows.add(handed.rows)
                terms = handed.terms
            await self.transaction.take_over(self._here, rows, terms, newest())

    def cancel(self) -> None:
        """What the worker does for the transaction ends soon."""
        if self._last is not None:
            self._last.cancel()

    def close(self) -> None:
        """The worker forgets it."""
        if self._last is not None:
            self._last.close()
        self._whole.close()
