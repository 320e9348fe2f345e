"""Lock out writers while DDL that depends on a table's rows is uncommitted.

A concurrently written row could lack the new column's value, or violate the new check. Writers wait, as in PostgreSQL.
If the lock is lost and a writer changes the table, the DDL fails with 40001.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

import trio

from query.access import harmless, see_newest
from query.backend import TransactionStatus
from query.catalog.catalog import Catalog, constraints_of
from query.catalog.definitions import Index, Object, ShardedTable, Table
from query.defining.plan_types import DdlPlan, Verify
from query.execution.commit.proposal import COMMIT_S
from query.execution.concurrency.acquisition import take_table
from query.execution.concurrency.holders import Holder
from query.execution.concurrency.table_locks import RETYPING, has_rows_of
from query.store.entries import SQL, Commit

if TYPE_CHECKING:
    from query.execution.transaction import Transaction
    from query.session.session import SqlSession
    from query.session.state import SessionState

MODE = "share row exclusive"
CHECK = "23514"
BY_THE_STORE = frozenset(("23503", "23505"))
"""The SQLSTATEs of foreign and unique keys, which the store validates for the whole table when it applies DDL."""


def relied_on(planned: DdlPlan, stored: Catalog) -> Iterator[int]:
    """Yield the tables whose rows the DDL rewrites or validates, and which must not change until it commits."""
    steps = {step.refusal.sqlstate if isinstance(step, Verify) else "" for step in planned.steps} - BY_THE_STORE
    for oid, now in planned.changes if steps else ():
        if isinstance(now, Table) and isinstance(old := stored.find(oid), Table):
            is_known = {check.oid for check in now.checks} <= {check.oid for check in old.checks}
            if not (steps == {CHECK} and is_known):  # VALIDATE CONSTRAINT: new rows already obey the check
                yield oid
    yield from filter(stored.find, _beyond_the_store(planned, stored))


def _beyond_the_store(planned: DdlPlan, stored: Catalog) -> Iterator[int]:
    """Yield the tables to lock while DDL validates a new unique or foreign key that involves a sharded table.

    The Raft state machine cannot validate such a key, because it has only a sharded table's recently changed rows.
    """
    changes = dict(planned.changes)

    def is_sharded(oid: int) -> bool:
        return isinstance(changes.get(oid) or stored.find(oid), ShardedTable)

    for oid, now in planned.changes if planned.steps else ():
        old = stored.find(oid)
        if isinstance(now, Index) and now.unique and old is None and is_sharded(now.table):
            yield now.table
        elif isinstance(now, Table):
            known = {key.oid for key in constraints_of(old)} - set(old.not_valid) if isinstance(old, Table) else set()
            if is_sharded(oid) and any(key.oid not in known for key in now.keys):
                yield oid
            for foreign in now.foreign_keys:
                is_checked = foreign.oid not in known and foreign.oid not in now.not_valid
                if is_checked and (is_sharded(oid) or is_sharded(foreign.target)):
                    yield from (oid, foreign.target)


def reshaped(planned: DdlPlan, stored: Catalog) -> Iterator[int]:
    """Yield the tables that the DDL drops or renames, or whose columns, defaults or checks it changes.

    Both ends of a new foreign key count too. Their open writers could not commit after the DDL, and later steps of a
    migration rely on seeing all rows.
    """
    for oid, now in planned.changes:
        if isinstance(old := stored.find(oid), Table) and (not isinstance(now, Table) or _shape(now) != _shape(old)):
            yield oid
        if isinstance(old, Table) and isinstance(now, Table):
            known = {key.oid for key in old.foreign_keys}
            for key in (key for key in now.foreign_keys if key.oid not in known):
                yield from filter(stored.find, (oid, key.target))


def mode_for(planned: DdlPlan, stored: Catalog, table: int) -> str:
    """Return DDL's lock mode for a table: ACCESS EXCLUSIVE if column types change, or else SHARE ROW EXCLUSIVE.

    The stronger mode also blocks clients that prepare statements (`query.session.dispatch.described_types`).
    """
    retypes = any(oid == table and is_retyped(stored.find(oid), now) for oid, now in planned.changes)
    return RETYPING if retypes else MODE


def is_retyped(old: Object | None, now: Object | None) -> bool:
    """Return whether DDL changed a column's type, or freed its name for reuse by dropping or renaming."""
    return old is not now and not _types(old) <= _types(now)


def _types(table: Object | None) -> set[object]:
    if not isinstance(table, Table):
        return set()
    return {(table.schema, table.name, column.name, column.type) for column in table.columns if column.is_visible}


def _shape(table: Table) -> object:
    columns = [(column.number, column.name, column.default) for column in table.columns if not column.dropped]
    return table.schema, table.name, columns, [check.oid for check in table.checks]


async def stop_writers(
    state: SessionState, transaction: Transaction, table: int, mode: str = MODE, *, wait: bool = True
) -> None:
    """Lock a table once its current writers have finished, blocking new writers meanwhile."""
    locks = state.tools.locks.tables
    if locks.has(transaction.holder, table, mode):
        return
    if locks.are_elsewhere:  # the remote lock manager does the steps below
        await take_table(transaction, table, mode, wait=wait)
        return
    with locks.closing(transaction.holder, table, writers(state.shared.known, table)):
        await take_table(transaction, table, mode, wait=wait)
    if any(each.state.is_active for each in state.shared.known.values() if each.state is not state):
        with harmless("could not lock the table"):  # an empty entry is a barrier for commits in flight
            await state.shared.access.propose(SQL.encode(Commit((), ())), deadline=trio.current_time() + COMMIT_S)
    else:  # an insert acknowledged meanwhile may not be visible yet (docs/design/sql.md)
        await see_newest(state.shared.access)


def writers(sessions: Mapping[int, SqlSession], table: int) -> Iterator[Holder]:
    """Yield the local transactions that have written to a table or locked its rows.

    The lock table may not list them, because writers skip the table lock while no table is locked explicitly.
    """
    for other in (session.state for session in sessions.values()):
        transaction = other.transaction or other.committing or (other.held.transaction if other.held else None)
        if transaction is not None and (transaction.savepoints or other.standing is not TransactionStatus.FAILED):
            has_rows = has_rows_of(transaction.holder, table)
            if has_rows or other.tools.overlay.has_written(table):
                yield transaction.holder
