"""Runs a follower's statement once before its read barrier, only to guess its locks (`query.locking.guesses`).

The trial is undone as for a restart, and its rows and errors are discarded. The sequence values that it predicts are
reserved while the guess is under way, unless the statement's commit can do that. A statement that could leave any
other trace gets no trial.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import apsw

from mesh.errors import FreecloudError
from mesh.loop.future import OneShotFuture
from query.errors import SqlError
from query.execution.concurrency.acquisition import has_few_rows, new_layer, wants_of
from query.execution.planning.plans import SHORT_TEXT, Plan, PreparedStatement
from query.execution.sequence.forecast import NEXTVAL, WITH_EFFECTS
from query.execution.sequence.values import NoValueLeft
from query.execution.transaction import Transaction
from query.execution.uncommitted.overlay import tables_named
from query.execution.writing.constraints import scope_of
from query.execution.writing.executor import Changed
from query.locking.guesses import Guess, tables_deciding
from query.locking.messages import Basis, Want
from query.session.config.read_levels import QUORUM
from query.session.state import SessionState
from query.shards.snapshot import store_index
from query.shards.writing.involvement import is_involved
from query.types import Value


def is_useful(state: SessionState, prepared: PreparedStatement, transaction: Transaction, *, is_last: bool) -> bool:
    """Return whether a statement needs locks or values from the leader, and a trial run is short and has no effects."""
    keeper, plan, catalog = state.tools.locks.keeper, prepared.plan, transaction.catalog
    if keeper is None or transaction.is_read_only or not _is_harmless(plan):
        return False
    if state.is_nested or state.held is not None or transaction.bulk_insert or transaction.timing.ahead is not None:
        return False
    if prepared.catalog is not catalog or catalog is not transaction.stored or is_involved(plan, catalog):
        return False
    if len(prepared.text) > SHORT_TEXT or hash(prepared.text) in state.shared.turns:
        return False
    change = plan.change
    return not (is_last and change and keeper.permits.covers(scope_of(change, catalog.table(change.table), catalog)))


def _is_harmless(plan: Plan) -> bool:
    written = plan.change or plan.read
    if written is None or plan.steps or plan.calls_routines or plan.fires_triggers or written.system:
        return False
    effects = WITH_EFFECTS.intersection(written.functions)
    if not effects:
        return not plan.only_reads
    # If stored rows decide how many sequence values it draws, or which rows get them, they must be read first.
    is_upsert = plan.change is not None and plan.change.conflict is not None
    return effects <= NEXTVAL and not is_upsert and not tables_named(written.text)


@asynccontextmanager
async def caught_up_and_locked(
    state: SessionState,
    prepared: PreparedStatement,
    parameters: Sequence[Value],
    transaction: Transaction,
    *,
    is_last: bool,
) -> AsyncIterator[None]:
    """Pass a read barrier, get the statement's likely locks beside it, and begin the statement. The block runs it.

    Raises:
        NoQuorumError: As `Access.read_barrier`.
        SqlError: 57014 on a cancel or timeout; as `Transaction.begin_statement`.
    """
    tools, plan, holder = state.tools, prepared.plan, transaction.holder
    keeper = tools.locks.keeper
    assert keeper is not None, "`is_useful` has checked it"
    is_insert = plan.change is not None and plan.change.kind == "insert"
    tables = tables_deciding(plan.parts[-1].does.text, is_insert=is_insert)
    basis, currval = Basis(store_index(state.connection.sqlite), tables), dict(tools.sequences.current)
    try:
        wants = _likely_locks(state, prepared, tuple(parameters), transaction, is_last=is_last)
        new_layer(transaction)
        answered = OneShotFuture[FreecloudError | None]()
        guess = Guess(tools.locks, tools.access, holder, answered.set_result)
        guess.send(wants, basis, is_last=is_last, trusts_lease=state.bearings.read_level != QUORUM)
        with suppress(SqlError):  # the real run decides
            await tools.sequences.reserve_predicted()
        transaction.give_back()
        tools.sequences.current = currval
        await tools.runner.wait(answered.wait)
        if answered.result is not None:
            raise answered.result
        transaction.begin_statement(state.stored_catalog())
        if transaction.catalog is not prepared.catalog:  # the new plan may be of any kind
            keeper.drop_guess(holder)
        yield
    finally:
        keeper.drop_guess(holder)
        state.connection.trial_uuids.clear()


def _likely_locks(
    state: SessionState,
    prepared: PreparedStatement,
    inputs: Sequence[Value],
    transaction: Transaction,
    *,
    is_last: bool,
) -> Sequence[Want]:
    """Run a statement on this node's copy, undo its writes, and return its locks; none if it fails or is slow."""
    connection, version = state.connection, state.tools.overlay.version
    transaction.taken.clear()  # the previous statement has used them
    transaction.locked.begin_statement()
    transaction.locked.skip_none()
    connection.begin(partial(state.moment, state.statement_us))
    connection.is_trial = True
    try:
        if state.place(prepared.catalog) is not prepared.place:
            return ()
        state.tools.overlay.follow(transaction.stored)
        state.require(transaction, prepared.plan.privileges)
        transaction.check_plan(is_strict=True)
        with state.tools.sequences.predicting():
            return state.tools.runner.run_now(partial(_run, prepared.plan, inputs, transaction, is_last=is_last))
    except SqlError, NoValueLeft, apsw.Error:  # the real run decides
        transaction.give_back()
        return ()
    finally:
        connection.is_trial = False
        transaction.undo_writes(version)
        transaction.locked.begin_statement()


def _run(plan: Plan, inputs: Sequence[Value], transaction: Transaction, *, is_last: bool) -> Sequence[Want]:
    executor = transaction.settling()
    found: Sequence[Changed] = ()
    if plan.change is not None:
        found = executor.change(plan.change, inputs)
    elif plan.read is not None:
        list(transaction.tools.connection.run(plan.read, inputs))
    is_carried = is_last and transaction.may_carry_values(found) and not transaction.timing.referring
    if is_carried and transaction.tools.sequences.is_trusted:
        transaction.give_back()  # the real run predicts the same values again
    return wants_of(transaction, found, executor.keys) if has_few_rows(transaction, found, executor.keys) else ()
