"""A session's fast path: key lookups, small writes, BEGIN and COMMIT, without yielding to the event loop.

If a statement has to wait for Raft or a row lock, its result is delivered through a callback.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext
from functools import partial
from math import inf

from mesh.errors import FreecloudError
from query.backend import Tell, TransactionStatus
from query.catalog.catalog import Catalog
from query.catalog.privileges import require_all
from query.emit.changes import EmittedChange
from query.emit.queries import EmittedQuery
from query.errors import SqlError
from query.execution.concurrency.locks import BlockedRequest
from query.execution.fast_path.fast_transaction import FastPathTransaction
from query.execution.fast_path.short_reads import ShortRead
from query.execution.fast_path.small_changes import SmallChange, as_query, small_change
from query.execution.planning.plans import Plan, PlanEnvironment, PreparedStatement
from query.execution.transaction import READ_COMMITTED
from query.execution.uncommitted.overlay import tables_of
from query.parse.command_tree import Begin, Commit
from query.parse.statement import Statement
from query.prepared import Row
from query.session.config.read_levels import QUORUM, STRONG
from query.session.dispatch.follower_writes import FollowerWrite, is_for_follower
from query.session.state import SessionState, now_us
from query.session.utility import transactions
from query.shards.writing.involvement import is_involved, sharded_tables
from query.store.refusals import is_buffer_full
from query.types import Value

logger = logging.getLogger(__name__)


def note_short(state: SessionState, prepared: PreparedStatement, plan: Plan, stored: Catalog) -> None:
    """Mark a prepared query to run directly on the event loop from now on, if it is simple and quick enough.

    The query must have run once, so that it has passed its privilege checks.
    """
    known, written = prepared.short, plan.read
    if written is None or not plan.is_simple_read or not state.shared.short_reads.is_short(written):
        prepared.short = None
    elif not (known and known.written is written and known.stored is stored and known.place is state.place(stored)):
        prepared.short = _short_read(state, plan, written, stored)


def _short_read(state: SessionState, plan: Plan, written: EmittedQuery, stored: Catalog) -> ShortRead | None:
    """Describe a statement's query for the fast path. Return None if it reads a sharded table other than by key."""
    tables, keyed = tables_of(written.text), None
    if not tables.isdisjoint(sharded_tables(stored)):
        from query.shards.keyed.scans import keyed_scan

        if plan.shards is None or (keyed := keyed_scan(plan.shards.statements[-1], written, stored)) is None:
            return None
    return ShortRead(written, stored, state.place(stored), tables, keyed)


def _small_change(state: SessionState, prepared: PreparedStatement, change: EmittedChange) -> SmallChange | None:
    """Prepare a write to run without yielding to the event loop; None if it cannot. Checks privileges once per plan."""
    if prepared.small_for is not prepared.plan:
        catalog, place = prepared.catalog, prepared.place
        require_all(catalog, place.role, prepared.plan.privileges)
        read = _short_read(state, prepared.plan, as_query(change), catalog)
        small = small_change(change, read, state.shared.short_reads) if read else None
        if small and is_involved(prepared.plan, catalog):
            from query.shards.keyed.writes import sharded_write

            small.sharded = sharded_write(change, catalog)
            small = small if small.sharded else None
        prepared.small, prepared.small_for = small, prepared.plan
    return prepared.small


def rows_now(state: SessionState, prepared: PreparedStatement, parameters: Sequence[Value]) -> Sequence[Row] | None:
    """Try a query without yielding to the event loop. Return its rows, or None to fall back to normal execution."""
    short, transaction = prepared.short, state.transaction
    if short is None or state.bearings.read_level != STRONG or state.tools.temporary:
        return None
    if short.stored is not state.shared.catalogs.newest:
        return None
    if transaction is not None:
        if transaction.isolation != READ_COMMITTED:
            return None
        if state.has_own:
            begun = _begun_now(state, prepared, short.stored, short.place)
            return None if begun is None else begun.rows_now(short, tuple(parameters))
        transaction.has_begun = True
    if state.place(short.stored) is not short.place:
        return None
    state.statement, state.statement_us = prepared.text, now_us()
    return state.shared.short_reads.rows(short, parameters)


