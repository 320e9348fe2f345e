"""The session services that SQL functions use: sequences, locks, sizes, parameters and other sessions."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING

import trio
from trio.lowlevel import in_trio_run

from query.backend import TransactionStatus
from query.catalog.definitions import Sequence
from query.context.cursor import Cursor
from query.context.function_context import Activity, LockRow
from query.errors import SqlError
from query.locking.advisory.messages import Lock
from query.prepared import Prepared, Row
from query.session.config import set_commands
from query.session.services import advisory, sizes
from query.store.entries import SetSequence

if TYPE_CHECKING:
    from query.catalog.catalog import Catalog
    from query.session.state import SessionState

IDLE = {
    TransactionStatus.IDLE: "idle",
    TransactionStatus.OPEN: "idle in transaction",
    TransactionStatus.FAILED: "idle in transaction (aborted)",
}


def activity_of(state: SessionState) -> Activity:
    """Return a session's current activity, for `pg_stat_activity`."""
    return Activity(
        state.process_number,
        state.database,
        state.parameters.shown("session_authorization"),
        state.parameters.shown("application_name"),
        "active" if state.is_active else IDLE[state.standing],
        state.began_us if state.transaction is not None else 0,
        state.statement_us,
        state.statement,
        state.tools.runner.waits_for if state.is_active else "ClientRead",
    )


def require_changeable(state: SessionState, what: str, oid: int) -> None:
    """Raise 25006 if the transaction is read-only and the object is not temporary. `what` names the operation."""
    transaction = state.transaction
    is_read_only = state.bearings.is_read_only if transaction is None else transaction.is_read_only
    if is_read_only and not state.tools.temporary.has(oid, state.catalog):
        raise SqlError("25006", f"cannot execute {what} in a read-only transaction")


class FunctionServices:
    """Gives SQL functions access to their session; implements `query.context.function_context.FunctionContext`."""

    def __init__(self, state: SessionState) -> None:
        self._state = state

    @property
    def catalog(self) -> Catalog:
        return self._state.catalog

    @property
    def process_number(self) -> int:
        return self._state.process_number

    @property
    def statements(self) -> Mapping[str, Prepared]:
        return self._state.statements

    @property
    def cursors(self) -> Mapping[str, Cursor]:
        return self._state.cursors

    # --- parameters -------------------------------------------------------------------------------------------

    def parameter(self, name: str) -> str | None:
        parameters = self._state.parameters
        return None if parameters.value(name) is None else parameters.shown(name)

    def all_parameters(self) -> Mapping[str, str]:
        return {name: text for name, text, _ in self._state.parameters.all_shown()}

    def set_parameter(self, name: str, value: str | None, *, local: bool) -> str:
        return set_commands.change_to(self._state, name, value, local=local)

    # --- sequences --------------------------------------------------------------------------------------------

    def for_privileges(self) -> Catalog:
        transaction = self._state.transaction
        return self._state.catalog if transaction is None else transaction.granted or transaction.catalog

    def usable_sequences(self, role: str) -> set[int]:
        return self._state.calls.usable(self.for_privileges(), role)

    def next_value(self, sequence: int) -> int:
        transaction = self._state.transaction
        assert transaction is not None, "a statement calls"
        if transaction.is_read_only:
            require_changeable(self._state, "nextval()", sequence)
        return self._state.calls.next_value(sequence, transaction)

    def current_value(self, sequence: int) -> int | None:
        return self._state.tools.sequences.current.get(sequence)

    def set_value(self, sequence: int, value: int, *, is_called: bool) -> int:
        require_changeable(self._state, "setval()", sequence)
        return self._state.calls.set_value(SetSequence(sequence, value, is_called))

    def last_value(self, sequence: int) -> int | None:
        if (private := self.private_sequence_state(sequence)) is None:
            return self._state.connection.last_value(sequence)
        value, is_called = private
        return value if is_called else None

    def private_sequence_state(self, sequence: int) -> tuple[int, bool] | None:
        transaction, temporary = self._state.transaction, self._state.tools.temporary
        if transaction is None:
            own = temporary.sequences if temporary.has(sequence, self.catalog) else None
        else:
            own = transaction.own_sequences(sequence)
        definition = self.catalog.find(sequence)
        return own.state_of(definition) if own is not None and isinstance(definition, Sequence) else None

    # --- rows, sizes, time ------------------------------------------------------------------------------------

    def lock_row(self, table: int, row: int, stamp: int, strength: int, wait: str) -> bool:
        transaction = self._state.transaction
        return transaction is None or transaction.lock_row(table, row, stamp, strength, wait)

    def rows_of_step(self, number: int) -> Iterable[Row]:
        transaction = self._state.transaction
        return () if transaction is None else transaction.returned[number]

    def size_bytes(self, relation: int) -> int | None:
        return sizes.size_bytes(self._state, relation)

    def last_change(self, table: int) -> int:
        return self._state.connection.changed_by(table)

    def pause(self, seconds: float) -> None:
        self._state.tools.runner.pause(seconds)

    # --- the lock manager -------------------------------------------------------------------------------------

    def advisory_lock(self, key: int, is_pair: bool, *, is_shared: bool, is_session: bool, waits: bool) -> bool:
        lock = Lock(self._state.database, key, is_pair, is_shared)
        return advisory.take(self._state, lock, is_session=is_session, waits=waits)

    def advisory_unlock(self, key: int, is_pair: bool, *, is_shared: bool) -> bool:
        return advisory.unlock(self._state, Lock(self._state.database, key, is_pair, is_shared))

    def advisory_unlock_all(self) -> None:
        advisory.unlock_all(self._state)

    def all_locks(self) -> Iterable[LockRow]:
        return advisory.all_locks(self._state)

    def transaction_id(self, *, assign: bool) -> int | None:
        return advisory.transaction_id(self._state, assign=assign)

    # --- other sessions ---------------------------------------------------------------------------------------

    def activities(self) -> Iterable[Activity]:
        return [activity_of(session.state) for session in self._state.shared.known.values()]

    def end_other(self, process_number: int) -> bool:
        other = self._state.shared.known.get(process_number)
        if other is not None:
            _on_the_loop(other.end)
        return other is not None

    def cancel_other(self, process_number: int) -> bool:
        other = self._state.shared.known.get(process_number)
        if other is not None:
            _on_the_loop(other.cancel)
        return other is not None


def _on_the_loop(act: Callable[[], None]) -> None:
    """Call `act` on the event loop, even if the statement runs in a thread."""
    if in_trio_run():
        act()
    else:
        trio.from_thread.run_sync(act)
