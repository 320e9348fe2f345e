"""Keep the transaction's isolation level and read-only mode in sync with the session's parameters.

Source: PostgreSQL 15, `src/backend/commands/variable.c`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from query.backend import TransactionStatus
from query.errors import SqlError
from query.parse.command_tree import Modes

if TYPE_CHECKING:
    from query.session.state import SessionState


def change_modes(state: SessionState, modes: Modes) -> None:
    """Set the current transaction's isolation level and read-only mode. Raises 25001 if it is too late for that."""
    check_modes(state, modes)
    if state.standing is TransactionStatus.IDLE:
        state.before_alone = state.before_alone or state.parameters
        state.own_transaction()
    state.set(state.parameters.with_modes(modes, for_session=False))
    take_modes(state)


def take_modes(state: SessionState) -> None:
    """Copy the isolation level and read-only mode from the session's parameters to its transaction."""
    assert state.transaction is not None, "it has begun"
    isolation = state.parameters.value("transaction_isolation") or ""
    state.transaction.isolation = "read committed" if isolation == "read uncommitted" else isolation
    state.transaction.is_read_only = state.parameters.value("transaction_read_only") == "on"


def check_modes(state: SessionState, modes: Modes) -> None:
    """Raise 25001 if it is too late to change the transaction's isolation level, or to make it read-write."""
    transaction = state.transaction
    if transaction is None:
        return
    if modes.isolation and modes.isolation != state.parameters.value("transaction_isolation"):
        if transaction.has_begun:
            raise SqlError("25001", "SET TRANSACTION ISOLATION LEVEL must be called before any query")
        if transaction.savepoints:
            raise SqlError("25001", "SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction")
    if modes.read_only is False and transaction.is_read_only:
        if transaction.savepoints:
            raise SqlError("25001", "cannot set transaction read-write mode inside a read-only transaction")
        if transaction.has_begun:
            raise SqlError("25001", "transaction read-write mode must be set before any query")
