"""DECLARE, FETCH, MOVE and CLOSE, and what becomes of cursors when a transaction ends."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING

from query.backend import TransactionStatus
from query.bound.row_places import with_places
from query.context.cursor import Cursor
from query.errors import SqlError
from query.execution.planning.plans import PreparedStatement
from query.execution.reading.portals import MaterializedResult, TagResult
from query.parse import command_tree as commands
from query.parse import tree
from query.parse.written_queries import written
from query.prepared import Execution, Prepared
from query.spill.rows import RowBuffer

if TYPE_CHECKING:
    from query.session.session import SqlSession
    from query.session.state import Arguments, SessionState

NO_TABLES_ROW = ("42703", "42803")
"""The SQLSTATEs that mean a query cannot return row ids, because it reads a view or groups its rows."""


def named(state: SessionState, name: str) -> Cursor:
    """Return the cursor with this name, or raise 34000."""
    cursor = state.cursors.get(name)
    if cursor is None:
        raise SqlError("34000", f'cursor "{name}" does not exist')
    return cursor


async def declare(session: SqlSession, statement: commands.Declare, given: Arguments) -> Execution:
    state = session.state
    if state.standing is TransactionStatus.IDLE and not statement.hold:
        raise SqlError("25P01", "DECLARE CURSOR can only be used in transaction blocks")
    source = state.statement
    if statement.name in state.cursors:
        raise SqlError("42P03", f'cursor "{statement.name}" already exists')
    state.shared.limits.check_portals(state.cursors)
    prepared = await session.prepare_within(statement.text, given.types)
    placed = await _with_places(session, statement.query, given.types) or prepared
    places = len(placed.columns or ()) - len(prepared.columns or ())
    rows = await session.execute(placed, given.values)
    spill = state.shared.access.spill
    cursor = Cursor(rows, spill, scroll=statement.scroll, hold=statement.hold, binary=statement.binary, places=places)
    _keep_as(state, statement.name, cursor, source, prepared)
    return TagResult("DECLARE CURSOR")


async def _with_places(session: SqlSession, query: tree.Query, types: Sequence[int]) -> Prepared | None:
    """Prepare a cursor's query with row ids added, for WHERE CURRENT OF. Return None if its rows have no ids."""
    placed = with_places(query)
    try:
        return None if placed is None else await session.understood(written(placed), types)
    except SqlError as error:
        if error.sqlstate not in NO_TABLES_ROW:
            raise
        return None


def as_cursor(state: SessionState, name: str, prepared: PreparedStatement, rows: Execution) -> Execution | None:
    """Register a query's portal as a named cursor. Return None for other statements, or outside a transaction block."""
    if state.standing is not TransactionStatus.OPEN or prepared.plan.read is None:
        return None
    cursor = Cursor(rows, state.shared.access.spill, scroll=False, hold=False)
    cursor.verb = "SELECT"
    _keep_as(state, name, cursor, prepared.text, prepared)
    return cursor


def _keep_as(state: SessionState, name: str, cursor: Cursor, source: str, prepared: Prepared) -> None:
    assert isinstance(prepared, PreparedStatement), "this session has made it"
    cursor.reads = frozenset(relation for relation, *_ in prepared.plan.privileges)
    cursor.source, cursor.declared_us = source, state.statement_us
    cursor.behind = () if state.transaction is None else tuple(state.transaction.savepoints)
    state.cursors[name] = cursor


def read_by_them(state: SessionState) -> Collection[int]:
    """Return the oids of the tables and views that open cursors may still read."""
    return {relation for cursor in state.cursors.values() if not cursor.is_kept for relation in cursor.reads}


async def fetch(state: SessionState, statement: commands.Fetch) -> Execution:
    cursor = named(state, statement.cursor)
    go = partial(cursor.go, statement.direction, statement.count, state.tools.runner.pace())
    if statement.move:
        return TagResult(f"MOVE {await go(lambda passed: None)}")
    rows = RowBuffer(state.shared.access.spill)
    try:
        return MaterializedResult(cursor.columns, rows, f"FETCH {await go(rows.add)}")
    except SqlError:
        rows.close()
        raise


def close(state: SessionState, statement: commands.Close) -> Execution:
    if statement.name:
        named(state, statement.name).close()
        del state.cursors[statement.name]
        return TagResult("CLOSE CURSOR")
    end(state, all_of_them=True)
    return TagResult("CLOSE CURSOR ALL")


# --- when a transaction ends --------------------------------------------------------------------------------------


async def keep(state: SessionState) -> None:
    """Materialize the WITH HOLD cursors before the transaction commits."""
    for cursor in state.cursors.values():
        if cursor.hold:
            await cursor.keep(state.tools.runner.pace())


def end(state: SessionState, *, all_of_them: bool = False) -> None:
    """Close the cursors that end with the transaction, or all cursors if `all_of_them` is set."""
    for name, cursor in tuple(state.cursors.items()):
        if all_of_them or not cursor.is_kept:
            cursor.close()
            del state.cursors[name]


def end_behind(state: SessionState, savepoint: object) -> None:
    """Close the cursors declared after a savepoint, for ROLLBACK TO."""
    for name, cursor in tuple(state.cursors.items()):
        if any(each is savepoint for each in cursor.behind):
            cursor.close()
            del state.cursors[name]
