"""Retries a statement after concurrent DDL or a serialization failure."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import TYPE_CHECKING

from query.errors import SqlError
from query.execution.planning.plans import PreparedStatement, StalePlan
from query.execution.transaction import Transaction
from query.prepared import Execution
from query.types import Value

if TYPE_CHECKING:
    from query.session.session import SqlSession

TRIES_MAX = 20


async def execute_within(
    session: SqlSession,
    prepared: PreparedStatement,
    parameters: Sequence[Value],
    transaction: Transaction,
    *,
    is_alone: bool,
) -> Execution:
    """Execute a statement, retrying if DDL invalidates its plan or, in autocommit, after a serialization failure."""
    state = session.state
    state.has_own |= not prepared.plan.only_reads
    mark = state.tools.runner.replay.position
    notices, settings = len(state.notices), state.parameters
    for attempt in count(1):
        state.tools.runner.replay.position = mark
        try:
            return await session.execute_once(prepared, parameters, transaction, is_last=is_alone)
        except StalePlan:
            if attempt == TRIES_MAX:
                raise
            state.stored_catalog()
        except SqlError as error:
            if transaction.savepoints and error.sqlstate.startswith("23"):
                transaction.note_read(prepared.plan, has_failed=True)
            # Earlier statements of a pipeline belong to the same transaction, and a retry would lose them.
            if error.sqlstate != "40001" or not is_alone or attempt == TRIES_MAX:
                raise
            transaction.end()
            transaction = state.transaction = state.new_transaction()
        state.tools.runner.refuse_late()
        if prepared.plan.calls_routines or prepared.plan.fires_triggers:  # their code runs again
            state.set(settings)
            del state.notices[notices:]
    raise AssertionError("the last attempt raises")