async def rows_after(
    state: SessionState,
    prepared: PreparedStatement,
    parameters: Sequence[Value],
    barrier: Callable[[], Awaitable[None]] | None,
) -> Sequence[Row] | None:
    """Wait for a read barrier, and return the rows of a short query that needed only that or a key from another node.

    Return None for any other statement.

    Args:
        barrier: None if the node has a read lease.
    """
    short, transaction, reads, request = prepared.short, state.transaction, state.shared.short_reads, None
    is_shared = transaction is None or (transaction.isolation == READ_COMMITTED and not state.has_own)
    if not is_shared or state.is_nested or state.tools.temporary or state.held is not None:
        short = None
    if short is not None and short.keyed is not None and _is_current(state, short):
        from query.shards.keyed.remote import request_key

        request = request_key(reads.lookups(), short.keyed, parameters)
    if barrier is not None:
        await barrier()
    if request is not None:
        await state.tools.runner.wait(request.wait)
    if short is None or not short.tables or not (barrier or request) or not _is_current(state, short):
        return None
    state.tools.runner.refuse_cancelled()
    try:
        rows = reads.local_rows(short, parameters, fetched=request.fetched if request else None)
    except SqlError:  # the general path will meet the same error
        return None
    if transaction is not None:
        transaction.has_begun = True
    return rows if barrier is not None or state.is_leased() else None


def _is_current(state: SessionState, short: ShortRead) -> bool:
    return short.stored is state.shared.catalogs.newest and state.place(short.stored) is short.place


def done_now(state: SessionState, prepared: PreparedStatement, parameters: Sequence[Value], tell: Tell) -> str | None:
    """Try a write, BEGIN or COMMIT without yielding to the event loop.

    Return its command tag, "" if the callback `tell` will get the result, or None to fall back to normal execution.
    """
    plan = prepared.plan
    if plan.change is None:
        return _ended_now(state, prepared, plan.statement, tell)
    if plan.steps or plan.failure is not None or state.tools.temporary or plan.calls_routines:
        return None
    if state.standing is TransactionStatus.IDLE:
        return _alone_now(state, prepared, plan.change, tuple(parameters), tell)
    transaction = _begun_now(state, prepared, prepared.catalog, prepared.place)
    if transaction is None or transaction.is_read_only:
        return None
    small = _small_change(state, prepared, plan.change)
    if small is not None and is_for_follower(state, small) and not transaction.locked:
        state.has_own = True
        return FollowerWrite(state, transaction, small, tuple(parameters), plan.tag, tell).begin()
    if small is not None and not small.read.tables and not state.is_leased():
        return None
    moment = partial(state.moment, state.statement_us)
    if small is not None and (own := transaction.own_few(small)) is not None:
        count = transaction.change_few(small, tuple(parameters), own, moment)
        if isinstance(count, BlockedRequest):
            return _when_free(state, transaction, count, partial(done_now, state, prepared, parameters, tell), tell)
        state.has_own |= count is not None
        return None if count is None else plan.tag(count)
    if not state.is_leased():
        return None
    require_all(transaction.catalog, prepared.place.role, plan.privileges)
    state.tools.connection.begin(moment)
    if is_involved(plan, transaction.catalog):
        transaction.registration.begin()
        state.connection.shards.wants_whole_rows = True
    outcome = transaction.change_now(plan.change, tuple(parameters))
    state.has_own |= outcome is not None
    return None if outcome is None else plan.tag(outcome.count)


