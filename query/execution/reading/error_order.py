"""Error-order emulation: give a query that fails on small tables the outcome that it has in PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import cached_property, partial
from itertools import islice

import apsw

from query.bind.context import Context
from query.bound.bound import BoundQuery
from query.catalog.catalog import Catalog
from query.context import interrupts
from query.emit.queries import EmittedQuery, Emitter, write_query
from query.errors import SqlError
from query.execution.connection import Connection, Row
from query.execution.reading.portals import FIRST_ROWS
from query.execution.reading.sqlite_errors import REFUSALS
from query.retrace.emulation import OF_A_VALUE, ROWS_MAX, lenient, retrace, tables_of, with_values
from query.retrace.values import Values
from query.types import Value


class ErrorOrderEmulation:
    """Runs one query and, only if it fails on small tables, evaluates it again in PostgreSQL's order.

    Args:
        written: The query's SQLite translation.
        context: Creates a context like the one in which the query was bound.
    """

    def __init__(self, query: BoundQuery, written: EmittedQuery, context: Callable[[Catalog], Context]) -> None:
        self._query, self._written, self._context = query, written, context

    @cached_property
    def _tables(self) -> set[int]:
        return tables_of(self._query)

    def rows(self, connection: Connection, catalog: Catalog, inputs: Sequence[Value]) -> Iterator[Row]:
        """Yield the query's rows, holding back the first few so that it can be rerun after an early error."""
        first: list[Row] = []
        try:
            # A traceback may keep this frame, and an open cursor in it would keep the session at an old state.
            with closing(connection.run(self._written, inputs)) as rows:
                first.extend(islice(rows, FIRST_ROWS))
                yield from first
                yield from rows
        except SqlError as error:
            is_unseen = len(first) < FIRST_ROWS
            try:
                again = self._instead_of(error, connection, catalog, inputs, may_begin=is_unseen)
            except SqlError:
                yield from first if is_unseen else ()
                raise
            yield from again

    def _instead_of(
        self, error: SqlError, connection: Connection, catalog: Catalog, inputs: Sequence[Value], *, may_begin: bool
    ) -> Iterator[Row]:
        """Handle a query's error in SQLite by re-evaluating the query in the order that PostgreSQL would use.

        Return its rows if that succeeds. Otherwise raise the error that PostgreSQL would hit first, or the original
        error if that is unknown.
        """
        if error.sqlstate.startswith(OF_A_VALUE) and self._tables:
            with _unless_refused(), self._standing_still(connection) as are_small:
                if are_small and self._retrace(connection, catalog, inputs) and may_begin:
                    return _run(connection, write_query(Emitter(catalog), lenient(self._query)), inputs)
        raise error

    def _retrace(self, connection: Connection, catalog: Catalog, inputs: Sequence[Value]) -> bool:
        query = with_values(self._query, inputs, self._context(catalog)) if inputs else self._query
        return query is not None and retrace(query, Values(catalog, partial(_run, connection)))

    @contextmanager
    def _standing_still(self, connection: Connection) -> Iterator[bool]:
        """Hold one snapshot during a `with` block that works out which error PostgreSQL would raise for the query.

        Yield whether the query's tables are small enough for that check.
        """
        are_large = " OR ".join(f"EXISTS (SELECT 1 FROM t{oid} LIMIT 1 OFFSET {ROWS_MAX})" for oid in self._tables)
        with closing(connection.execute(f"SELECT {are_large}")) as looking:
            yield not next(looking)[0]


@contextmanager
def _unless_refused() -> Iterator[None]:
    """Ignore SQLite's rejection of an internal query that works out which error PostgreSQL would raise.

    The client's query may still be valid, as when a table was dropped meanwhile. Errors listed in `REFUSALS` propagate.
    """
    try:
        yield
    except apsw.SQLError as error:
        if any(words in str(error) for words, _, _ in REFUSALS):
            raise


def _run(connection: Connection, written: EmittedQuery, inputs: Sequence[Value]) -> Iterator[Row]:
    """Run an internal query that emulates PostgreSQL's evaluation order, directly on SQLite.

    This skips the usual refresh of the temporary tables for uncommitted rows, which the caller has already done.
    Another refresh might drop a table, which SQLite cannot do while a cursor is open.
    """
    interrupts.check()  # these statements are too short to trigger SQLite's progress handler
    connection.provide(written.functions, written.system)
    return connection.sqlite.execute(written.text, tuple(inputs[: written.inputs]))
