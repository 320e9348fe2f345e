"""Runs the statements of a PL/pgSQL body."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from math import prod
from typing import Any

from query.errors import SqlError
from query.plpgsql import tree
from query.plpgsql.conditions import RaisedError, catches, is_catchable
from query.plpgsql.datums import Declared, row_datum, written_type
from query.plpgsql.frames import Frame, with_context
from query.plpgsql.raising import run_assert, run_raise, stacked_item
from query.plpgsql.results import Results
from query.resolution.types import format_type, type_of
from query.routines.host import Datum, Host, Result
from query.types import INT4, INT8, RECORD, TEXT
from query.values import array_form

Jump = tree.Exit | tree.Return | None
"""The statement that leaves the current list of statements, if any."""

CHANGES = ("INSERT", "UPDATE", "DELETE")

_callers: ContextVar[tuple[Frame, ...]] = ContextVar("plpgsql_callers", default=())
"""The running functions, innermost first."""


class Interpreter(Frame):
    """Executes the body of a PL/pgSQL function or DO block once. `returned` then holds the value of RETURN."""

    def __init__(self, host: Host, program: tree.Program, title: Callable[[], str], results: Results) -> None:
        super().__init__(host, program, title)
        self.results = results
        self.returned: Datum | None = None
        self._caught: SqlError | None = None

    async def run(self) -> None:
        """Run the body. The caller passes an error through `located`."""
        token = _callers.set((self, *_callers.get()))
        try:
            await self._block(self.program.block)
        finally:
            _callers.reset(token)
        self.line, self.activity = 0, ""

    def located(self, error: SqlError) -> SqlError:
        """Return an error with the place at which this function stopped. One that is raised again keeps its own."""
        return error if self.activity == _AGAIN else with_context(error, self.context_line())

    async def _body(self, statements: tree.Body) -> Jump:
        for statement in statements:
            name, run = _STATEMENTS[type(statement)]
            self.line, self.activity = statement.line, name
            if (jump := await run(self, statement)) is not None:
                return jump
        return None

    # --- blocks and branches ----------------------------------------------------------------------------------

    async def _block(self, block: tree.Block) -> Jump:
        for declaration in block.declarations:
            self.line, self.activity = declaration.line, "during statement block local variable initialization"
            type_ = self._declared(declaration)
            self.define(declaration.variable.slot, type_.null, type_)
            if declaration.default is not None:
                await self.assign(tree.Target(declaration.variable), await self.evaluate(declaration.default))
        jump = await (self._guarded(block) if block.handlers else self._body(block.body))
        return None if isinstance(jump, tree.Exit) and jump.level is block.names else jump

    def _declared(self, declaration: tree.Declaration) -> Declared:
        if declaration.built_in is not None:
            return Declared(*declaration.built_in)
        written = declaration.type
        if isinstance(written, tree.CopiedType) and written.source is not None:
            return self.types[written.source.slot]
        return written_type(written, self.host.context())

    async def _guarded(self, block: tree.Block) -> Jump:
        try:
            with self.host.subtransaction():
                return await self._body(block.body)
        except SqlError as error:
            handler = _handler_of(block, error)
            if handler is None:
                raise
            caught = self.located(error)
        if not isinstance(caught, RaisedError):
            self.host.fit_for_handler(caught)
        self.define(block.error_slot, Datum(TEXT, caught.sqlstate))
        self.define(block.error_slot + 1, Datum(TEXT, caught.what))
        outer, self._caught = self._caught, caught
        try:
            return await self._body(handler.body)
        finally:
            self._caught = outer

    async def _assign(self, statement: tree.Assign) -> None:
        await self.assign(statement.target, await self.evaluate(statement.value))

    async def _if(self, statement: tree.If) -> Jump:
        for condition, body in statement.branches:
            if await self.holds(condition):
                return await self._body(body)
        return await self._body(statement.otherwise)

    async def _case(self, statement: tree.Case) -> Jump:
        if statement.subject is not None:
            self.define(statement.subject.target.variable.slot, await self.evaluate(statement.subject.value))
        for condition, body in statement.branches:
            if await self.holds(condition):
                return await self._body(body)
        if statement.otherwise is None:
            raise SqlError("20000", "case not found", hint="CASE statement is missing ELSE part.")
        return await self._body(statement.otherwise)

    # --- loops ------------------------------------------------------------------------------------------------

    async def _iteration(self, loop: tree.Loop | tree.ForRange | tree.ForRows | tree.ForEach) -> Jump:
        """Run a loop's body once; a result other than None ends the loop."""
        activity = self.activity
        await self.host.check()
        jump = await self._body(loop.body)
        self.line, self.activity = loop.line, activity
        return None if isinstance(jump, tree.Exit) and jump.level is loop.names and jump.continues else jump

    async def _loop(self, loop: tree.Loop) -> Jump:
        jump = None
        if loop.condition is not None:
            self.activity = "at WHILE"
        while jump is None and (loop.condition is None or await self.holds(loop.condition)):
            jump = await self._iteration(loop)
        return _beyond(loop.names, jump)

    async def _bound(self, sql: tree.Sql, name: str) -> int:
        value = await self.integer(sql)
        if value is None:
            raise SqlError("22004", f"{name} of FOR loop cannot be null")
        return value

    async def _for_range(self, loop: tree.ForRange) -> Jump:
        first, last = await self._bound(loop.first, "lower bound"), await self._bound(loop.last, "upper bound")
        step = 1 if loop.step is None else await self._bound(loop.step, "BY value")
        if step <= 0:
            raise SqlError("22023", "BY value of FOR loop must be greater than zero")
        numbers = range(first, last - 1, -step) if loop.is_reverse else range(first, last + 1, step)
        jump = None
        for number in numbers:
            self.define(loop.variable.slot, Datum(INT4, number))
            if (jump := await self._iteration(loop)) is not None:
                break
        self.set_found(bool(numbers))
        return _beyond(loop.names, jump)

    async def _rows(self, query: tree.Sql | tree.Dynamic) -> Result:
        result = await self.execute(query)
        if result.columns is None:
            raise SqlError("42P11", f"cannot open {result.tag.rstrip(' 0123456789')} query as cursor")
        return result

    async def _for_rows(self, loop: tree.ForRows) -> Jump:
        if isinstance(loop.query, tree.Dynamic):
            self.activity = "at FOR over EXECUTE statement"
        result = await self._rows(loop.query)
        columns, jump = result.columns or (), None
        if not result.rows:
            await self.assign_row(loop.targets, row_datum(columns, None))
        for row in result.rows:
            await self.assign_row(loop.targets, row_datum(columns, row))
            if (jump := await self._iteration(loop)) is not None:
                break
        self.set_found(bool(result.rows))
        return _beyond(loop.names, jump)

    async def _for_each(self, loop: tree.ForEach) -> Jump:
        array = await self.evaluate(loop.array)
        first, jump, found = loop.targets[0], None, False
        takes_row = len(loop.targets) > 1 or self.is_row(loop.targets)
        takes_array = not takes_row and bool(type_of(self.read(first.variable, first.field).type).element)
        for item in _items(array, loop.slice, takes_array=takes_array):
            found = True
            await (
                self.assign_row(loop.targets, item) if takes_row and item.type == RECORD else self.assign(first, item)
            )
            if (jump := await self._iteration(loop)) is not None:
                break
        self.set_found(found)
        return _beyond(loop.names, jump)

    async def _exit(self, statement: tree.Exit) -> Jump:
        if statement.continues:
            self.activity = "at CONTINUE"
        return statement if statement.condition is None or await self.holds(statement.condition) else None

    # --- results ----------------------------------------------------------------------------------------------

    async def _return(self, statement: tree.Return) -> Jump:
        if statement.value is not None:
            self.returned = await self.evaluate(statement.value)
            self.results.check_composite(self.returned)
        return statement

    async def _return_next(self, statement: tree.ReturnNext) -> None:
        if statement.value is None:
            await self.results.add_outputs(self)
        else:
            value = await self.evaluate(statement.value)
            self.results.check_composite(value)
            await self.results.add_value(self, value)

    async def _return_query(self, statement: tree.ReturnQuery) -> None:
        result = await self._rows(statement.query)
        columns = result.columns or ()
        self.results.check_query(row_datum(columns, None))
        for row in result.rows:
            await self.host.check()
            await self.results.add_row(self, row_datum(columns, row))
        self.row_count = len(result.rows)
        self.set_found(bool(result.rows))

    # --- SQL --------------------------------------------------------------------------------------------------

    async def _perform(self, statement: tree.Perform) -> None:
        self.row_count = (await self.execute(statement.query)).count
        self.set_found(self.row_count > 0)

    async def _run(self, statement: tree.Run) -> None:
        into, is_static = statement.into, isinstance(statement.query, tree.Sql)
        if not is_static:
            self.activity = "at EXECUTE"
        result = await self.execute(statement.query, limit=None if into is None else 1 + into.is_strict)
        is_change = is_static and result.tag.startswith(CHANGES)
        self.row_count = result.count
        if is_static and (is_change or result.columns is not None):
            self.set_found(result.count > 0)
        if into is None:
            if is_static and result.columns is not None:
                hint = "If you want to discard the results of a SELECT, use PERFORM instead."
                is_select = result.tag.startswith("SELECT")
                raise SqlError("42601", "query has no destination for result data", hint=hint if is_select else "")
            return
        if result.columns is None:
            raise SqlError("42601", "INTO used with a command that cannot return data")
        if into.is_strict and not result.rows:
            raise SqlError("P0002", "query returned no rows")
        if (into.is_strict or is_change) and max(result.count, len(result.rows)) > 1:
            hint = "Make sure the query returns a single row, or use LIMIT 1." if is_static else ""
            raise SqlError("P0003", "query returned more than one row", hint=hint)
        await self.assign_row(into.targets, row_datum(result.columns, result.rows[0] if result.rows else None))

    # --- errors -----------------------------------------------------------------------------------------------

    async def _raise(self, statement: tree.Raise) -> None:
        if statement.level:
            await run_raise(self, statement)
        elif self._caught is None:
            raise SqlError("0Z002", "RAISE without parameters cannot be used outside an exception handler")
        else:
            self.activity = _AGAIN
            raise self._caught

    async def _diagnostics(self, statement: tree.Diagnostics) -> None:
        caught = self._caught
        if statement.is_stacked:
            self.activity = "at GET STACKED DIAGNOSTICS"
            if caught is None:
                raise SqlError("0Z002", "GET STACKED DIAGNOSTICS cannot be used outside an exception handler")
        for target, name in statement.items:
            if name == "row_count":
                await self.assign(target, Datum(INT8, self.row_count))
                continue
            lines = [self.context_line() if caught is None or name == "pg_context" else stacked_item(caught, name)]
            if name.endswith("_context"):
                lines += (caller.context_line() for caller in _callers.get()[1:])
            await self.assign(target, Datum(TEXT, "\n".join(lines)))


