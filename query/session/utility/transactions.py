"""BEGIN, COMMIT, ROLLBACK and savepoints, and the end of implicit transactions."""

from __future__ import annotations

from typing import TYPE_CHECKING

from query.backend import Notice, TransactionStatus
from query.errors import SqlError
from query.execution.reading.portals import TagResult
from query.parse import command_tree as commands
from query.prepared import Execution
from query.session.config.modes import change_modes, check_modes, take_modes
from query.session.dispatch import offload
from query.session.services import advisory
from query.session.utility import cursors

if TYPE_CHECKING:
    from query.session.state import SessionState


def require_alone(state: SessionState, what: str) -> None:
    """Raise 25001 if the statement named `what` runs inside a transaction block or a pipeline."""
    if state.standing is not TransactionStatus.IDLE:
        raise SqlError("25001", f"{what} cannot run inside a transaction block")
    if state.transaction is not None:
        raise SqlError("25001", f"{what} cannot be executed within a pipeline")


# --- transaction blocks -------------------------------------------------------------------------------------------


def begin(state: SessionState, statement: commands.Begin) -> Execution:
    tag = "START TRANSACTION" if statement.is_start else "BEGIN"
    if state.standing is not TransactionStatus.IDLE:
        state.notices.append(Notice("WARNING", "25001", "there is already a transaction in progress"))
        change_modes(state, statement.modes)
        return TagResult(tag)
    check_modes(state, statement.modes)
    _open(state, statement.modes)
    return TagResult(tag)


def _open(state: SessionState, modes: commands.Modes) -> None:
    if state.transaction is None:
        state.transaction = state.new_transaction()
    last = state.last_begun
    if last is None or last[0] is not state.parameters or last[1] != modes:
        last = state.last_begun = state.parameters, modes, state.parameters.begun(modes)
    state.before = state.parameters
    if state.before_alone is not None:  # a SET earlier in the implicit transaction counts for `has_set`
        state.before, state.before_alone, state.last_begun = state.before_alone, None, None
    state.set(last[2])
    take_modes(state)
    state.standing = TransactionStatus.OPEN


def set_modes(state: SessionState, statement: commands.SetTransaction, *, is_alone: bool) -> Execution:
    """Execute SET TRANSACTION or SET SESSION CHARACTERISTICS."""
    if not statement.for_session and is_alone:
        state.notices.append(Notice("WARNING", "25P01", "SET TRANSACTION can only be used in transaction blocks"))
        return TagResult("SET")
    if statement.for_session:
        state.set(state.parameters.with_modes(statement.modes, for_session=True))
    else:
        change_modes(state, statement.modes)
    return TagResult("SET")


async def commit(state: SessionState, statement: commands.Commit) -> Execution:
    if state.standing is TransactionStatus.IDLE:
        said = _nothing_to_end(state, "COMMIT", statement)
        await finish(state)
        return said
    if state.standing is TransactionStatus.FAILED:
        return roll_back(state, commands.Rollback(statement.chain, statement.at))
    state.standing = TransactionStatus.IDLE
    try:
        await finish(state)
    except BaseException:
        state.set(state.before)
        raise
    modes = state.parameters.modes
    state.set(state.parameters.ended() if has_set(state) else state.before)
    if statement.chain:
        _open(state, modes)
    return TagResult("COMMIT")


def has_set(state: SessionState) -> bool:
    """Return whether a parameter was set in this transaction block, or is local to it."""
    return state.last_begun is None or state.parameters is not state.last_begun[2] or bool(state.before.local)


def roll_back(state: SessionState, statement: commands.Rollback) -> Execution:
    if state.standing is TransactionStatus.IDLE:
        said = _nothing_to_end(state, "ROLLBACK", statement)
        fail(state)
        return said
    state.standing = TransactionStatus.IDLE
    abandon(state)
    modes = state.parameters.modes
    state.set(state.before)
    if statement.chain:
        _open(state, modes)
    return TagResult("ROLLBACK")


def _nothing_to_end(state: SessionState, verb: str, statement: commands.Commit | commands.Rollback) -> Execution:
    if statement.chain:
        raise SqlError("25P01", f"{verb} AND CHAIN can only be used in transaction blocks")
    state.notices.append(Notice("WARNING", "25P01", "there is no transaction in progress"))
    return TagResult(verb)


def savepoint(state: SessionState, statement: commands.Savepoint | commands.Release | commands.RollbackTo) -> Execution:
    """Execute SAVEPOINT, RELEASE or ROLLBACK TO."""
    transaction = state.transaction
    if transaction is None or state.standing is TransactionStatus.IDLE:
        word = {commands.Savepoint: "SAVEPOINT", commands.Release: "RELEASE SAVEPOINT"}
        what = f"{word.get(type(statement), 'ROLLBACK TO SAVEPOINT')} can only be used in transaction blocks"
        raise SqlError("25P01", what)
    match statement:
        case commands.Savepoint():
            transaction.save(statement.name, state.parameters)
            return TagResult("SAVEPOINT")
        case commands.Release():
            before = transaction.release(statement.name)
            if transaction.is_read_only:  # unlike other settings, READ ONLY ends with its savepoint
                state.set(state.parameters.with_modes(before.modes, for_session=False))
                take_modes(state)
            return TagResult("RELEASE")
        case commands.RollbackTo():
            state.set(transaction.roll_back_to(statement.name))
            take_modes(state)
            offload.go_back(state, transaction.savepoints[-1].version)
            cursors.end_behind(state, transaction.savepoints[-1])
            state.standing = TransactionStatus.OPEN
            return TagResult("ROLLBACK")


# --- the end of any transaction -----------------------------------------------------------------------------------


async def finish(state: SessionState) -> None:
    """Commit the current transaction, unless a transaction block is still open."""
    if state.standing is not TransactionStatus.IDLE:
        return
    if state.transaction is not None:
        await cursors.keep(state)
        cursors.end(state)
        advisory.fence(state)
        transaction, state.transaction = state.transaction, None
        if state.reading is not None:
            await state.reading.keep(state.shared.access.spill)
        try:
            await (transaction.commit() if state.held is None else offload.commit_held(state))
        except SqlError as error:
            state.fit_for_client(error, transaction.catalog)
            raise transaction.timing.as_race(error) from None
        if transaction.catalog is not transaction.stored:
            state.stored_catalog()  # refresh the catalog that this process's sessions share
    _end_alone(state, is_kept=True)


def fail(state: SessionState) -> None:
    """Handle an error sent to the client: roll back an implicit transaction, or mark the block as aborted."""
    state.untold = None
    if state.standing is TransactionStatus.IDLE:
        abandon(state)
        _end_alone(state, is_kept=False)
    else:
        state.standing = TransactionStatus.FAILED
        if state.transaction is not None:
            if not state.transaction.savepoints:
                offload.drop_held(state)
            state.transaction.let_go()


def abandon(state: SessionState) -> None:
    """Roll back the current transaction, and close its cursors and open query."""
    cursors.end(state)
    offload.drop_held(state)
    if state.reading is not None:
        state.reading.close()
        state.reading = None
    if state.transaction is not None:
        state.transaction.end()
        state.transaction = None


def _end_alone(state: SessionState, *, is_kept: bool) -> None:
    """Keep or undo the parameters that an implicit transaction has set, when it ends."""
    if state.before_alone is not None:
        before, state.before_alone = state.before_alone, None
        state.set(state.parameters.ended() if is_kept else before)
