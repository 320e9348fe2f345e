"""A session's SQLite connection, on which PostgreSQL's functions are registered at first use."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, NoReturn

import apsw
import msgpack

from query.bound.routine_calls import DEFERRED_CALL, IN_SQLITE
from query.bound.volatile import VOLATILE
from query.catalog.definitions import Column
from query.context import interrupts
from query.context.settings import StatementContext
from query.emit.functions import Functions, InnerQuery, RequiredFunction, ZippedFunctions, sql_name
from query.emit.queries import EmittedQuery
from query.errors import SqlError, unsupported
from query.execution.reading.row_functions import RowFunction
from query.execution.reading.system_tables import SystemTable, add_system_table
from query.execution.uncommitted.overlay import Overlay, tables_of
from query.functions.library import Accumulator, Aggregate, Rows, Scalar
from query.shards.writing.involvement import sharded_tables
from query.store import equal_values
from query.store.columns import compared
from query.types import Value

if TYPE_CHECKING:
    from query.access import Access
    from query.execution.runner import Runner
    from query.routines.host import SessionHost
    from query.shards.reading.tables import ShardedReads

Row = tuple[Value, ...]

SESSION_READERS = ("currval_oid", "lastval", "show_config_by_name", "show_config_by_name_missing_ok")
"""Their results change when a function that the same statement calls changes the session."""

VOLATILE_NAMES = frozenset(map(sql_name, (*VOLATILE, "lock_row", *SESSION_READERS)))
SET_CONFIG = sql_name("set_config_by_name")
RANDOM_UUID = sql_name("gen_random_uuid")

Defined = tuple[tuple[str, int, int], ...]


class Connection:
    """Wraps a session's SQLite connection, adding PostgreSQL's functions and system tables.

    Args:
        connection: A connection from `query.access.Access.connect`. This object takes ownership.
    """

    def __init__(self, connection: apsw.Connection) -> None:
        self.sqlite = connection
        connection.pragma("case_sensitive_like", True)
        equal_values.provide(connection)
        self._moment: StatementContext | None = StatementContext()
        self._make_moment: Callable[[], StatementContext] = StatementContext
        self.show: Callable[[str], None] = lambda text: None
        """Called with each statement's SQL before it runs, to make the transaction's own changes visible to it."""
        self.make_host: Callable[[], SessionHost] | None = None
        self.routines: SessionHost | None = None
        """The session's host of user-defined code, once it has run any."""
        self.is_calling = False
        """A user-defined function is running inside a statement."""
        self.is_trial = False
        """The statement runs only to find its locks; see `query.session.dispatch.trial_runs`."""
        self.trial_uuids: deque[Value] = deque()
        """The random UUIDs of that run. The real run gets the same ones, so that it needs the same key locks."""
        self._known: set[str] = set()
        self._given: list[Sequence[Row]] = []  # from `cursor_over` to its virtual table
        self._session: tuple[Access, Overlay, Runner] | None = None

    def serve(self, access: Access, overlay: Overlay, runner: Runner) -> None:
        """Attach this SQLite connection to a session, so that queries see its uncommitted rows and can read shards.

        Without a session, sharded tables show only the recently changed rows that every node stores.
        """
        self._session = access, overlay, runner
        self.show = overlay.see

    def host(self) -> SessionHost:
        """Return the object that runs the session's user-defined functions, triggers and DO blocks."""
        if self.routines is None:
            if self.make_host is None:
                raise unsupported("calling a user-defined function here")
            self.routines = self.make_host()
        return self.routines

    @property
    def shards(self) -> ShardedReads:
        """The session's access to sharded tables, which is set up on first use."""
        assert self._session is not None, "only a session reads sharded tables"
        access, overlay, runner = self._session
        if overlay.shards is None:
            from query.shards.reading.tables import ShardedReads

            overlay.shards = ShardedReads(self.sqlite, access, overlay, runner)
        return overlay.shards

    def _sharded(self) -> frozenset[int]:
        """Return the oids of the sharded tables, which SQLite reads through virtual tables."""
        stored = None if self._session is None else self._session[1].stored
        return frozenset() if stored is None else sharded_tables(stored)

    def committed(self, table: int) -> str:
        """Return the name under which SQL reads a table without the transaction's changes."""
        if table not in self._sharded():
            return f"store.t{table}"
        self.shards.declare([table])
        return f"main.s{table}"

    def compared(self, table: int, column: Column) -> str:
        """Return the SQLite expression to use for a column in comparisons, so that an index or shard lookup applies."""
        text = compared(column, name := f"c{column.number}")
        return f"k{column.number}" if text != name and table in self._sharded() else text

    def begin(self, moment: Callable[[], StatementContext]) -> None:
        """Start a statement. `moment` builds its settings, role and timestamps, but only if a SQL function asks."""
        self._moment, self._make_moment = None, moment

    @contextmanager
    def other_moment(self, moment: Callable[[], StatementContext]) -> Iterator[None]:
        """Give SQL functions a nested statement's settings, role and timestamps until the `with` block exits."""
        before = self._moment, self._make_moment
        self.begin(moment)
        try:
            yield
        finally:
            self._moment, self._make_moment = before

    @property
    def moment(self) -> StatementContext:
        """The current statement's context for SQL functions: settings, role and timestamps."""
        if self._moment is None:
            self._moment = self._make_moment()
        return self._moment

    def run(self, written: EmittedQuery, inputs: Sequence[Value] = ()) -> apsw.Cursor:
        """Register the functions that a translated statement needs, run it, and return its cursor."""
        self.provide(written.functions, written.system)
        return self.execute(written.text, tuple(inputs[: written.inputs]))

    def execute(self, text: str, inputs: Sequence[Value] = ()) -> apsw.Cursor:
        """Execute SQLite SQL so that it sees the transaction's own changes and any sharded tables that it names."""
        interrupts.check()
        if self.routines is not None and (rows := self.routines.found_rows(text)) is not None:
            return self.cursor_over(rows)
        if IN_SQLITE in text and not self.is_calling:
            self.show_all()
        if SET_CONFIG in text and " FROM " in text and self._session is not None:
            self._session[2].require_thread()  # a later move to a thread would repeat the calls
        self.show(text)
        if (sharded := self._sharded()) and (named := sharded & tables_of(text)):
            self.shards.declare(named)
        return self.sqlite.execute(text, inputs)

    def cursor_over(self, rows: Sequence[Row]) -> apsw.Cursor:
        """Return a cursor that yields these rows."""
        width = len(rows[0]) if rows else 1
        if (name := f"pg_given_rows_{width}") not in self._known:
            RowFunction(self._given.pop, 0, width).register(self.sqlite, name)
            self._known.add(name)
        self._given[:] = [rows]
        return self.sqlite.execute(f"SELECT * FROM {name}")

    def show_all(self) -> None:
        """Set up the SQLite views of all changed or sharded tables, because a user-defined function may read any.

        This cannot wait for the call: SQLite aborts a running statement if the schema changes.
        """
        if self._session is not None:
            self.show(" ".join(f"t{table.oid}" for table in self._session[1].tables))
        if sharded := self._sharded():
            self.shards.declare(sharded)

    def changed_by(self, table: int) -> int:
        """Return the index of the last log entry that changed the table's rows, or 0 if none has."""
        row = self.sqlite.execute("SELECT entry FROM changed WHERE oid = ?", (table,)).fetchone()
        return int(row[0]) if row is not None and isinstance(row[0], int) else 0

    def provide(self, functions: Functions, system: Iterable[str]) -> None:
        """Register these functions and system tables with SQLite, unless they already are."""
        for name in system:
            self._show(name)
        for name, needed in functions.items():
            if name not in self._known:
                self._register(needed)
                self._known.add(name)

    def _show(self, name: str) -> None:
        """Register a system table with SQLite, unless it already is."""
        called = sql_name(name)
        if called not in self._known:
            add_system_table(self.sqlite, called, SystemTable(name, lambda: self.moment))
            self._known.add(called)

    def _register(self, needed: RequiredFunction) -> None:
        match needed.does:
            case Scalar():
                call = self._scalar(needed, needed.does)
                self.sqlite.create_scalar_function(needed.name, call, -1, deterministic=False)
            case Aggregate():
                self._register_aggregate(needed, needed.does)
            case Rows() | ZippedFunctions():
                self._row_function(needed).register(self.sqlite, needed.name)
            case InnerQuery():
                RowFunction(self._inner_rows, 2, needed.does.width).register(self.sqlite, needed.name)

    def _scalar(self, needed: RequiredFunction, does: Scalar) -> Callable[..., Any]:
        if needed.name.startswith(IN_SQLITE):
            return _pack if needed.name == sql_name(DEFERRED_CALL) else self._call_routine
        call, name = self._called(does, needed.types), needed.name
        if name not in VOLATILE_NAMES:
            return call
        if name == RANDOM_UUID:
            call = partial(self._random_uuid, call)
        return lambda *given: call(*given) if self.routines is None else self.routines.call_volatile(name, call, given)

    def _random_uuid(self, generate: Callable[[], Value]) -> Value:
        if self.is_trial:
            self.trial_uuids.append(generate())
            return self.trial_uuids[-1]
        return self.trial_uuids.popleft() if self.trial_uuids else generate()

    def _call_routine(self, *arguments: Value) -> Any:
        return self.host().call(*arguments)

    def _inner_rows(self, text: Value, packed: Value) -> Iterator[Row]:
        """Run a subquery as a separate SQLite statement, in the same snapshot as the outer one."""
        assert isinstance(text, str) and isinstance(packed, bytes), "written by the emitter"
        return self.sqlite.execute(text, msgpack.unpackb(packed))

    def _register_aggregate(self, needed: RequiredFunction, does: Aggregate) -> None:
        make = _group(needed, lambda: self.moment)
        if needed.framed:
            self.sqlite.create_window_function(needed.name, lambda: _Framed(make, strict=does.strict))
        else:
            # apsw tells SQLite when a window function raises. After a plain aggregate has raised, SQLite goes on, and
            # the next callback may lose the exception.
            self.sqlite.create_window_function(needed.name, lambda: _Grouped(make(), does, distinct=needed.distinct))

    def _called(self, does: Scalar | Rows, types: tuple[int, ...], defined: Defined = ()) -> Callable[..., Any]:
        """Wrap a function to pass it the statement context and argument types, if it needs them."""
        call: Callable[..., Any] = does.call
        if isinstance(does, Rows) and does.defined:
            return lambda *arguments: (
                None if does.strict and None in arguments else does.call(self.moment, defined, *arguments)
            )
        if does.typed:
            typed = call
            call = (
                (lambda moment, *arguments: typed(moment, types, *arguments))
                if does.momentary
                else (lambda *arguments: typed(types, *arguments))
            )
        if does.momentary:
            momentary = call
            call = lambda *arguments: momentary(self.moment, *arguments)  # noqa: E731
        return _with_safe_point(call, is_strict=does.strict)

    def _row_function(self, needed: RequiredFunction) -> RowFunction:
        call, width = self._rows_of(needed)
        if not needed.ordinality:
            return RowFunction(call, needed.arity, width)

        def numbered(*arguments: Value) -> Iterable[Row]:
            return ((*row, number) for number, row in enumerate(call(*arguments), 1))

        return RowFunction(numbered, needed.arity, width + 1)

    def _rows_of(self, needed: RequiredFunction) -> tuple[Callable[..., Iterable[Row]], int]:
        """Return the callable of a set-returning function, and its number of columns."""
        if isinstance(needed.does, ZippedFunctions):
            parts = [(*self._rows_of(part), part.arity) for part in needed.does.parts]
            return partial(_side_by_side, parts), sum(width for _, width, _ in parts)
        assert isinstance(needed.does, Rows), "nothing else gives rows"
        if needed.name.startswith(IN_SQLITE):
            return self._call_routine, len(needed.does.columns)
        call = self._called(needed.does, needed.types, needed.defined)
        return (lambda *arguments: call(*arguments) or ()), len(needed.defined or needed.does.columns)

    def last_value(self, sequence: int) -> int | None:
        """Return the last value that any node has reserved from a sequence, or None if the sequence is unused."""
        row = self.sqlite.execute("SELECT value FROM sequences WHERE oid = ? AND is_called", (sequence,)).fetchone()
        return row[0] if row is not None and isinstance(row[0], int) else None

    def size_bytes(self, relation: int) -> int | None:
        """Return the size of a table's or index's pages, or of the whole file for oid 0. None for an unknown oid."""
        if not relation:
            pragma = partial(self.sqlite.pragma, schema="store")
            return int(pragma("page_count") * pragma("page_size"))
        # Sum page by page, so that the scan of a large table can be cancelled.
        names = [f"{letter}{relation}" for letter in "tki"]
        row = self.sqlite.execute("SELECT sum(pgsize) FROM dbstat('store') WHERE name IN (?, ?, ?)", names).fetchone()
        return row[0] if row is not None and isinstance(row[0], int) else None

    def close(self) -> None:
        self.routines = None
        self.sqlite.close()


