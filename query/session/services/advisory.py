"""Connects a session to the lock manager, for advisory locks, `pg_locks` and transaction ids."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from query.errors import unsupported
from query.execution.concurrency.table_locks import WRITING
from query.execution.fast_path.fast_transaction import FastPathTransaction
from query.execution.transaction import Transaction
from query.locking.advisory.messages import Listed, Lock
from query.locking.advisory.session import SessionLocks, on_the_loop

if TYPE_CHECKING:
    from query.session.state import SessionState


def _locks(state: SessionState) -> SessionLocks:
    if state.advisory is None:
        known, number = state.shared.known, state.process_number
        if number not in known:
            raise unsupported("an advisory lock, pg_locks or a transaction id in this position")
        state.advisory = SessionLocks(state.tools, number, known[number].end, lambda each: state.notices.append(each))
    return state.advisory


def _transaction(state: SessionState) -> Transaction:
    if state.transaction is None:
        raise unsupported("an advisory lock or a transaction id in a cursor that outlives its transaction")
    return state.transaction


def take(state: SessionState, lock: Lock, *, is_session: bool, waits: bool) -> bool:
    """Acquire an advisory lock for the session or its transaction, and return whether it was granted."""
    return on_the_loop(lambda: _locks(state).lock(lock, _transaction(state), is_session=is_session, waits=waits))


def unlock(state: SessionState, lock: Lock) -> bool:
    """Release a session-level advisory lock, and return whether it was held."""
    return on_the_loop(lambda: _locks(state).unlock(lock))


def unlock_all(state: SessionState) -> None:
    """Release all session-level advisory locks."""
    on_the_loop(lambda: _locks(state).unlock_all())


def transaction_id(state: SessionState, *, assign: bool) -> int | None:
    """Return the transaction's id, assigning one if it has written or `assign` is set; otherwise None."""
    transaction = _transaction(state)
    has_written = state.has_own and (bool(state.tools.overlay.tables) or transaction.catalog is not transaction.stored)
    if transaction.holder.transaction_id or not (assign or has_written):
        return transaction.holder.transaction_id or None
    return on_the_loop(lambda: _locks(state).transaction_id(transaction.holder))


def all_locks(state: SessionState) -> Sequence[Listed]:
    """Return the held and awaited locks, for `pg_locks`."""

    async def listed() -> Sequence[Listed]:
        states = [session.state for session in state.shared.known.values()]
        pids = {each.transaction.holder: each.process_number for each in states if each.transaction is not None}
        rows = await _locks(state).all_locks(pids)
        # An insert takes no table lock unless another transaction has locked a table.
        writers = (each for each in states if each.transaction is not None)
        written = [(each.process_number, table.oid) for each in writers for table in each.tools.overlay.tables]
        implied = (Listed(pid, 0, True, None, table, WRITING) for pid, table in written)
        # A follower computes a statement's rows before it gets their locks, so a waiter would seem to hold them too.
        awaited = {row for row in rows if row.advisory is None and not row.is_granted}
        return [
            row
            for row in dict.fromkeys((*rows, *implied))
            if replace(row, is_granted=False) not in awaited or not row.is_granted
        ]

    return on_the_loop(listed)


def fence(state: SessionState) -> None:
    """Make the next commit fail if the session loses its advisory locks first. Raises 57P01 if it already has."""
    if state.advisory:
        assert isinstance(state.transaction, FastPathTransaction), "sessions have no others"
        state.transaction.reads.update(state.advisory.fence())
