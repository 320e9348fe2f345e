"""Definitions, as a session carries them out: the catalog of its transaction changes, and then rows, as planned."""

from __future__ import annotations

import itertools
import secrets
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

import trio

from query.backend import Standing
from query.catalog.definitions import Database, Index, ShardedTable, Table
from query.defining.ahead import ahead
from query.defining.in_use import refuse_in_use
from query.defining.plan import plan_definition
from query.defining.planned import Context, Convert, DefaultSharding, Fill, Planned, Populate, Verify
from query.defining.triggers import triggered
from query.errors import SqlError
from query.execution.plans import Place, make_plan
from query.execution.portals import Said
from query.execution.referenced_keys import index_referenced
from query.execution.sequences import AT_ONCE, NoValueLeft
from query.parse.definition_tree import Alter, CreateDatabase, CreateIndex, Definition, Drop
from query.pgwire.scram import make_verifier, read_verifier
from query.prepared import Execution
from query.session.cursors import read_by_them
from query.session.new_references import keep_referenced_rows
from query.session.new_rows import converted, fill
from query.session.refreshing import populate
from query.session.rewrites import require_room
from query.session.roles import SESSION
from query.session.standstill import mode_for, relied_on, reshaped, stop_writers
from query.session.transactions import abandon, fail, finish, require_alone
from query.store.filling import UNFILLED
from query.values.codecs import codec_of

if TYPE_CHECKING:
    from query.execution.transaction import Transaction
    from query.session.session import SqlSession
    from query.session.state import SessionState

SALT_BYTES = 16

AHEAD_ROWS_MIN = 50_000
"""A unique index on fewer is made in less than a tenth of a second, and others wait for it."""

LOOK_S = 0.1
ELSEWHERE = 0.25
"""Other nodes fill their indexes by themselves, and may be slower."""

GONE_S = 10.0

LEAVING_S = 5.0
"""As long as PostgreSQL waits for others to leave a database."""

UNUSED = 2**31
"""Numbers for the objects of a plan that is only made to see whether it is allowed."""

TRIES_MAX = 5
"""Fewer than a statement has: each may compute a whole table anew, while others wait."""


def _alone(statement: Definition) -> str:
    """The name of a statement that PostgreSQL has in no transaction block; "": it may stand there."""
    match statement:
        case CreateDatabase():
            return "CREATE DATABASE"
        case Drop(kind="database"):
            return "DROP DATABASE"
        case CreateIndex(concurrently=True):
            return "CREATE INDEX CONCURRENTLY"
    return ""


async def define(state: SessionState, statement: Definition, *, is_alone: bool = False) -> Execution:
    """Carry it out; `is_alone`: nothing else belongs to its transaction."""
    if alone := _alone(statement):
        require_alone(state, alone)
    if is_alone and isinstance(statement, CreateIndex | Alter) and (made := await _made_ahead(state, statement)):
        return await _define_with(state, made, statement)
    for _ in range(TRIES_MAX - 1 if is_alone and isinstance(statement, CreateIndex | Alter) else 0):
        try:
            said = await _define(state, statement)
            await finish(state)
        except SqlError as error:
            if error.sqlstate != "40001":
                raise
            abandon(state)
        else:
            return said
    return await _define(state, statement)


async def _planned(state: SessionState, transaction: Transaction, statement: Definition) -> tuple[Planned, list[Index]]:
    """What it comes to, and the indexes that could be made ahead of it."""
    place = state.place(transaction.catalog)
    wanted = 0
    while True:
        context = context_of(state, place)
        try:
            planned = plan_definition(transaction.catalog, statement, context)
            return planned, list(ahead(planned.changes, transaction.stored, context.new_number))
        except SqlError:
            state.notices += context.notices
            raise
        except NoValueLeft as error:  # numbers for objects
            await state.tools.sequences.fetch(error.sequence, transaction.catalog, wanted)
            wanted = 2 * wanted + AT_ONCE  # those of a try are lost, so one fetch has to bring all


