"""The level of the transaction under way, and whether it may write: as its parameters say, however they were set.

Source: PostgreSQL 15, `src/backend/commands/variable.c`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from query.backend import Standing
from query.errors import SqlError
from query.parse.command_tree import Modes

if TYPE_CHECKING:
    from query.session.state import SessionState


def change_modes(state: SessionState, modes: Modes) -> None:
    """Outside of a transaction block they hold until the series of statements ends; raises as `check_modes`."""
    check_modes(state, modes)
    if state.standing is Standing.IDLE:
        state.before_alone = state.before_alone or state.parameters
        state.own_transaction()
    state.set(state.parameters.with_modes(modes, for_session=False))
    take_modes(state)


def take_modes(state: SessionState) -> None:
    """Have the transaction go by the parameters."""
    assert state.transaction is not None, "it has begun"
    isolation = state.parameters.value("transaction_isolation") or ""
    state.transaction.isolation = "read committed" if isolation == "read uncommitted" else isolation
    state.transaction.is_read_only = state.parameters.value("transaction_read_only") == "on"


def check_modes(state: SessionState, modes: Modes) -> None:
    """What a transaction has seen already can't be seen in another way: raises 25001."""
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
