"""Completes the row locks of a statement before it calls a function that writes.

A statement usually finds all its rows first, and then requests their locks from the leader and checks that the rows
are unchanged. A function must not act on a row that the statement then skips.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from query.execution.concurrency.acquisition import take_read
from query.execution.concurrency.locked_rows import SKIP_LOCKED
from query.execution.transaction import Transaction
from query.types import Value


class RowsChanged(Exception):
    """Aborts a statement that could not lock its rows as it found them. It then restarts."""


class CallLocks:
    """The FOR UPDATE and FOR SHARE locks of one statement that calls user-defined functions."""

    def __init__(self, transaction: Transaction) -> None:
        self._transaction = transaction
        self._skipped: set[tuple[int, int]] = set()  # a restart skips them again, to make the same calls
        self._pending = 0  # rows that were found since the last `complete`

    def lock(self, take: Callable[..., Value], arguments: Sequence[Any], *, can_pause: bool) -> Value:
        """Lock a row from a SQLite callback. The arguments and the result are those of `Transaction.lock_row`."""
        table, row, stamp, _, wait = arguments
        if wait != SKIP_LOCKED or row is None or row < 0:
            self._pending += 1
            return take(*arguments)
        pause_for = self._transaction.tools.runner.pause_for
        if (table, row) in self._skipped:
            return False
        if can_pause:
            is_locked = pause_for(partial(self._lock_now, partial(take, *arguments), table, row, stamp))
        elif is_locked := bool(take(*arguments)):
            self._pending += 1
        if not is_locked:
            self._skipped.add((table, row))
        return is_locked

    async def complete(self) -> None:
        """Finish locking the rows that have been found so far. Raises `RowsChanged`."""
        if self._pending and not await self._request():
            raise RowsChanged

    async def _lock_now(self, take: Callable[[], Value], table: int, row: int, stamp: int) -> bool:
        """Lock a row for SKIP LOCKED. One that has changed since the statement began was locked, and is skipped."""
        await self.complete()
        transaction = self._transaction
        while transaction.has_snapshot or transaction.tools.short_reads.stamp(table, row, stamp) == stamp:
            if not take():
                break
            if await self._request():
                return True
        return False

    async def _request(self) -> bool:
        transaction, self._pending = self._transaction, 0
        if transaction.registration.since is not None:
            await transaction.tools.runner.run(partial(transaction.take_images, (), {}))
        is_locked = await take_read(transaction)
        self._skipped |= transaction.locked.skipped
        transaction.locked.begin_statement()
        return is_locked