async def _define(state: SessionState, statement: Definition) -> Execution:
    transaction = state.begun()
    place = state.place(transaction.catalog)
    planned, _ = await _planned(state, transaction, statement)
    if transaction.is_read_only:
        raise SqlError("25006", f"cannot execute {planned.tag} in a read-only transaction")
    if (newest := transaction.granted) is not None:
        plan_definition(
            newest,
            statement,
            replace(context_of(state, state.place(newest)), new_number=itertools.count(UNUSED).__next__),
        )
    for oid, _ in planned.changes:
        if isinstance(statement, Drop) and isinstance(gone := transaction.catalog.find(oid), Database):
            await _vacate(state, gone, force=statement.force)
    catalog, relied = transaction.catalog, list(relied_on(planned, transaction.stored))
    stopped = (*relied, *filter(transaction.stored.find, planned.emptied), *reshaped(planned, transaction.stored))
    stopped += triggered(planned, transaction.stored)
    for table in stopped:
        await stop_writers(state, transaction, table, mode_for(planned, transaction.stored, table))
    if stopped and state.begun().catalog is not catalog:  # by somebody whom it has waited for
        return await _define(state, statement)
    transaction.lock(relied)
    if state.standing is Standing.OPEN:  # what follows may go by their rows, and locks may lapse
        transaction.lock([oid for oid, now in planned.changes if now is not None and oid in stopped])
    state.notices += planned.notices
    refuse_in_use(statement, planned, transaction.catalog, read_by_them(state))
    tag = await _carry_out(state, transaction, planned, place)
    if planned.on_commit:
        made = next(oid for oid, now in planned.changes if isinstance(now, Table))
        state.tools.temporary.ends_with(made, planned.on_commit)
    return Said(tag)


async def _vacate(state: SessionState, database: Database, *, force: bool) -> None:
    """Until no session of this node is in a database that is to go; one whose client has just left takes a moment."""

    def within() -> list[SqlSession]:
        return [session for session in state.shared.known.values() if session.state.database == database.oid]

    if force:
        for session in within():
            session.end()
        return
    deadline = trio.current_time() + LEAVING_S
    while within():
        if trio.current_time() >= deadline:
            raise SqlError("55006", f'database "{database.name}" is being accessed by other users')
        await state.tools.runner.wait(partial(trio.sleep, LOOK_S))


# --- unique indexes on many rows ----------------------------------------------------------------------------------


async def _made_ahead(state: SessionState, statement: Definition) -> list[Index]:
    """Plain indexes, which are being filled from now on, for the unique ones on large tables."""
    transaction = state.begun()
    _, wanted = await _planned(state, transaction, statement)
    whole = (index for index in wanted if not isinstance(transaction.catalog.find(index.table), ShardedTable))
    by_name = {index.name: index for index in whole if _has_many_rows(state, index.table)}
    if not by_name or transaction.is_read_only:
        return []
    transaction.define([(index.oid, index) for index in by_name.values()])
    await finish(state)
    return list(by_name.values())


def _has_many_rows(state: SessionState, table: int) -> bool:
    rows = f"SELECT 1 FROM t{table} LIMIT 1 OFFSET {AHEAD_ROWS_MIN}"
    return state.tools.connection.sqlite.execute(rows).fetchone() is not None


async def _define_with(state: SessionState, made: Sequence[Index], statement: Definition) -> Execution:
    """Carry out a definition that takes over these indexes when they are whole. They go in any case."""
    gone = [(index.oid, None) for index in made]
    try:
        await state.tools.runner.wait(partial(_wait_whole, state, made))
        said = await _define(state, statement)
        state.begun().define(gone)
        await finish(state)
    except BaseException:
        with trio.CancelScope(shield=True, deadline=trio.current_time() + GONE_S):
            fail(state)
            state.tools.runner.begin_statement()  # else a cancel would end this as well
            state.begun().define(gone)
            await finish(state)
        raise
    return said


