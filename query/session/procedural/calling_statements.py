"""Executes a statement that calls user-defined functions.

A function first runs inline, inside SQLite's callback, where it can only read. If it has to write or wait, the
statement is abandoned and the session makes the call: after the query if the call is a whole result column, else
between two attempts of the statement (see `query.routines.journal`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

import msgpack

from mesh.dataclass import dataclass
from query.bound.routine_calls import decode_shape
from query.errors import SqlError, unsupported
from query.execution.planning.plans import Plan, StalePlan
from query.execution.uncommitted.overlay import tables_of
from query.parse import tree
from query.prepared import Row
from query.routines.host import Result
from query.routines.journal import Journal
from query.types import Value

if TYPE_CHECKING:
    from query.session.procedural.routine_host import RoutineHost

RESTARTS_MAX = 1000
"""The most restarts of one statement for function calls that write or wait. Each attempt replays all earlier calls."""

OLD_PLANS_MAX = 20

MOVE_IT = "Call the function as a whole column of a SELECT, or in a loop of a DO block."


class NeedsSession(Exception):
    """Raised when a user-defined function must write or wait, which it cannot do inside a SQLite callback.

    The call has had no effect, and the session repeats it outside SQLite.
    """

    def __init__(self, shape: Value = None, arguments: Sequence[Value] = ()) -> None:
        super().__init__()
        self.shape, self.arguments = shape, arguments


@dataclass(frozen=True, slots=True)
class ForbiddenReads:
    """Tables and columns that a user-defined function may not read, because its calling statement changes them.

    The function would see different data than in PostgreSQL, so such a read is rejected as unsupported.
    """

    tables: frozenset[int]
    columns: frozenset[int] | None  # None: any
    what: str

    def refuse(self, plan: Plan) -> None:
        for text in (part.does.text for part in plan.parts):
            if self.tables & tables_of(text) and (
                self.columns is None or any(f".c{number}" in text for number in self.columns)
            ):
                raise unsupported(self.what)


class CallingStatement:
    """One execution of a statement that calls user-defined functions.

    Args:
        host: The session's host of procedural code.
        plan: Returns the plan and its inputs for the current catalog.
        run: Executes a plan once.
    """

    def __init__(
        self,
        host: RoutineHost,
        plan: Callable[[], Awaitable[tuple[Plan, Sequence[Value]]]],
        run: Callable[[Plan, Sequence[Value]], Awaitable[Result]],
    ) -> None:
        self._host, self._state = host, host.state
        self._make_plan, self._run = plan, run
        self.journal = Journal()
        self._plan = Plan(None)
        self._notices = len(self._state.notices)
        self._restarts = 0
        self._written: frozenset[int] = frozenset()
        self._called: set[Value] = set()

    @property
    def is_expression(self) -> bool:
        """Whether the statement is a SELECT without FROM."""
        return self._plan.read is not None and " FROM " not in self._plan.read.text

    def restart(self) -> None:
        """Prepare to rerun the statement: rewind the log that replays its function calls, and drop its NOTICEs."""
        self.journal.restart()
        self._called.clear()
        del self._state.notices[self._notices :]

    def hidden_from(self, shape: Value) -> ForbiddenReads | None:
        """Record a call of a user-defined function, and return the tables that it may not read, or None.

        The calling statement changes those tables, and the function would see different rows than in PostgreSQL.
        """
        if not decode_shape(shape).is_volatile:
            what = "calling a STABLE function on a table that another function in the statement has changed"
            return ForbiddenReads(self._written, None, what) if self._written else None
        change, is_repeated = self._plan.change, shape in self._called
        self._called.add(shape)
        if change is None or not is_repeated or _inserts_one_row(self._plan.statement):
            return None
        what = "calling a volatile function that reads the table being changed for more than one row"
        return ForbiddenReads(frozenset((change.table,)), change.changed if change.kind == "update" else None, what)

    async def result(self, limit: int | None = None) -> Result:
        """Execute the statement and return its result, restarting it when a called function must write or wait."""
        transaction, overlay = self._state.own_transaction(), self._state.tools.overlay
        replay = self._state.tools.runner.replay
        is_deferred, old_plans, kept_calls = False, 0, replay.position
        while True:
            self._plan, inputs = await self._make_plan()
            deferred, version = self._plan.deferred, overlay.version
            self.restart()
            replay.position = kept_calls
            try:
                found = await self._run(deferred[0] if is_deferred and deferred else self._plan, inputs)
            except StalePlan:
                if (old_plans := old_plans + 1) == OLD_PLANS_MAX:
                    raise
                self._state.stored_catalog()
            except NeedsSession as call:
                overlay.undo(version)
                transaction.timing.undo(version)
                if deferred and not is_deferred and not self._restarts:
                    is_deferred = True
                    transaction.give_back()
                else:
                    transaction.taken.clear()  # the journal has these values
                    await self._call_between(call)
                    kept_calls = replay.position
            else:
                if not self.journal.has_replayed_writes():
                    raise SqlError("40001", "could not serialize access due to concurrent update")
                return await self._call_after(found, deferred[1], limit) if is_deferred and deferred else found

    async def _call_after(self, found: Result, places: Sequence[int], limit: int | None) -> Result:
        rows: list[Row] = []
        for row in found.rows[:limit]:
            values = list(row)
            for place in places:
                shape, *arguments = msgpack.unpackb(row[place])
                value = await self._host.call_in_session(shape, arguments, None)
                assert not isinstance(value, list), "a column has one value"
                values[place] = value
            rows.append(tuple(values))
        return Result(self._plan.columns, rows, len(rows), found.tag)

    async def _call_between(self, call: NeedsSession) -> None:
        self._restarts += 1
        if self._restarts > RESTARTS_MAX or self.journal.is_full:
            what = "calling a function that writes or waits for so many rows in this position is not supported"
            raise SqlError("0A000", what, hint=MOVE_IT)
        self.journal.keep()
        overlay, catalog = self._state.tools.overlay, self._state.catalog
        version = overlay.version
        result = await self._host.call_in_session(call.shape, call.arguments, self._host.last_hidden)
        self._notices = len(self._state.notices)
        written = {row[0] for row in overlay.rows_behind(version)} if overlay.version != version else set()
        written |= {
            each.oid for each in overlay.tables if (shown := overlay.shown(each.oid)) and shown.emptied > version
        }
        self._written |= written
        has_defined = self._state.catalog is not catalog and self._state.catalog.changes > 0
        self.journal.add(call.shape, call.arguments, result, has_written=bool(written) or has_defined)
        for does in (part.does for part in self._plan.parts):
            if written & tables_of(does.text) or (has_defined and does.system):
                what = "calling a function that changes a table which its statement reads is not supported here"
                raise SqlError("0A000", what, hint=MOVE_IT)


def _inserts_one_row(statement: object) -> bool:
    if not isinstance(statement, tree.Insert):
        return False
    body = None if statement.source is None else statement.source.body
    return body is None or (isinstance(body, tree.Values) and len(body.rows) == 1)