_AGAIN = "at RAISE of the caught error"

_STATEMENTS: dict[type, tuple[str, Callable[[Interpreter, Any], Awaitable[Jump]]]] = {
    tree.Block: ("at statement block", Interpreter._block),
    tree.Assign: ("at assignment", Interpreter._assign),
    tree.If: ("at IF", Interpreter._if),
    tree.Case: ("at CASE", Interpreter._case),
    tree.Loop: ("at LOOP", Interpreter._loop),
    tree.ForRange: ("at FOR with integer loop variable", Interpreter._for_range),
    tree.ForRows: ("at FOR over SELECT rows", Interpreter._for_rows),
    tree.ForEach: ("at FOREACH over array", Interpreter._for_each),
    tree.Exit: ("at EXIT", Interpreter._exit),
    tree.Return: ("at RETURN", Interpreter._return),
    tree.ReturnNext: ("at RETURN NEXT", Interpreter._return_next),
    tree.ReturnQuery: ("at RETURN QUERY", Interpreter._return_query),
    tree.Raise: ("at RAISE", Interpreter._raise),
    tree.Assert: ("at ASSERT", run_assert),
    tree.Run: ("at SQL statement", Interpreter._run),
    tree.Perform: ("at PERFORM", Interpreter._perform),
    tree.Diagnostics: ("at GET DIAGNOSTICS", Interpreter._diagnostics),
}