async def _wait_whole(state: SessionState, made: Sequence[Index]) -> None:
    """Until they have all rows, here, and with the same patience again in part, elsewhere."""
    began = trio.current_time()
    names = ", ".join(f"'i{index.oid}'" for index in made)
    lacking = f"SELECT 1 FROM store.sqlite_schema WHERE name IN ({names}) AND sql LIKE '{UNFILLED}'"
    while state.tools.connection.sqlite.execute(lacking).fetchone() is not None:  # noqa: ASYNC110
        await trio.sleep(LOOK_S)  # another process fills them, and tells nobody
    await trio.sleep(ELSEWHERE * (trio.current_time() - began))


def context_of(state: SessionState, place: Place) -> Context:
    """What names in a definition mean there."""

    def verifier(password: str) -> str:
        if read_verifier(password) is not None:
            return password  # whoever says it has made it, or dumped it elsewhere
        return str(make_verifier(password, secrets.token_bytes(SALT_BYTES)))

    def number() -> int:
        return state.tools.sequences.take(0)[1]

    session = state.catalog.role(state.parameters.value(SESSION) or "")
    strategy, step, directory = (
        state.parameters.shown(f"freecloud.default_{name}") for name in ("sharding", "shard_step", "shard_map")
    )
    sharding = DefaultSharding(strategy, int(step), directory)
    return Context(
        place.database,
        place.role,
        number,
        verifier,
        place.search_path,
        session,
        place.settings,
        [],
        sharding,
        state.parameters,
    )


async def _carry_out(state: SessionState, transaction: Transaction, planned: Planned, place: Place) -> str:
    rows = {}
    for step in planned.steps:
        if isinstance(step, Verify) and step.is_early:
            _require_unwritten(transaction, planned)
            await verify(state, transaction, step, place)
        elif isinstance(step, Convert) and isinstance(into := dict(planned.changes)[step.table], Table):
            rows[step.table] = await converted(transaction, step, into, place)
    transaction.define(planned.changes)
    for oid in planned.emptied:
        transaction.empty(transaction.catalog.table(oid))
    transaction.restart(planned.restarted)
    tag = planned.tag
    for step in planned.steps:
        if isinstance(step, Convert):
            transaction.write(transaction.catalog.table(step.table), rows[step.table])
        elif isinstance(step, Fill):
            await require_room(transaction, step.table)
            count = await fill(state, transaction, step, place)
            tag = f"SELECT {count}" if tag == "CREATE TABLE AS" else tag
        elif isinstance(step, Populate):
            count = await populate(state, transaction, step.table)
            tag = f"SELECT {count}" if tag.startswith("CREATE") else tag
        elif isinstance(step, Verify) and not step.is_early:
            await verify(state, transaction, step, place)
    await keep_referenced_rows(transaction, planned)
    return tag


def _require_unwritten(transaction: Transaction, planned: Planned) -> None:
    """Refuse a new directory after writes: the rows that they hide from the check still lie in the old shards."""
    for oid, _ in planned.changes:
        if isinstance(table := transaction.stored.find(oid), ShardedTable) and transaction.tools.overlay.has_written(
            oid
        ):
            what = f'cannot change shard_map of table "{table.name}" in a transaction that has changed its rows'
            raise SqlError("55006", what, hint="Commit the changes first.")


async def verify(state: SessionState, transaction: Transaction, step: Verify, place: Place) -> None:
    """Raise what the step says if there is a row that breaks a rule."""
    plan = make_plan(step.query, (), transaction.catalog, place)
    assert plan.read is not None and plan.columns is not None, "it is a query"
    read, tools = plan.read, state.tools
    if step.refusal.sqlstate == "23503":
        name = step.refusal.fields.get("n", "")
        await tools.runner.run(partial(index_referenced, tools.overlay, transaction.catalog, plan.relations_read, name))
    row = await state.tools.runner.run(lambda: next(state.tools.connection.run(read), None))
    if row is None:
        return
    texts = [
        "null" if value is None else codec_of(column.type).write_text(value, column.typmod, place.settings)
        for value, column in zip(row, plan.columns, strict=True)
    ]
    refusal = step.refusal
    detail = f"Key ({step.key})=({', '.join(texts)}) {step.wrong}" if step.wrong else refusal.detail
    raise SqlError(refusal.sqlstate, refusal.what, detail=detail, hint=refusal.hint, fields=refusal.fields)
