"""The session object, which prepares statements and executes or dispatches them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, MutableMapping, Sequence
from functools import partial
from math import inf
from weakref import ref

import trio

from mesh.errors import OutcomeUnknown
from query.backend import Notice, Tell, TransactionStatus
from query.catalog.catalog import Catalog
from query.catalog.privileges import require_all
from query.context.cursor import Cursor
from query.context.settings import Settings
from query.copying.transfer import ROWS_IN
from query.errors import SqlError, aborted
from query.execution.planning.invalidation import is_affected, is_outdated
from query.execution.planning.plans import SHORT_TEXT, Plan, PreparedStatement, StalePlan, understand
from query.execution.reading.portals import StreamingResult, carried_out
from query.execution.runner import NeedsWorker
from query.execution.sequence.calls import ASKING
from query.execution.transaction import Transaction
from query.parse.command_tree import AboutTables, Copy, Fetch
from query.parse.definition_tree import Definition
from query.parse.routine_tree import Do
from query.parse.statement import is_one, parse, split
from query.prepared import Execution, Prepared, Row
from query.session.config import set_commands
from query.session.config.read_levels import NEWEST, see
from query.session.dispatch import commands, confirmed_reads, fast_path, offload, trial_runs
from query.session.dispatch.described_types import made_sure
from query.session.dispatch.queries import open_reading, read_asking
from query.session.dispatch.retries import TRIES_MAX, execute_within
from query.session.state import Arguments, SessionState, now_us
from query.session.utility import cursors, transactions
from query.shards.writing.involvement import is_involved
from query.types import Value

BARRIER_S = 10.0

NOT_THERE = ("42", "3F", "22")
"""The SQLSTATE classes of errors that may only mean that this node has not yet applied another node's DDL."""