def _handler_of(block: tree.Block, error: SqlError) -> tree.Handler | None:
    if not is_catchable(error):
        return None
    return next((each for each in block.handlers if any(catches(one, error) for one in each.conditions)), None)


def _beyond(loop: tree.Namespace, jump: Jump) -> Jump:
    """Return the jump that continues outside a loop that has ended."""
    return None if isinstance(jump, tree.Exit) and jump.level is loop else jump


def _items(array: Datum, slice_: int, *, takes_array: bool) -> Iterator[Datum]:
    """Yield the elements of an array, or its slices of so many dimensions."""
    if array.value is None and array.fields is None:
        raise SqlError("22004", "FOREACH expression must not be null")
    element = type_of(array.type).element
    if not element:
        raise SqlError("42804", f"FOREACH expression must yield an array, not type {format_type(array.type)}")
    dimensions, elements = array_form.unpack(array.value)
    if slice_ > len(dimensions):
        raise SqlError("2202E", f"slice dimension ({slice_}) is out of the valid range 0..{len(dimensions)}")
    if slice_ and not takes_array:
        raise SqlError("42804", "FOREACH ... SLICE loop variable must be of an array type")
    if not slice_ and takes_array:
        raise SqlError("42804", "FOREACH loop variable must not be of an array type")
    if not slice_:
        yield from (Datum(element, value, array.typmod) for value in elements)
        return
    inner = dimensions[-slice_:]
    size = prod(length for _, length in inner)
    for start in range(0, len(elements), size):
        yield Datum(array.type, array_form.pack(inner, elements[start : start + size]), array.typmod)