def _alone_now(
    state: SessionState, prepared: PreparedStatement, change: EmittedChange, parameters: tuple[Value, ...], tell: Tell
) -> str | None:
    """Try an autocommit write without yielding to the event loop.

    Return its command tag, "" if the callback `tell` will get the result, or None to fall back to normal execution.
    """
    catalog, bearings = prepared.catalog, state.bearings
    is_reading = state.reading is not None and not state.reading.is_over
    if state.transaction is not None or is_reading or catalog is not state.shared.catalogs.newest:
        return None
    if bearings.is_read_only or bearings.isolation != READ_COMMITTED or bearings.read_level == QUORUM:
        return None
    if state.place(catalog) is not prepared.place:
        return None
    small = _small_change(state, prepared, change)
    if small is None:
        return None
    asks_leader = not small.scope and is_for_follower(state, small)  # an INSERT may get a cached insert lock instead
    if small.read.tables and not asks_leader and not state.shared.access.is_newest():
        return None
    state.statement_us = now_us()
    state.statement = prepared.text
    state.transaction = transaction = state.new_transaction(catalog)
    transaction.begin_statement(catalog)
    if asks_leader:

        def commit(count: int) -> str | None:
            return _committed_soon(state, transaction, prepared.plan.tag(count), tell, is_alone=True)

        return FollowerWrite(state, transaction, small, parameters, commit, tell).begin()
    own = transaction.own_few(small, is_last=True)
    moment = partial(state.moment, state.statement_us)
    again = partial(_alone_now, state, prepared, change, parameters, tell)
    with state.tools.sequences.predicting() if small.draws and small.scope else nullcontext():
        count = None if own is None else transaction.change_few(small, parameters, own, moment, is_last=True)
    if count is None or isinstance(count, BlockedRequest):
        state.transaction = None
        transaction.end()
        return None if count is None else _when_free(state, transaction, count, again, tell)
    state.tools.sequences.allow_correction(small.serial, count)
    for sequence in state.tools.sequences.predicted:
        tell = partial(_after_prediction, state, sequence, again, tell)
    is_newest = bool(small.read.tables)  # otherwise the catalog was not checked
    return _committed_soon(state, transaction, prepared.plan.tag(count), tell, is_alone=True, is_newest=is_newest)


def _after_prediction(
    state: SessionState, sequence: int, again: Callable[[], str | None], tell: Tell, tag: str | None
) -> None:
    """Pass on the result of an INSERT that predicted its sequence values, or repeat it with those that it got."""
    if tag is None and state.untold is None and state.tools.sequences.has_unused(sequence):
        _restart(again, tell)
    else:
        tell(tag)


def _restart(again: Callable[[], str | None], tell: Tell) -> None:
    """Try a write again from a callback, and pass on its result unless that comes later."""
    try:
        tag = again()
    except SqlError:
        tag = None
    except Exception:  # raising would fail another session; the general path reports it to this client
        logger.exception("SQL statement failed with an internal error after waiting")
        tag = None
    if tag != "":
        tell(tag)


# --- lock waits -------------------------------------------------------------------------------------------------


def _when_free(
    state: SessionState,
    transaction: FastPathTransaction,
    taken: BlockedRequest,
    again: Callable[[], str | None],
    tell: Tell,
) -> str | None:
    """Schedule a blocked write to restart when its rows are unlocked.

    Return "" if it is scheduled, or None to fall back to normal, asynchronous execution.
    """
    if min(state.bearings.limit_s, state.bearings.lock_limit_s) < inf:
        return None  # only the general path enforces timeouts

    def look() -> None:
        if state.waits is None or state.waits[0] is not tell or transaction.waits_for(taken, look):
            return
        state.waits, state.is_active, state.tools.runner.waits_for = None, False, ""
        _restart(again, tell)

    if not transaction.waits_for(taken, look):
        return None
    state.waits, state.is_active, state.tools.runner.waits_for = (tell, transaction), True, "transactionid"
    return ""


def wait_no_more(state: SessionState) -> None:
    """Cancel a fast-path statement that is waiting for a row lock."""
    if state.waits is not None:
        (tell, transaction), state.waits = state.waits, None
        state.is_active, state.tools.runner.waits_for = False, ""
        transaction.waits_no_more()
        state.untold = SqlError("57014", "canceling statement due to user request")
        tell(None)


def forget(state: SessionState) -> None:
    """Abandon any pending fast-path commit or lock wait, because the client has disconnected."""
    if state.committing is not None:
        state.committing.end()
        state.committing = None
    state.waits = None


# --- transaction blocks -------------------------------------------------------------------------------------------