def _with_safe_point(function: Callable[..., Any], *, is_strict: bool) -> Callable[..., Any]:
    """Wrap a SQL function to check for a cancel or timeout after each call.

    SQLite's own check counts a call as one instruction, however long it takes.
    """

    def call(*arguments: Value) -> Any:
        if is_strict and None in arguments:
            return None
        result = function(*arguments)
        interrupts.check()
        return result

    return call


def _pack(*arguments: Value) -> bytes:
    packed: bytes = msgpack.packb(arguments)
    return packed


def _side_by_side(parts: Sequence[tuple[Callable[..., Iterable[Row]], int, int]], *arguments: Value) -> Iterator[Row]:
    """Zip the rows of several set-returning functions, padding the shorter results with NULLs."""
    found, start = [], 0
    for call, _, arity in parts:
        found.append(call(*arguments[start : start + arity]))
        start += arity
    for rows in zip_longest(*found):
        whole: list[Value] = []
        for row, (_, width, _) in zip(rows, parts, strict=True):
            whole += row if row is not None else [None] * width
        yield tuple(whole)


def _group(needed: RequiredFunction, moment: Callable[[], StatementContext]) -> Callable[[], Accumulator]:
    """Return a factory of an aggregate's per-group state, given the statement context and argument types if needed."""
    does = needed.does
    assert isinstance(does, Aggregate) and does.make is not None, "those without are text"
    factory = does.make

    def make() -> Accumulator:
        told: list[object] = [moment()] if does.momentary else []
        return factory(*told, needed.types) if does.typed else factory(*told)

    return make


