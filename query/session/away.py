"""Long statements of a session, executed by the worker (decisions/worker.md)."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from query.backend import Execution, Standing
from query.execution.plans import PLAN_TEXT_MAX, Plan, PreparedStatement
from query.execution.portals import FIRST_ROWS, carried_out
from query.execution.prompt import PromptTransaction
from query.execution.transaction import READ_COMMITTED
from query.types import Value
from query.worker.holding import HeldChange
from query.worker.leaving import may_be_held, may_leave
from query.worker.lending import Lender
from query.worker.messages import Asker, Execute, Found, Stays, Understand, Understood, packed
from query.worker.reading import WorkerReading

if TYPE_CHECKING:
    from query.session.state import SessionState
    from query.worker.asking import Statement

QUERIES = ("select", "with", "values", "table", "(", "update", "delete")
"""How texts begin that the worker is asked about. For an INSERT see `_is_for_the_worker`."""


def _has_nothing(state: SessionState) -> bool:
    """Whether there is a worker, and this session has nothing for itself that a statement could ask for."""
    return state.shared.worker is not None and not state.tools.temporary and not state.random.is_set


def _reads_as_others(state: SessionState) -> bool:
    """Whether its transaction sees what any other session would see at this moment."""
    transaction = state.transaction
    if transaction is None or state.standing is not Standing.OPEN:
        return False
    return not state.has_own and transaction.isolation == READ_COMMITTED


def _changes_as_others(state: SessionState) -> bool:
    """Whether it is in a transaction block of the usual kind, as one is that the worker begins for this session."""
    transaction, bearings = state.transaction, state.bearings
    if transaction is None or state.standing is not Standing.OPEN:
        return False
    return transaction.isolation == bearings.isolation == READ_COMMITTED and not bearings.is_read_only


def may_go(state: SessionState, prepared: PreparedStatement, *, is_alone: bool, had_own: bool) -> bool:
    """Whether the worker can execute a statement that was understood here.

    Args:
        is_alone: It is a transaction by itself.
        had_own: `SessionState.has_own` before it began.
    """
    plan = prepared.plan
    if prepared.stays or not _has_nothing(state):
        return False
    is_held = not had_own and may_be_held(plan) and _changes_as_others(state)
    if not (is_alone or is_held or (plan.only_reads and _reads_as_others(state))):
        return False
    if plan.change is not None and plan.change.concerns_others and state.tools.locks.have_keys:
        return False
    return may_leave(plan, prepared.catalog)


async def execute_text(
    state: SessionState, prepared: PreparedStatement, inputs: Sequence[Value], *, is_alone: bool
) -> Execution | None:
    """Execute what the worker has understood. None: it was understood here by now, and is to be executed here."""
    reads = prepared.reads_away and (is_alone or _reads_as_others(state))
    if _has_nothing(state) and (reads or (is_alone and not state.tools.locks.have_keys)):  # it would wait for no key
        given = await executed(state, prepared, inputs, has_looked=False)
        if given is not None:
            return given
    catalog, types = state.catalog, prepared.types
    place = state.place(catalog)
    plan = await state.shared.planner.plan(prepared.text, types, catalog, place, state.tools.runner)
    prepared.become(plan, catalog, place)
    prepared.stays = True
    return None


def _as_asker(state: SessionState, *, has_looked: bool) -> Asker:
    """This session, as far as a statement's meaning goes by it; see `Asker`."""
    texts = (state.parameters.at_start, state.parameters.session, state.parameters.local)
    at_start, session, local = (tuple(each.items()) for each in texts)
    began_us = 0 if state.transaction is None else state.began_us
    return Asker(state.process_number, state.database, state.user, at_start, session, local, began_us, has_looked)


def _is_for_the_worker(state: SessionState, text: str) -> bool:
    """Whether it will probably execute this, too; else the text would be understood twice."""
    beginning = text[:100].lstrip().lower()
    if beginning.startswith("insert"):
        return state.transaction is None and not state.tools.locks.have_keys and "on conflict" not in text.lower()
    return beginning.startswith(QUERIES) and (state.transaction is None or _reads_as_others(state))


async def understood(state: SessionState, text: str, types: Sequence[int]) -> PreparedStatement | None:
    """A long text, understood by the worker. None: it has to be understood here."""
    if len(text) <= PLAN_TEXT_MAX or not _has_nothing(state) or not _is_for_the_worker(state, text):
        return None
    if (statement := _begin_away(state)) is None:
        return None
    told = await statement.ask(
        Understand(statement.number, _as_asker(state, has_looked=False), text.encode(), tuple(types))
    )
    if not isinstance(told, Understood):
        return None
    state.notices += told.notices
    catalog = state.catalog
    plan = Plan(None, told.types, told.columns)
    prepared = PreparedStatement(text, tuple(types), plan, catalog, state.place(catalog))
    prepared.is_away, prepared.reads_away = True, told.only_reads
    return prepared


def _begin_away(state: SessionState, block: PromptTransaction | None = None) -> Statement | None:
    assert state.shared.worker is not None, "else nothing leaves"
    state.away = state.shared.worker.statement(state.tools.runner, None if block is None else block.holder)
    return state.away


async def executed(
    state: SessionState, prepared: PreparedStatement, inputs: Sequence[Value], *, has_looked: bool
) -> Execution | None:
    """A statement, executed by the worker; None: it has to be executed here."""
    block = None if prepared.plan.change is None else state.transaction
    assert block is None or isinstance(block, PromptTransaction), "sessions have no others"
    if (statement := _begin_away(state, block)) is None:
        return None
    statement.lender = Lender(state)
    sent = packed([tuple(inputs)])
    asker, text = _as_asker(state, has_looked=has_looked), prepared.text.encode()
    types, columns = prepared.types, prepared.columns
    question = Execute(statement.number, asker, text, types, columns, sent, FIRST_ROWS, is_held=block is not None)
    found = await statement.ask(question)
    if isinstance(found, Stays):
        return None
    assert isinstance(found, Found), "that is the answer"
    state.notices += found.notices
    if found.is_held:
        assert block is not None, "it was asked to"
        state.held = HeldChange(statement, block)
    rows = WorkerReading(state.tools.runner, statement, found)
    if found.tag.startswith("SELECT") or not found.tag:
        state.reading = rows
        return rows
    await rows.keep()
    return carried_out(found.tag, found.columns, await rows.fetch(sys.maxsize))


async def fetch_held(state: SessionState) -> None:
    """A statement follows that has to see what the worker holds for the transaction; raises as `HeldChange.fetch`."""
    assert state.held is not None, "there is something"
    await state.held.fetch(state.stored_catalog())
    state.held = None