def _ended_now(state: SessionState, prepared: PreparedStatement, statement: Statement | None, tell: Tell) -> str | None:
    """Try BEGIN or COMMIT without yielding to the event loop.

    Return its command tag, "" if the callback `tell` will get the result, or None to fall back to normal execution.
    """
    bearings, reading, transaction = state.bearings, state.reading, state.transaction
    if bearings.quiet_s != bearings.open_quiet_s or (reading is not None and not reading.is_over):
        return None  # the idle timeout would change, or a query is still open
    if isinstance(statement, Begin):
        if state.standing is not TransactionStatus.IDLE or transaction is not None:
            return None
        state.statement, state.statement_us = prepared.text, now_us()
        return transactions.begin(state, statement).tag
    if not isinstance(statement, Commit) or statement.chain or state.standing is not TransactionStatus.OPEN:
        return None
    if transactions.has_set(state) or state.cursors or state.tools.temporary:
        return None
    if not isinstance(transaction, FastPathTransaction) or state.held is not None:
        return None
    if transaction.registration.since is not None:
        return None  # only the general path can wait for room in the buffer of sharded tables
    state.statement, state.statement_us = prepared.text, now_us()
    told = _committed_soon(state, transaction, "COMMIT", tell, is_alone=False)
    if told is not None:
        state.standing = TransactionStatus.IDLE
        state.set(state.before)
    return told


def _committed_soon(
    state: SessionState,
    transaction: FastPathTransaction,
    tag: str,
    tell: Tell,
    *,
    is_alone: bool,
    is_newest: bool = True,
) -> str | None:
    """Try to propose a commit to Raft without yielding to the event loop.

    Return the command tag if nothing changed, "" if the callback `tell` will get the result, or None to fall back to
    normal execution.

    Args:
        is_alone: The statement is the whole transaction, so it can be retried.
        is_newest: The catalog is known to be current.
    """
    agreed = partial(_agreed, state, transaction, tag, tell, is_alone)
    is_proposed = transaction.commit_soon(agreed, is_newest=is_newest)
    if is_proposed is None:
        if is_alone:
            state.transaction = None
            transaction.give_back()
            transaction.end()
        return None
    state.transaction = None
    if not is_proposed:
        transaction.end()
        return tag
    state.committing, state.is_active = transaction, True
    return ""


def _agreed(
    state: SessionState,
    transaction: FastPathTransaction,
    tag: str,
    tell: Tell,
    is_alone: bool,
    told: str | FreecloudError,
) -> None:
    """End a transaction once its proposed commit is applied or has failed, and pass the result to the callback."""
    if state.committing is not transaction:
        return  # the client has gone
    state.committing, state.is_active = None, False
    is_committed = isinstance(told, str)
    try:
        transaction.settle(is_committed=is_committed)
    except Exception:  # raising here would end all sessions
        logger.exception("could not finish a SQL transaction")
        is_committed, told = False, SqlError("XX000", "internal error", hint="See this node's log for details.")
    if isinstance(told, FreecloudError) and not (is_alone and _is_transient(told)):
        state.untold = transaction.timing.as_race(told) if isinstance(told, SqlError) else told
    if is_committed:
        state.tools.sequences.end_statement()
    tell(tag if is_committed else None)


def _is_transient(error: FreecloudError) -> bool:
    """Return whether the general path should run an autocommit statement again after this refusal."""
    return error.stable_code == "sql.40001" or (isinstance(error, SqlError) and is_buffer_full(error))


def _begun_now(
    state: SessionState, prepared: PreparedStatement, catalog: Catalog, place: PlanEnvironment
) -> FastPathTransaction | None:
    """Start a fast-path statement in the open transaction block, and return the transaction.

    Return None if there is no block, the plan is outdated, or the session's state rules out the fast path.
    """
    transaction = state.transaction
    if (
        state.standing is not TransactionStatus.OPEN
        or not isinstance(transaction, FastPathTransaction)
        or state.held is not None
    ):
        return None
    is_reading = state.reading is not None and not state.reading.is_over
    if is_reading or transaction.isolation != READ_COMMITTED or state.bearings.read_level == QUORUM:
        return None
    state.statement, state.statement_us = prepared.text, now_us()
    transaction.begin_statement(state.known_catalog())
    transaction.holder.note(prepared.plan)
    return transaction if transaction.catalog is catalog and state.place(catalog) is place else None
