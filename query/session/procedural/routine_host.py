"""Lets user-defined functions, triggers and DO blocks run SQL in their session; implements `query.routines.host`."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

import trio
from outcome import Outcome, acapture

from query.backend import Notice, TransactionStatus
from query.bind.context import Context
from query.bound.routine_calls import decode_shape
from query.catalog.catalog import Catalog
from query.catalog.definitions import ROW_TYPE, Function
from query.context import interrupts
from query.context.settings import Settings
from query.emit.queries import EmittedQuery
from query.errors import SqlError, too_deep, unsupported
from query.execution.planning.nested_plans import NestedPlans, NoVariables
from query.execution.planning.plans import Plan, PreparedStatement, understand
from query.execution.reading.sqlite_errors import translated
from query.parse.routine_tree import Do
from query.prepared import Execution, Row
from query.routines.host import Datum, Result, Variables
from query.routines.invoking import Returned, invoke
from query.routines.rows import column_datum, converted_row, packed, row_datum
from query.routines.signatures import row_fields
from query.routines.sql_functions import statements_of
from query.session.config.modes import take_modes
from query.session.config.notice_levels import is_heard
from query.session.procedural import nested_statements
from query.session.procedural.calling_statements import CallingStatement, ForbiddenReads, NeedsSession
from query.session.procedural.routine_settings import note_settings, settings_of
from query.session.utility import cursors
from query.types import TEXT, UNKNOWN, Value

if TYPE_CHECKING:
    from query.session.session import SqlSession


DEPTH_MAX = 500
"""The maximum nesting depth of functions, triggers and DO blocks."""

INLINE_DEPTH_MAX = 8
"""The number of nested function calls that share one Python stack."""

INLINE_S = 0.25
"""The time limit of a call inside SQLite. A longer call restarts in the session, where it yields to other sessions."""

TURN_S = 0.0005
NOTICES_MAX = 10_000
"""The most notices per statement. They are buffered until it ends."""

SAVEPOINT = "\0"
"""The name of a subtransaction, which no client can write."""


class RoutineHost:
    """Executes statements for the functions, triggers and DO blocks of one session."""

    def __init__(self, session: SqlSession) -> None:
        self.session, self.state = session, session.state
        self._plans = NestedPlans()
        self._turn_ends = 0.0
        self._begin()

    def reset(self) -> None:
        self._begin()
        self.state.connection.is_calling = self.state.tools.overlay.is_query_open = False

    def _begin(self) -> None:
        self.current: CallingStatement | None = None
        self.last_hidden: ForbiddenReads | None = None
        self._hidden: ForbiddenReads | None = None
        self._depth = self._inline_depth = self.state.definers = 0
        self._inline_ends = 0.0
        self._may_write = True

    @property
    def catalog(self) -> Catalog:
        return self.state.catalog

    @property
    def settings(self) -> Settings:
        return self.state.settings.within(self.state.began_us)

    def context(self) -> Context:
        catalog = self.state.catalog
        return self.state.place(catalog).context(catalog)

    def fit_for_handler(self, error: SqlError) -> None:
        self.state.fit_for_client(error, self.state.catalog)

    def notice(self, notice: Notice) -> None:
        notices = self.state.notices
        if not is_heard(self.state.parameters, notice) or len(notices) > NOTICES_MAX:
            return
        if len(notices) == NOTICES_MAX:
            notice = Notice(
                "WARNING", "01000", f"the statement raised more than {NOTICES_MAX} notices; skipping the rest"
            )
        notices.append(notice)

    async def check(self) -> None:
        runner = self.state.tools.runner
        if self._inline_depth:
            interrupts.check()
            if time.monotonic() > self._inline_ends and self.current and not self.current.journal.is_full:
                raise NeedsSession
        elif time.monotonic() > self._turn_ends:
            await trio.lowlevel.checkpoint()
            runner.refuse_late()
            self._turn_ends = time.monotonic() + TURN_S

    # --- blocks -----------------------------------------------------------------------------------------------

    @contextmanager
    def statement(self) -> Iterator[None]:
        runner = self.state.tools.runner
        note_settings(self.state)
        runner.begin_nesting()
        with runner.one_deadline():
            yield

    @contextmanager
    def calling(self, function: Function | None) -> Iterator[None]:
        if self._depth >= DEPTH_MAX:
            hint = f"Functions and triggers can be nested {DEPTH_MAX} deep."
            raise SqlError("54001", "stack depth limit exceeded", hint=hint)
        state = self.state
        before = self._depth, self._may_write, state.definers
        self._depth += 1
        try:
            with ExitStack() as stack:
                if function is not None:
                    self._may_write = function.volatility == "v"
                    state.definers += function.security_definer
                    if function.security_definer or function.settings:
                        stack.enter_context(settings_of(state, function))
                yield
        finally:
            self._depth, self._may_write, state.definers = before

    @contextmanager
    def subtransaction(self) -> Iterator[None]:
        if self._inline_depth:  # nothing can be written
            yield
            return
        state, transaction = self.state, self.state.own_transaction()
        transaction.save(SAVEPOINT, state.parameters)
        try:
            yield
        except BaseException:
            state.set(transaction.roll_back_to(SAVEPOINT))
            take_modes(state)
            cursors.end_behind(state, transaction.savepoints[-1])
            raise
        finally:
            transaction.release(SAVEPOINT)

    @contextmanager
    def _nested(self) -> Iterator[None]:
        """Set up the session to run a function's own SQL, and restore the calling statement's state afterwards.

        That SQL runs as if inside a transaction block.
        """
        state, transaction = self.state, self.state.own_transaction()
        with self.statement(), state.connection.other_moment(partial(state.moment, state.statement_us)):
            before = self.current, state.standing, state.is_nested, transaction.taken, transaction.returned
            self.current, state.standing, state.is_nested, transaction.taken = None, TransactionStatus.OPEN, True, []
            try:
                yield
            finally:
                self.current, state.standing, state.is_nested, transaction.taken, transaction.returned = before

    # --- statements -------------------------------------------------------------------------------------------

    async def execute(self, text: str, variables: Variables | None = None, *, limit: int | None = None) -> Result:
        await self.check()
        plan = partial(self._plan, text, variables or NoVariables())
        if self._inline_depth:
            return self._execute_inline(*await plan(), limit)
        with self._nested():
            run = partial(nested_statements.execute, self, text, plan, limit)
            return await (run() if self._depth % INLINE_DEPTH_MAX or not self._depth else _on_new_stack(run))

    async def execute_calling(
        self, prepared: PreparedStatement, inputs: Sequence[Value], *, is_last: bool
    ) -> Execution:
        """Execute a client's statement that calls user-defined functions."""
        return await nested_statements.execute_calling(self, prepared, inputs, is_last=is_last)

    async def do(self, statement: Do, *, is_alone: bool) -> Execution:
        with self.statement():
            return await nested_statements.do(self, statement, is_alone=is_alone)

    async def execute_script(self, text: str, variables: Variables | None = None) -> Result:
        result = Result(None, (), 0, "")
        for statement in await self.understand(text, partial(statements_of.__wrapped__, text)):
            result = await self.execute(statement, variables)
        return result

    async def evaluate(self, expression: str, variables: Variables | None = None) -> Datum:
        result = await self.execute(f"SELECT {expression}", variables, limit=2)
        if result.columns is None or len(result.columns) != 1:
            raise SqlError("42601", f"query returned {len(result.columns or ())} columns")
        if len(result.rows) > 1:
            raise SqlError("21000", "query returned more than one row")
        (column,) = result.columns
        return column_datum(column, result.rows[0][0] if result.rows else None)

    async def convert(self, datum: Datum, type_: int, typmod: int = -1) -> Value:
        value = packed(datum)
        if value is None or (datum.type == type_ and datum.typmod == typmod):
            return value
        catalog = self.state.catalog
        if type_ >= ROW_TYPE:
            columns, mismatch = row_fields(catalog, type_), SqlError("42846", "cannot cast type record to a row type")
            return packed(row_datum(columns, await converted_row(self, datum, columns, mismatch)))
        datum = replace(datum, type=TEXT) if datum.type == UNKNOWN else datum
        query = self._plans.cast(datum, type_, typmod, catalog, self.state.place(catalog))
        job = partial(self.read, query, (value,), None)
        if self._inline_depth:
            return translated(job)[0][0]
        with self._nested():
            return (await self.state.tools.runner.run(job))[0][0]

    async def understand[T](self, text: str, job: Callable[[], T]) -> T:
        return job() if self._inline_depth else await understand(text, job, self.state.tools.runner)

    async def _plan(self, text: str, variables: Variables) -> tuple[Plan, Sequence[Value]]:
        catalog = self.state.catalog
        place = self.state.place(catalog)
        found = self._plans.cached(text, variables, catalog, place)
        if found is None:
            found = await self.understand(text, partial(self._plans.plan, text, variables, catalog, place))
        assert found is not None, "`plan` raises instead"
        plan = found[0]
        if plan.failure is not None:
            raise plan.failure.again()
        nested_statements.refuse_misplaced(plan, text, may_write=self._may_write)
        if self._hidden is not None and (plan.read or plan.change):
            self._hidden.refuse(plan)
        return found

    def read(self, query: EmittedQuery, inputs: Sequence[Value], limit: int | None) -> list[Row]:
        """Run a query for a function, trigger or DO block on the current thread, and return its rows."""
        state = self.state
        with state.connection.other_moment(partial(state.moment, state.statement_us)):
            cursor = state.connection.run(query, inputs)
            try:
                rows = list(islice(cursor, nested_statements.ROWS_MAX + 1 if limit is None else limit))
            finally:
                cursor.close(force=True)
        nested_statements.refuse_too_many(rows)
        return rows

    def _execute_inline(self, plan: Plan, inputs: Sequence[Value], limit: int | None) -> Result:
        if plan.read is None or not nested_statements.can_run_inline(plan):
            raise NeedsSession
        transaction = self.state.own_transaction()
        if plan.privileges:
            self.state.require(transaction, plan.privileges)
            transaction.note_read(plan)
            transaction.holder.note(plan)
        rows = translated(partial(self.read, plan.read, inputs, limit))
        return Result(plan.columns, rows, len(rows), plan.tag(len(rows)))

    # --- calls from a running statement -----------------------------------------------------------------------

    def restart(self) -> None:
        """Prepare to rerun the current statement: rewind the log that replays its function calls, and drop NOTICEs."""
        if self.current is not None:
            self.current.restart()

    @contextmanager
    def without_restarts(self) -> Iterator[None]:
        before, self.current = self.current, None
        try:
            yield
        finally:
            self.current = before

    def call_volatile(self, name: str, call: Callable[..., Value], arguments: Sequence[Value]) -> Value:
        """Call a volatile built-in function, recording the result so that a restarted statement gets the same one."""
        if self.current is None:
            return call(*arguments)
        if self._inline_depth:
            return self.current.with_values(partial(call, *arguments))
        return self.current.call_volatile(name, call, arguments)

    def found_rows(self, text: str) -> Sequence[Row] | None:
        return None if self.current is None or self._inline_depth else self.current.found_rows(text)

    def call(self, shape: Value, *arguments: Value) -> Returned:
        """Run a user-defined function that a running SQLite statement calls."""
        if self._inline_depth:
            if self._inline_depth >= INLINE_DEPTH_MAX and self.current is not None:
                raise NeedsSession
            return self._call_inline(shape, arguments)
        if self.current is None:
            return self.call_outermost(shape, arguments, None)
        return self.current.call(shape, arguments)

    def call_outermost(self, shape: Value, arguments: Sequence[Value], hidden: ForbiddenReads | None) -> Returned:
        """Call a function inside SQLite's callback. Raises `NeedsSession` if it has to write or wait."""
        state, transaction = self.state, self.state.own_transaction()
        if self._depth >= INLINE_DEPTH_MAX and self.current is not None and self.current.is_expression:
            self.last_hidden = hidden  # deep in a recursion, an inline attempt would most likely be wasted
            raise NeedsSession(shape, arguments)
        state.tools.runner.require_thread()
        connection, overlay = state.connection, state.tools.overlay
        notices, taken, before = len(state.notices), len(transaction.taken), (self._hidden, overlay.is_query_open)
        self._hidden, self._inline_ends = hidden or self._hidden, time.monotonic() + INLINE_S
        connection.is_calling = overlay.is_query_open = True
        try:
            return self._call_inline(shape, arguments)
        except RecursionError:
            raise too_deep() from None
        except NeedsSession as call:
            if self.current is None:
                name = self.catalog.function(decode_shape(shape).function).name
                raise unsupported(
                    f"calling function {name}, which writes or waits, in this kind of statement"
                ) from None
            del state.notices[notices:]
            while len(transaction.taken) > taken:
                _, value, values = transaction.taken.pop()
                values.appendleft(value)
            call.shape, call.arguments, self.last_hidden = shape, arguments, hidden
            raise
        finally:
            connection.is_calling = False
            self._hidden, overlay.is_query_open = before

    def _call_inline(self, shape: Value, arguments: Sequence[Value]) -> Returned:
        self._inline_depth += 1
        try:
            return _complete(invoke(self, decode_shape(shape), arguments))
        finally:
            self._inline_depth -= 1

    async def call_in_session(
        self, shape: Value, arguments: Sequence[Value], hidden: ForbiddenReads | None
    ) -> Returned:
        """Call a function while no SQLite statement is running, so that it can write and wait."""
        before, self._hidden = self._hidden, hidden or self._hidden
        if self.current is not None and self.current.can_pause:  # other sessions ran while the statement did
            self._turn_ends = time.monotonic() + TURN_S
        try:
            await self.check()
            with self._nested():
                return await invoke(self, decode_shape(shape), arguments)
        finally:
            self._hidden = before


def _complete[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to completion without an event loop, and return its result. It must never suspend."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    coroutine.close()
    raise AssertionError("an inline call has awaited something other than its host")


async def _on_new_stack[T](run: Callable[[], Awaitable[T]]) -> T:
    """Await `run` in a new task with a fresh stack, so that recursive SQL functions avoid Python's recursion limit."""
    outcomes: list[Outcome[T]] = []

    async def capture() -> None:
        outcomes.append(await acapture(run))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(capture)
    return outcomes.pop().unwrap()