class _Grouped:
    """Adapts an aggregate to SQLite's interface, skipping NULLs if it is strict and duplicates for DISTINCT."""

    def __init__(self, group: Accumulator, does: Aggregate, *, distinct: bool) -> None:
        self._group, self._strict = group, does.strict
        self._seen: set[Value] | None = set() if distinct else None
        self._error: SqlError | None = None

    def step(self, *arguments: Any) -> None:
        """Accumulate a row. An error is saved for `final`, which SQLite always calls."""
        interrupts.check()
        if self._error is None:
            try:
                self._take(*arguments)
            except SqlError as error:
                self._error = error

    def _take(self, *arguments: Value) -> None:
        if self._seen is not None:
            *given, key = arguments
            if key in self._seen:
                return
            self._seen.add(key)
            arguments = tuple(given)
        if not (self._strict and None in arguments):
            self._group.step(*arguments)

    def final(self) -> Value:
        if self._error is not None:
            raise self._error
        interrupts.check()  # SQLite also calls this to discard a group, whose result may take long
        return self._group.final()

    def inverse(self, *arguments: Any) -> NoReturn:
        raise AssertionError("an aggregate over a window is a `_Framed`")

    value = inverse


class _Framed:
    """Adapts an aggregate to a moving window frame, recomputing it after rows leave the frame."""

    def __init__(self, make: Callable[[], Accumulator], *, strict: bool) -> None:
        self._make, self._strict = make, strict
        self._rows: deque[Row | None] = deque()
        self._group: Accumulator | None = make()

    def step(self, *arguments: Any) -> None:
        interrupts.check()
        counts = not (self._strict and None in arguments)
        self._rows.append(arguments if counts else None)
        if counts and self._group is not None:
            self._group.step(*arguments)

    def inverse(self, *arguments: Any) -> None:
        self._rows.popleft()
        self._group = None

    def value(self) -> Value:
        interrupts.check()
        if self._group is None:
            self._group = self._make()
            for row in interrupts.checked(self._rows):
                if row is not None:
                    self._group.step(*row)
        return self._group.final()

    final = value
