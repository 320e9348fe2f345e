"""The rows of a query, which on small tables end with the error that PostgreSQL would have come upon first."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from functools import cached_property, partial
from itertools import chain, islice

import apsw

from query.bound import BoundQuery
from query.catalog import Catalog
from query.emit.queries import Emitter, Written, write_query
from query.errors import SqlError
from query.execution.connection import Connection, Row
from query.execution.portals import FIRST_ROWS
from query.retrace.values import Values
from query.retrace.verdict import OF_A_VALUE, ROWS_MAX, doubts_of, lenient, retrace, tables_of
from query.types import Value


class Retracing:
    """Of one plan.

    Args:
        written: The same query for SQLite.
    """

    def __init__(self, query: BoundQuery, written: Written, catalog: Catalog) -> None:
        self._query, self._written = query, written
        doubts = doubts_of(query, catalog)
        self._doubts = [write_query(Emitter(catalog), each) for each in doubts] if doubts and self._tables else []

    @cached_property
    def _tables(self) -> set[int]:
        return tables_of(self._query)

    def rows(self, connection: Connection, catalog: Catalog, inputs: Sequence[Value]) -> Iterator[Row]:
        """As `Connection.run` gives them. The first ones are held back, for the query may begin anew."""
        first: list[Row] = []
        try:
            rows = connection.run(self._written, inputs)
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
            return
        if self._doubts:
            with self._standing_still(connection) as are_small:
                if are_small and self._is_doubtful(connection, inputs):
                    retrace(self._query, Values(catalog, partial(_run, connection), inputs))

    def _instead_of(
        self, error: SqlError, connection: Connection, catalog: Catalog, inputs: Sequence[Value], *, may_begin: bool
    ) -> Iterator[Row]:
        """All rows, if PostgreSQL has no error. Else raises its error, or this one."""
        if error.sqlstate.startswith(OF_A_VALUE) and self._tables:
            with self._standing_still(connection) as are_small:
                if are_small and retrace(self._query, Values(catalog, partial(_run, connection), inputs)) and may_begin:
                    return connection.run(write_query(Emitter(catalog), lenient(self._query)), inputs)
        raise error

    @contextmanager
    def _standing_still(self, connection: Connection) -> Iterator[bool]:
        """Whether all tables are small. While SQLite is not done with that, what begins sees the same state of them."""
        are_large = " OR ".join(f"EXISTS (SELECT 1 FROM t{oid} LIMIT 1 OFFSET {ROWS_MAX})" for oid in self._tables)
        with closing(connection.execute(f"SELECT {are_large}")) as looking:
            yield not next(looking)[0]

    def _is_doubtful(self, connection: Connection, inputs: Sequence[Value]) -> bool:
        try:
            for _ in chain.from_iterable(connection.run(each, inputs) for each in self._doubts):
                pass
        except SqlError:
            return True
        return False


def _run(connection: Connection, written: Written, inputs: Sequence[Value]) -> Iterator[Row]:
    if connection.has_to_stop():  # these statements are too short for SQLite to ask
        raise apsw.InterruptError("its time is up")
    return connection.run(written, inputs)
