"""Ensure that the parameter and result types described to a client are current.

This node may lag, and another transaction may be about to commit a type change. A named prepared statement keeps its
types, so it verifies them once, as PostgreSQL's Parse does with its locks. An unnamed one skips that check: if its
types prove stale it fails with 40001, and the retry parses it again.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

import trio

from mesh.errors import FreecloudError
from mesh.loop.future import OneShotFuture
from query.access import NEWEST_S, see_newest
from query.catalog.definitions import Table
from query.errors import other_types
from query.execution.concurrency.acquisition import take_table
from query.execution.concurrency.table_locks import PARSING
from query.execution.planning.plans import PreparedStatement
from query.prepared import Prepared
from query.session.config.read_levels import NEWEST
from query.session.ddl.ddl_locks import is_retyped
from query.types import enum_of

if TYPE_CHECKING:
    from query.session.session import SqlSession
    from query.session.state import SessionState


async def made_sure(session: SqlSession, prepared: Prepared) -> Prepared:
    """Wait for type changes in progress on a new statement's tables, and prepare it again if the catalog changed."""
    assert isinstance(prepared, PreparedStatement), "this session has made it"
    state, relations = session.state, prepared.relations
    has_inferred = prepared.parameter_types != prepared.types
    has_enum = any(map(enum_of, prepared.parameter_types))  # its labels have to be the newest
    if not has_enum and (not relations or not (has_inferred or prepared.columns)):
        return prepared
    if state.bearings.read_level not in NEWEST and (prepared.plan.only_reads or prepared.reads_away):
        return prepared
    if not (was_active := state.is_active):  # otherwise the wait would count as idle time
        state.statement, state.is_active = prepared.text, True
    try:
        await wait_for_types(state, relations)
    finally:
        state.is_active = was_active
    if (has_inferred or has_enum) and state.transaction is not None:  # its snapshot may hide the new types
        seen, newest = state.transaction.stored, state.tools.short_reads.newest_catalog()
        if any(is_retyped(seen.find(oid), newest.find(oid)) for oid in relations):
            raise other_types()
    if state.catalog is prepared.catalog:
        return prepared
    notices = list(state.notices)  # do not send the notices twice
    again = await session.prepare(prepared.text, prepared.types)
    state.notices = notices
    return again


async def wait_for_types(state: SessionState, relations: Iterable[int]) -> None:
    """Wait until no transaction is changing these relations' column types, then load the latest catalog.

    No lock is kept, but the wait can fail like any wait for a table lock.
    """
    locks, own = state.tools.locks, state.transaction
    keeper, barrier = locks.keeper, OneShotFuture[FreecloudError | None]()
    if keeper is not None:  # it may come first, because a grant brings the commits of the lock's earlier holders
        state.shared.access.read_soon(lambda: None, deadline=trio.current_time() + NEWEST_S, tell=barrier.set_result)
    if locks.tables:
        transaction = own or state.new_transaction()
        holder = transaction.holder
        kept = None if own is None else holder.save()
        try:
            for oid in sorted(relations):
                if isinstance(transaction.stored.find(oid), Table):
                    await take_table(transaction, oid, PARSING)
        finally:
            locks.release(holder, kept=kept)
            holder.forget(transaction.savepoints[-1].locks if transaction.savepoints else 0)
    if keeper is None or locks.keeper is not keeper:
        await see_newest(state.shared.access)
    elif (error := await barrier.wait()) is not None:
        raise error
    state.learn_definitions()
