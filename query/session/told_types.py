"""The types that a client is told of a new statement, and by which its values are read.

This node may lag, and somebody may be about to commit other types. A statement with a name keeps its types for good, so
it makes sure of them, once, as PostgreSQL's Parse does by its locks. One without a name asks nobody: should its types
turn out to be old, it is refused (40001), and the next try parses it anew.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from query.access import see_newest
from query.catalog.definitions import Table
from query.errors import other_types
from query.execution.plans import PreparedStatement
from query.execution.table_locks import PARSING
from query.execution.taking import take_table
from query.prepared import Prepared
from query.session.read_levels import NEWEST
from query.session.standstill import is_retyped
from query.types import enum_of

if TYPE_CHECKING:
    from query.session.session import SqlSession
    from query.session.state import SessionState


async def made_sure(session: SqlSession, prepared: Prepared) -> Prepared:
    """What was just understood, with the types that hold behind all definitions that were begun by now."""
    assert isinstance(prepared, PreparedStatement), "this session has made it"
    state, relations = session.state, prepared.relations
    has_inferred = prepared.parameter_types != prepared.types
    has_enum = any(map(enum_of, prepared.parameter_types))  # its labels have to be the newest
    if not has_enum and (not relations or not (has_inferred or prepared.columns)):
        return prepared
    if state.bearings.read_level not in NEWEST and (prepared.plan.only_reads or prepared.reads_away):
        return prepared
    if not (was_active := state.is_active):  # else its wait would count as the client's idleness
        state.statement, state.is_active = prepared.text, True
    try:
        await wait_for_types(state, relations)
    finally:
        state.is_active = was_active
    if (has_inferred or has_enum) and state.transaction is not None:  # it may be unable to see them
        seen, newest = state.transaction.stored, state.tools.short_reads.newest_catalog()
        if any(is_retyped(seen.find(oid), newest.find(oid)) for oid in relations):
            raise other_types()
    if state.catalog is prepared.catalog:
        return prepared
    notices = list(state.notices)  # they are told once
    again = await session.prepare(prepared.text, prepared.types)
    state.notices = notices
    return again


async def wait_for_types(state: SessionState, relations: Iterable[int]) -> None:
    """Know the newest definitions, when nobody is at the types of these. No lock is kept; raises as `take_table`."""
    locks, own = state.tools.locks, state.transaction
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
    await see_newest(state.shared.access)
    state.learn_definitions()
