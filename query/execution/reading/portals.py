"""Statement results, from which the protocol layer fetches rows; all implement `query.prepared.Execution`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import islice

from query.errors import SqlError
from query.execution.runner import Runner
from query.prepared import CopyIn, CopyOut, Execution, ResultColumn, Row
from query.spill.files import Spill
from query.spill.rows import PORTION, RowBuffer

FIRST_ROWS = 200
"""Rows computed when a query starts. Most queries have fewer, and so finish right away."""


class TagResult:
    """The result of a statement that returns only a command tag."""

    columns: tuple[ResultColumn, ...] | None = None
    copy: CopyIn | CopyOut | None = None

    def __init__(self, tag: str) -> None:
        self.tag = tag

    async def fetch(self, limit: int) -> Sequence[Row]:
        return ()

    def close(self) -> None:
        """Do nothing: the result holds no resources."""


class MemoryResult:
    """A result whose rows are all in memory."""

    copy: CopyIn | CopyOut | None = None

    def __init__(self, columns: tuple[ResultColumn, ...] | None, rows: Sequence[Row], tag: str) -> None:
        self.columns = columns
        self.tag = tag
        self._rows = rows
        self._place = 0

    async def fetch(self, limit: int) -> Sequence[Row]:
        found = self._rows[self._place : self._place + limit]
        self._place += len(found)
        return found

    def close(self) -> None:
        self._rows = ()


class MaterializedResult:
    """A materialized result, which may spill to disk."""

    copy: CopyIn | CopyOut | None = None

    def __init__(self, columns: tuple[ResultColumn, ...] | None, rows: RowBuffer, tag: str) -> None:
        self.columns = columns
        self.tag = tag
        self._rows = rows
        self._place = 0

    async def fetch(self, limit: int) -> Sequence[Row]:
        found = self._rows.between(self._place, self._place + limit)
        self._place += len(found)
        self._rows.forget(self._place)
        return found

    def close(self) -> None:
        self._place = self._rows.count
        self._rows.close()


def carried_out(tag: str, columns: tuple[ResultColumn, ...] | None, rows: Sequence[Row]) -> Execution:
    """Return the result of a finished statement: its rows if it has columns, or else only its tag."""
    return MemoryResult(columns, rows, tag) if columns is not None else TagResult(tag)


class FailedResult:
    """The result of a failed query. `fetch` raises the error, so that the client gets the row description first."""

    copy: CopyIn | CopyOut | None = None
    tag = ""

    def __init__(self, columns: tuple[ResultColumn, ...] | None, failure: SqlError) -> None:
        self.columns = columns
        self._failure = failure

    async def fetch(self, limit: int) -> Sequence[Row]:
        raise self._failure

    def close(self) -> None:
        """Do nothing: the result holds no resources."""


class StreamingResult:
    """A query result whose rows are computed as the client fetches them.

    If computing a row fails, `fetch` raises when it reaches that row, and the error carries the preceding rows.

    Args:
        runner: The session's runner.
        rows: Starts the query.
        columns: The result columns.
    """

    copy: CopyIn | CopyOut | None = None

    def __init__(self, runner: Runner, rows: Callable[[], Iterator[Row]], columns: tuple[ResultColumn, ...]) -> None:
        self.columns: tuple[ResultColumn, ...] | None = columns
        self.tag = ""
        self._runner = runner
        self._begin = rows
        self._rows: Iterator[Row] = iter(())
        self._ready: list[Row] = []
        self._kept: MaterializedResult | None = None  # materialized rows, which follow those in `_ready`
        self._is_over = False
        self._failure: SqlError | None = None
        self._count = 0

    async def begin(self, *, is_long: bool) -> None:
        """Compute the query's first rows, saving any error for `fetch`. With `is_long`, go straight to a thread."""
        await self._find(self._first, is_long=is_long)
        self._is_over = len(self._ready) < FIRST_ROWS

    def _first(self) -> None:
        self._ready = []
        self._rows = self._begin()
        self._ready.extend(islice(self._rows, FIRST_ROWS))

    async def _find(self, job: Callable[[], None], *, is_long: bool, is_resumed: bool = False) -> None:
        """Run a job that buffers more rows. If it fails, keep the rows so far and save the error."""
        try:
            await self._runner.run(job, is_long=is_long, is_resumed=is_resumed)
        except SqlError as error:
            self._failure, self._is_over = error, True

    async def _add(self, wanted: int) -> None:
        """Buffer up to `wanted` more rows."""
        await self._find(lambda: self._ready.extend(islice(self._rows, wanted)), is_long=True, is_resumed=True)

    async def fetch(self, limit: int) -> Sequence[Row]:
        if self._kept is not None:
            self._ready += await self._kept.fetch(limit - len(self._ready))
        elif len(self._ready) < limit and not self._is_over:
            await self._add(limit - len(self._ready))
            self._is_over = len(self._ready) < limit
        found, self._ready = self._ready[:limit], self._ready[limit:]
        if self._failure is not None and len(found) < limit:
            self._failure.rows = found
            raise self._failure
        self._count += len(found)
        self.tag = f"SELECT {self._count}"
        return found

    @property
    def is_over(self) -> bool:
        """Whether the query has finished computing rows."""
        return self._is_over

    async def keep(self, spill: Spill) -> None:
        """Materialize the remaining rows before another statement runs, saving any error for `fetch`."""
        if self._is_over:
            return
        rows, pace = RowBuffer(spill), self._runner.pace()
        self._kept = MaterializedResult(self.columns, rows, "")
        try:
            while not self._is_over:
                await self._add(PORTION)
                found, self._ready = self._ready, []
                self._is_over |= len(found) < PORTION
                rows.add(found)
                await pace()
        except SqlError as error:
            self._failure = self._failure or error.again()  # a copy: the traceback would keep the spill file open
            self._stop()

    def _stop(self) -> None:
        """Abandon the query's remaining rows."""
        self._rows, self._is_over = iter(()), True

    def close(self) -> None:
        self._ready = []
        self._stop()
        if self._kept is not None:
            self._kept.close()
