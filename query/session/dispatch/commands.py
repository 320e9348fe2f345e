"""Dispatch utility statements, which are all but queries and DML, to their handlers."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, cast

from query.errors import unsupported
from query.execution.reading.portals import TagResult
from query.parse import command_tree as commands
from query.parse import tree
from query.parse.definition_tree import Definition
from query.parse.routine_tree import Do
from query.parse.statement import Statement
from query.parse.written_queries import written
from query.prepared import Execution, ResultColumn
from query.session.config import set_commands
from query.session.ddl.definitions import define
from query.session.utility import cursors, explain_command, statements, tables, transactions
from query.session.utility.copying import copy
from query.session.utility.maintenance import maintain

if TYPE_CHECKING:
    from query.session.procedural.routine_host import RoutineHost
    from query.session.session import SqlSession
    from query.session.state import Arguments, SessionState

ENDS = (commands.Commit, commands.Rollback, commands.RollbackTo)
"""The commands that an aborted transaction still accepts."""

CHANGE_NOTHING = (
    *ENDS,
    commands.Begin,
    commands.Savepoint,
    commands.Release,
    commands.SetParameter,
    commands.SetTransaction,
)
"""The commands that change neither the rows nor the catalog that later statements see."""


def new_host(session: Callable[[], SqlSession | None]) -> RoutineHost:
    """Create the object that runs a session's user-defined functions, triggers and DO blocks, importing it lazily."""
    from query.session.procedural.routine_host import RoutineHost

    found = session()
    assert found is not None, "it is executing a statement"
    return RoutineHost(found)


def host_of(state: SessionState) -> RoutineHost:
    """Return the object that runs the session's user-defined functions, triggers and DO blocks; created lazily."""
    return cast("RoutineHost", state.connection.host())


def needs_rows(statement: Statement | None) -> bool:
    """Return whether a utility command needs the transaction's uncommitted rows in this process.

    They may be in the worker process for long statements. Commands such as EXPLAIN return False, because the statement
    that they wrap fetches the rows itself.
    """
    if isinstance(statement, commands.Execute):
        return statement.into is not None
    others = commands.Speaking | commands.Explain | commands.Show | commands.Reset | commands.Maintain | None
    return not isinstance(statement, (*CHANGE_NOTHING, others))


async def carry_out(session: SqlSession, statement: Statement | None, given: Arguments) -> Execution:
    """Execute a utility statement."""
    state = session.state
    match statement:
        case None:
            return TagResult("")
        case commands.Begin():
            return transactions.begin(state, statement)
        case commands.Commit():
            return await transactions.commit(state, statement)
        case commands.Rollback():
            return transactions.roll_back(state, statement)
        case commands.Savepoint() | commands.Release() | commands.RollbackTo():
            return transactions.savepoint(state, statement)
        case commands.SetTransaction():
            return transactions.set_modes(state, statement, is_alone=given.is_alone)
        case _ if isinstance(statement, Definition):
            return await define(state, statement, is_alone=given.is_alone)
        case _ if isinstance(statement, commands.Speaking):
            return await _speak(session, statement, given)
        case commands.SetConstraints():
            return await tables.set_constraints(state, statement)
        case commands.Lock():
            return await tables.lock(state, statement)
        case Do():
            return await host_of(state).do(statement, is_alone=given.is_alone)
        case commands.Explain():
            return await explain_command.explain(session, statement, given)
    return _others(state, statement)


async def _speak(session: SqlSession, statement: commands.Speaking, given: Arguments) -> Execution:
    """Execute a command that wraps or manages other statements: prepared statements, cursors and COPY."""
    state = session.state
    match statement:
        case commands.Prepare():
            return await statements.prepare(session, statement)
        case commands.Execute():
            return await statements.execute(session, statement)
        case commands.Deallocate():
            return statements.deallocate(state, statement)
        case commands.Discard():
            return await statements.discard(session, statement)
        case commands.Declare():
            return await cursors.declare(session, statement, given)
        case commands.Fetch():
            return await cursors.fetch(state, statement)
        case commands.Close():
            return cursors.close(state, statement)
        case commands.Copy():
            return await copy(session, statement)


def _others(state: SessionState, statement: Statement) -> Execution:
    match statement:
        case commands.SetParameter():
            return set_commands.set_parameter(state, statement)
        case commands.Reset():
            return set_commands.reset(state, statement)
        case commands.Show():
            return set_commands.show(state, statement)
        case commands.Unlisten():  # a no-op, because LISTEN is unsupported; pools send it to reset a session
            return TagResult("UNLISTEN")
        case commands.Maintain():
            return maintain(state, statement)
    raise unsupported(type(statement).__name__.upper())


def columns_of(state: SessionState, statement: Statement | None) -> tuple[ResultColumn, ...] | None:
    """Return a command's result columns without executing it, or None if it returns no rows."""
    match statement:
        case commands.Explain():
            return explain_command.explained_columns(statement)
        case commands.Show():
            return set_commands.shown_columns(statement)
        case commands.Fetch() if not statement.move:
            return cursors.named(state, statement.cursor).columns
        case commands.Execute(into=None):
            return statements.named(state, statement.name).columns
    return None


def within(statement: Statement | None) -> str:
    """Return the SQL of the statement wrapped by DECLARE or EXPLAIN, or "" for other commands.

    The command takes the same parameters as that statement.
    """
    match statement:
        case commands.Declare():
            return written(statement.query)
        case commands.Explain(statement=tree.Query() | tree.Insert() | tree.Update() | tree.Delete() as explained):
            return written(explained)
    return ""