class SqlSession:
    """One client's SQL session, created by `Sessions`; implements `query.backend.Session`."""

    copied_together = ROWS_IN
    """The number of COPY rows that are inserted as one batch (`as_one`)."""

    def __init__(self, state: SessionState) -> None:
        self.state = state
        self._is_confirmed = False
        self._reported: Mapping[str, str] = {}
        self._end: Callable[[SqlError | None], None] | None = None
        state.connection.make_host = partial(commands.new_host, ref(self))

    @property
    def standing(self) -> TransactionStatus:
        return self.state.standing

    @property
    def settings(self) -> Settings:
        return self.state.settings

    @property
    def process_number(self) -> int:
        return self.state.process_number

    @property
    def statements(self) -> MutableMapping[str, Prepared]:
        return self.state.statements

    @property
    def cursors(self) -> Mapping[str, Cursor]:
        return self.state.cursors

    def as_cursor(self, name: str, prepared: Prepared, rows: Execution) -> Execution | None:
        assert isinstance(prepared, PreparedStatement), "this session has made it"
        return cursors.as_cursor(self.state, name, prepared, rows)

    def close_cursor(self, name: str) -> None:
        if (cursor := self.state.cursors.pop(name, None)) is not None:
            cursor.close()

    # --- preparation --------------------------------------------------------------------------------------------

    def _forget_cancel(self) -> None:
        """Discard a cancel request that came too late for the last statement, so that it does not hit the next."""
        if not self.state.is_active:
            self.state.tools.runner.begin_statement()

    async def split(self, script: str) -> Sequence[str]:
        state = self.state
        self._forget_cancel()
        if "\\" in script and state.parameters.value("standard_conforming_strings") == "off":
            script = set_commands.in_standard_form(state, script)
        if len(script) > SHORT_TEXT and is_one(script):
            return [script]
        return await understand(script, partial(split, script), state.tools.runner)

    def may_end(self, prepared: Prepared) -> bool:
        statement = parse(prepared.text)
        return statement is None or isinstance(statement, commands.ENDS)

    async def prepare(self, text: str, parameter_types: Sequence[int]) -> Prepared:
        state = self.state
        if state.standing is TransactionStatus.FAILED:
            statement = parse(text)
            if statement is not None and not isinstance(statement, commands.ENDS):
                raise aborted()
        self._forget_cancel()
        before = state.shared.catalogs.newest if state.transaction is None else state.transaction.catalog
        try:
            return await self.understood(text, parameter_types)
        except SqlError as error:
            self._raise_unknown()
            if (
                error.sqlstate[:2] not in NOT_THERE
                or error.sqlstate == "42601"
                or state.standing is TransactionStatus.FAILED
            ):
                raise
            if state.bearings.read_level not in NEWEST:
                raise
            await self._see_newest()
            state.tools.runner.refuse_cancelled()
            if before is not None and state.catalog.version == before.version:
                raise
        return await self.understood(text, parameter_types)

    async def parsed(self, prepared: Prepared, *, is_kept: bool) -> Prepared:
        assert isinstance(prepared, PreparedStatement), "this session has made it"
        if is_kept:
            return await made_sure(self, prepared)
        prepared.is_unsure = True
        return prepared

    async def prepare_within(self, text: str, parameter_types: Sequence[int]) -> Prepared:
        """Prepare a statement embedded in the current one, with error positions relative to the outer text."""
        try:
            return await self.prepare(text, parameter_types)
        except SqlError as error:
            error.position += self.state.statement.find(text) if error.position else 0
            raise

    async def _see_newest(self) -> None:
        """Wait for a read barrier, so that the session sees DDL committed through other nodes."""
        state = self.state
        await state.shared.access.read_barrier(deadline=trio.current_time() + BARRIER_S)
        if state.transaction is not None:
            state.transaction.know(state.stored_catalog())

    async def understood(self, text: str, parameter_types: Sequence[int]) -> Prepared:
        """Prepare a statement against this node's catalog, without catching up with the leader if a name is unknown."""
        state = self.state
        if (elsewhere := await offload.understood(state, text, parameter_types)) is not None:
            return elsewhere
        catalog = state.catalog
        place = state.place(catalog)
        plan = await state.shared.planner.plan(text, parameter_types, catalog, place, state.tools.runner)
        if (plan.parameters or plan.columns) and state.learn_definitions():  # the client will rely on these types
            catalog, place = state.catalog, state.place(state.catalog)
            plan = await state.shared.planner.plan(text, parameter_types, catalog, place, state.tools.runner)
        state.notices += plan.notices
        prepared = PreparedStatement(text, tuple(parameter_types), plan, catalog, place)
        if plan.read is None and plan.change is None:
            prepared.columns = commands.columns_of(state, plan.statement)
            prepared.is_binary = isinstance(plan.statement, Fetch) and state.cursors[plan.statement.cursor].binary
            if "$" in text and (query := commands.within(plan.statement)):
                inner = await made_sure(self, await self.prepare(query, parameter_types))
                prepared.parameter_types = inner.parameter_types
        return prepared

    async def current_plan(self, prepared: PreparedStatement) -> Plan:
        return await self._plan(prepared, self.state.catalog)

    async def _plan(self, prepared: PreparedStatement, catalog: Catalog) -> Plan:
        """Return a prepared statement's plan, replanning it if the catalog or the settings have changed."""
        state = self.state
        place = state.place(catalog)
        if catalog is prepared.catalog and prepared.place is place:
            return prepared.plan
        if prepared.is_fixed:
            if place != prepared.place or is_affected(prepared.plan.privileges, prepared.catalog, catalog):
                raise StalePlan
            return prepared.plan
        plan = await state.shared.planner.anew(prepared, catalog, place, state.tools.runner)
        prepared.plan, prepared.catalog, prepared.place = plan, catalog, place
        return plan

    def is_old(self, prepared: Prepared) -> bool:
        state = self.state
        known = state.shared.catalogs.newest if state.transaction is None else state.transaction.catalog
        if known is not None and state.transaction is None:
            known = state.tools.temporary.over(known)
        return isinstance(prepared, PreparedStatement) and prepared.has_rows and prepared.catalog is not known

    async def renew(self, prepared: Prepared) -> None:
        assert isinstance(prepared, PreparedStatement), "this session has made it"
        self._raise_unknown()
        self._forget_cancel()
        await self._plan(prepared, self.state.catalog)

    def _raise_unknown(self) -> None:
        """If it is unknown whether the last statement's commit succeeded, raise the saved error that says so.

        It takes precedence over an error from replanning the statement, which would wrongly imply that nothing
        committed.
        """
        if isinstance(self.state.untold, OutcomeUnknown):
            raise self.state.untold

    # --- execution --------------------------------------------------------------------------------------------

    def rows_now(self, prepared: Prepared, parameters: Sequence[Value]) -> Sequence[Row] | None:
        assert isinstance(prepared, PreparedStatement), "this session has made it"
        return fast_path.rows_now(self.state, prepared, parameters)

    def rows_soon(
        self, prepared: Prepared, parameters: Sequence[Value], tell: Callable[[Sequence[Row] | None, bool], None]
    ) -> bool:
        assert isinstance(prepared, PreparedStatement), "this session has made it"
        return confirmed_reads.rows_soon(self.state, prepared, parameters, tell)

    def set_confirmed(self, is_confirmed: bool) -> None:
        self._is_confirmed = is_confirmed

    def done_now(self, prepared: Prepared, parameters: Sequence[Value], tell: Tell) -> str | None:
        assert isinstance(prepared, PreparedStatement), "this session has made it"
        return fast_path.done_now(self.state, prepared, parameters, tell)

    async def execute(self, prepared: Prepared, parameters: Sequence[Value], *, is_last: bool = False) -> Execution:
        assert isinstance(prepared, PreparedStatement), "this session has made it"
        state = self.state
        if state.is_nested:  # as for EXPLAIN ANALYZE in a function
            return await self._execute_any(prepared, parameters, is_last=False)
        if state.untold is not None:  # the fast path has already executed the statement
            error, state.untold = state.untold, None
            if isinstance(error, SqlError):
                state.fit_for_client(error, state.catalog)
            raise error
        state.statement, state.is_active = prepared.text, True
        state.tools.runner.begin_statement(hash(prepared.text) if prepared.has_rows else 0)
        try:
            execution = await self._execute_somewhere(prepared, parameters, is_last=is_last)
            await self._release_values()
            return execution
        except SqlError as error:
            await self._release_values()
            if state.connection.routines is not None:
                state.connection.routines.reset()
            state.fit_for_client(error, state.catalog)
            raise
        finally:
            state.is_active = False
            if state.advisory is not None:
                state.advisory.end_statement()

    async def _release_values(self) -> None:
        """Give back a statement's spare sequence values. The INSERTs of a COPY keep theirs until it ends."""
        transaction = self.state.transaction
        if transaction is None or transaction.timing.ahead is None:
            await self.state.tools.sequences.release_spare()

    async def as_one(self, insert: Callable[[], Awaitable[int]]) -> int:
        """Execute one batch of a COPY's INSERTs, and return the number of rows inserted."""
        return await insert()

    async def _execute_somewhere(
        self, prepared: PreparedStatement, parameters: Sequence[Value], *, is_last: bool
    ) -> Execution:
        """Execute a statement here and, if it proves slow, restart it in the worker process for long statements."""
        is_first = self.state.transaction is None
        try:
            return await self._execute_any(prepared, parameters, is_last=is_last)
        except NeedsWorker:
            if is_first and is_last:
                transactions.abandon(self.state)
        await self.state.tools.sequences.release_spare()  # the worker reserves its own
        if (given := await offload.executed(self.state, prepared, parameters, has_looked=True)) is not None:
            return given
        return await self._execute_any(prepared, parameters, is_last=is_last)

    async def _execute_any(
        self, prepared: PreparedStatement, parameters: Sequence[Value], *, is_last: bool
    ) -> Execution:
        state = self.state
        plan = prepared.plan  # may be outdated, but the kind of statement never changes
        if state.reading is not None and not isinstance(plan.statement, Fetch):
            await state.reading.keep(state.shared.access.spill)
        state.statement_us = state.statement_us if state.is_nested else now_us()
        if state.standing is TransactionStatus.FAILED and not isinstance(plan.statement, commands.ENDS):
            raise aborted()
        if plan.failure is not None:
            raise plan.failure.again()
        is_alone = is_last and state.standing is TransactionStatus.IDLE and state.transaction is None
        if prepared.is_away:
            if (given := await offload.execute_text(state, prepared, parameters, is_alone=is_alone)) is not None:
                return given
            plan = prepared.plan
        if plan.read is None and plan.change is None:
            return await self.command(prepared, Arguments(prepared.parameter_types, parameters, is_alone))
        state.tools.runner.may_leave = partial(offload.may_go, state, prepared, is_alone=is_alone)
        with state.tools.runner.one_deadline():
            if is_last and state.transaction is None and plan.is_simple_read:
                return await self._read(prepared, parameters)
            return await execute_within(self, prepared, parameters, state.own_transaction(), is_alone=is_alone)

    async def command(self, prepared: PreparedStatement, given: Arguments) -> Execution:
        state, statement = self.state, prepared.plan.statement
        asks = state.bearings.read_level in NEWEST and isinstance(statement, AboutTables | Copy)
        if asks or isinstance(statement, Definition | Do) or (isinstance(statement, Copy) and statement.is_from):
            await self._see_newest()
        if state.held is not None and commands.needs_rows(statement):
            await offload.fetch_held(state)
        changes = not isinstance(statement, commands.CHANGE_NOTHING)
        state.has_own |= changes
        try:
            return await commands.carry_out(self, statement, given)
        finally:
            state.has_own |= changes  # it may have begun a transaction, which BEGIN can still turn into a block

    async def _read(self, prepared: PreparedStatement, parameters: Sequence[Value]) -> Execution:
        """Execute a simple autocommit query without creating a transaction."""
        state = self.state
        is_leased = state.is_leased()
        if (result := await self._catch_up(prepared, parameters, is_leased=is_leased)) is not None:
            return result
        stored = state.known_catalog()
        for is_retry in range(TRIES_MAX):
            catalog = state.tools.temporary.over(stored)
            state.tools.overlay.follow(stored)
            found: StreamingResult | SqlError
            try:
                plan = await self._plan(prepared, catalog)
                require_all(catalog, state.place(catalog).role, plan.privileges)
                found = open_reading(state, plan, catalog, parameters)
                await found.begin(is_long=len(prepared.text) > SHORT_TEXT)
            except SqlError as error:
                found = error
            before, stored = stored, state.stored_catalog()
            if is_leased and not state.is_leased():
                is_leased = False
                await self._see_enough(prepared)
            elif stored is before or not is_outdated(prepared.plan, before, stored, was_current=is_retry > 0):
                if isinstance(found, SqlError):
                    raise found
                fast_path.note_short(state, prepared, plan, before)
                return found
        raise StalePlan

    async def _catch_up(
        self, prepared: PreparedStatement, parameters: Sequence[Value], *, is_leased: bool
    ) -> Execution | None:
        """Wait until this node is current enough. Return the statement's result if the fast path can then run it."""
        barrier = None if is_leased else partial(self._see_enough, prepared)
        rows = await fast_path.rows_after(self.state, prepared, parameters, barrier)
        return None if rows is None else carried_out(prepared.plan.tag(len(rows)), prepared.plan.columns, rows)

    async def _see_enough(self, prepared: PreparedStatement) -> None:
        """Wait until this node's replica is fresh enough for the statement and the session's read consistency level."""
        if self._is_confirmed:
            self._is_confirmed = False
            return
        state, deadline = self.state, trio.current_time() + BARRIER_S
        only_reads = prepared.plan.only_reads
        notice = await see(state.shared.access, state.bearings, only_reads=only_reads, deadline=deadline)
        if notice is not None:
            state.notices.append(notice)

    async def execute_once(
        self, prepared: PreparedStatement, parameters: Sequence[Value], transaction: Transaction, *, is_last: bool
    ) -> Execution:
        state = self.state
        is_leased = state.is_leased()
        if not is_leased and trial_runs.is_useful(state, prepared, transaction, is_last=is_last):
            async with trial_runs.caught_up_and_locked(state, prepared, parameters, transaction, is_last=is_last):
                return await self._execute_begun(prepared, parameters, transaction, is_last=is_last, is_leased=False)
        if (result := await self._catch_up(prepared, parameters, is_leased=is_leased)) is not None:
            return result
        if state.held is not None:
            await offload.mind_catalog(state)
        transaction.begin_statement(state.stored_catalog())
        return await self._execute_begun(prepared, parameters, transaction, is_last=is_last, is_leased=is_leased)

    async def _execute_begun(
        self,
        prepared: PreparedStatement,
        parameters: Sequence[Value],
        transaction: Transaction,
        *,
        is_last: bool,
        is_leased: bool,
    ) -> Execution:
        """Execute a statement that its transaction has begun, after a read barrier or under a read lease."""
        state = self.state
        plan = await self._plan(prepared, transaction.catalog)
        if plan.calls_routines and not prepared.is_fixed:
            return await commands.host_of(state).execute_calling(prepared, parameters, is_last=is_last)
        state.connection.begin(partial(state.moment, state.statement_us))
        state.require(transaction, plan.privileges)
        transaction.note_read(plan)
        transaction.holder.note(plan)
        if state.held is not None and (given := await offload.beside_held(state, prepared, parameters)) is not None:
            return given
        is_asking = plan.read is not None and any(name.startswith(ASKING) for name in plan.read.functions)
        is_asking |= plan.calls_routines
        if (is_asking or not plan.only_reads) and is_involved(plan, transaction.catalog):
            transaction.registration.begin()  # a plain query registers only while its rows are read
            state.connection.shards.wants_whole_rows = True
        if plan.read is None or plan.steps:
            done, returned = await transaction.carry_out(plan, tuple(parameters), is_last=is_last)
            if is_last:
                prediction = state.tools.sequences.correctable
                await self.finish()
                returned = returned if prediction is None else prediction.corrected(returned)
            return carried_out(plan.tag(done), plan.columns, returned)
        if is_asking:
            return await read_asking(state, plan, parameters, transaction)
        reading = open_reading(state, plan, transaction.catalog, parameters)
        with transaction.planned():
            await reading.begin(is_long=len(prepared.text) > SHORT_TEXT)
        if is_leased and not transaction.has_snapshot and not state.is_leased():
            raise StalePlan  # the read lease expired: restart with a read barrier
        if transaction.catalog is transaction.stored:
            fast_path.note_short(state, prepared, plan, transaction.stored)
        return reading

    # --- between statements -------------------------------------------------------------------------------------

    async def finish(self) -> None:
        await transactions.finish(self.state)
        await self._release_values()  # deferred triggers may have reserved some

    def fail(self) -> None:
        transactions.fail(self.state)
        self.state.tools.sequences.end_statement()

    def statement_s_max(self) -> float:
        reading = self.state.reading
        return inf if reading is None or reading.is_over else self.state.bearings.limit_s

    def idle_s_max(self) -> float:
        state = self.state
        if state.standing is TransactionStatus.IDLE:
            return state.bearings.quiet_s
        holds = state.transaction is not None and state.transaction.has_snapshot
        return min(state.bearings.open_quiet_s, state.shared.limits.idle_snapshot_s if holds else inf)

    def idle_behind(self) -> int | None:
        state = self.state
        is_idle = state.standing is not TransactionStatus.IDLE and not state.is_active
        return state.statement_us if is_idle and state.bearings.is_watched else None

    def take_notices(self) -> Sequence[Notice]:
        return set_commands.take_notices(self.state)

    def take_reports(self) -> Sequence[tuple[str, str]]:
        now = self.state.bearings.reported
        if now is self._reported:
            return ()
        news = [(name, text) for name, text in now.items() if self._reported.get(name) != text]
        self._reported = now
        return news

    # --- cancelling and closing ---------------------------------------------------------------------------------

    def cancel(self) -> None:
        self.state.tools.runner.cancel()
        fast_path.wait_no_more(self.state)
        if self.state.away is not None:
            self.state.away.cancel()
        if self.state.held is not None:
            self.state.held.cancel()

    def end_by(self, end: Callable[[SqlError | None], None]) -> None:
        self._end = end

    def end(self, why: SqlError | None = None) -> None:
        """Cancel any running statement and terminate the session, notifying its client."""
        self.cancel()
        if self._end is not None:
            self._end(why)

    async def close(self) -> None:
        state = self.state
        transactions.abandon(state)
        cursors.end(state, all_of_them=True)
        fast_path.forget(state)
        if state.advisory is not None:
            state.advisory.discard()
        state.shared.known.pop(state.process_number, None)
        state.connection.close()
