"""SET CONSTRAINTS, and LOCK TABLE."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from query.backend import Notice, TransactionStatus
from query.catalog.catalog import constraints_of
from query.catalog.definitions import ForeignKey, Key, Table
from query.catalog.privileges import may
from query.defining.constraints import verify as verifying
from query.defining.draft import Draft
from query.defining.plan_types import Verify
from query.errors import SqlError
from query.execution.concurrency.acquisition import take_table
from query.execution.concurrency.table_locks import AGAINST_WRITING, WRITING
from query.execution.reading.portals import TagResult
from query.execution.transaction import Transaction
from query.parse import command_tree as commands
from query.prepared import Execution
from query.session.ddl.ddl_locks import stop_writers
from query.session.ddl.definitions import context_of, verify

if TYPE_CHECKING:
    from query.session.state import SessionState

TO_LOCK = {"access share": "rwdD", "row share": "wdD", "row exclusive": "awdD"}
"""The privileges, any one of which allows each lock mode. Other modes need UPDATE, DELETE or TRUNCATE."""

OTHERS_MAY_WRITE = ("access share", "row share", "row exclusive")


def _draft(state: SessionState, transaction: Transaction) -> Draft:
    """Return a scratch copy of the transaction's catalog, used only to resolve table and constraint names."""
    return Draft(transaction.catalog, context_of(state, state.place(transaction.catalog)))


async def set_constraints(state: SessionState, statement: commands.SetConstraints) -> Execution:
    transaction = state.begun()
    draft = _draft(state, transaction)
    named = [_constraint(draft, name) for name in statement.names]
    if state.standing is TransactionStatus.IDLE:
        state.notices.append(Notice("WARNING", "25P01", "SET CONSTRAINTS can only be used in transaction blocks"))
        return TagResult("SET CONSTRAINTS")
    if not statement.deferred:
        for table in transaction.tools.overlay.tables:
            if transaction.catalog.find(table.oid) is not None:
                await _look_at(state, draft, transaction, table, set(named))
    transaction.timing.set(named or None, deferred=statement.deferred)
    if transaction.timing.put_off:
        await state.tools.runner.run(transaction.settling().check_put_off)
    return TagResult("SET CONSTRAINTS")


def _constraint(draft: Draft, name: commands.Names) -> int:
    for schema in draft.path if len(name) == 1 else name[-2:-1]:
        found = draft.catalog.schema(draft.context.database, schema)
        for table in draft.catalog.relations(found.oid) if found is not None else ():
            for constraint in constraints_of(table) if isinstance(table, Table) else ():
                if constraint.name == name[-1]:
                    if not isinstance(constraint, Key | ForeignKey) or not constraint.deferrable:
                        raise SqlError("42809", f'constraint "{name[-1]}" is not deferrable')
                    return constraint.oid
    raise SqlError("42704", f'constraint "{name[-1]}" does not exist')


async def _look_at(
    state: SessionState, draft: Draft, transaction: Transaction, changed: Table, wanted: set[int]
) -> None:
    """Check the deferred constraints on or referencing a changed table, for SET CONSTRAINTS ... IMMEDIATE."""
    for table in (found for found in draft.catalog.everything(draft.context.database) if isinstance(found, Table)):
        waiting: list[Key | ForeignKey] = [*table.keys, *table.foreign_keys]
        for constraint in waiting:
            target = constraint.target if isinstance(constraint, ForeignKey) else 0
            concerns = changed.oid in (table.oid, target) and (not wanted or constraint.oid in wanted)
            if concerns and transaction.timing.is_deferred(constraint) and constraint.oid not in table.not_valid:
                for step in verifying(draft, table, constraint):
                    found = _as_violated(step, constraint) if isinstance(constraint, Key) else step
                    await verify(state, transaction, found, state.place(transaction.catalog))


async def lock(state: SessionState, statement: commands.Lock) -> Execution:
    """Execute LOCK TABLE.

    If the lock is lost, as by a leader change, and the table changes, the commit gets 40001
    (`query.execution.concurrency.lost_locks`).
    """
    if state.standing is TransactionStatus.IDLE:
        raise SqlError("25P01", "LOCK TABLE can only be used in transaction blocks")
    transaction = state.own_transaction()
    if transaction.has_snapshot:
        state.begun()
    else:  # leave the snapshot to the first query, so that it sees the commits that this lock waits for
        transaction.know(state.stored_catalog())
    for name in statement.tables:
        draft = _draft(state, transaction)
        table = draft.table(name, statement.at)
        privileges = TO_LOCK.get(statement.mode, "wdD")
        if not any(may(draft.catalog, draft.context.role, table, letter) for letter in privileges):
            raise SqlError("42501", f"permission denied for table {table.name}")
        if statement.mode in AGAINST_WRITING:
            await stop_writers(state, transaction, table.oid, statement.mode, wait=not statement.nowait)
        await take_table(transaction, table.oid, statement.mode, wait=not statement.nowait)
        if state.learn_definitions() and _draft(state, transaction).table(name, statement.at).oid != table.oid:
            return await lock(state, statement)
        transaction.holder.tables_said |= {table.oid}
        transaction.locked.rely(state.connection.sqlite)
        if statement.mode == WRITING:  # this mode is not recorded in lock layers; add a weaker one to detect its loss
            state.tools.locks.tables.give(transaction.holder, table.oid, "row share")
        if statement.mode not in OTHERS_MAY_WRITE:
            transaction.lock([table.oid])
    return TagResult("LOCK TABLE")


def _as_violated(step: Verify, key: Key) -> Verify:
    """Adapt the check for building a unique index to a deferred constraint, so that it reports "duplicate key"."""
    what = f'duplicate key value violates unique constraint "{key.name}"'
    refusal = SqlError("23505", what, fields=step.refusal.fields)
    return replace(step, refusal=refusal, wrong="already exists.")
