"""Streams a query's result rows from the worker process for long statements to the client's session."""

from __future__ import annotations

import sys
from collections.abc import Sequence

from query.errors import SqlError
from query.execution.reading.portals import StreamingResult
from query.execution.runner import Runner
from query.prepared import Row
from query.spill.rows import PORTION
from query.worker.client import Statement
from query.worker.messages import Found, More, unpacked


class WorkerReading(StreamingResult):
    """A streaming query result that fetches its rows from the worker process for long statements.

    Args:
        runner: The session's statement runner.
        statement: The statement in the worker.
        first: The worker's first reply.
        is_committed: The rows are the RETURNING output of a committed write, which can no longer be cancelled.
    """

    def __init__(self, runner: Runner, statement: Statement, first: Found, *, is_committed: bool) -> None:
        super().__init__(runner, lambda: iter(()), first.columns or ())
        self._statement, self._is_committed = statement, is_committed
        self._take(first)

    def _take(self, found: Found) -> None:
        self._ready.extend(unpacked(found.rows))
        self._is_over = found.is_over
        if found.failure is not None:
            self._failure = found.failure.sql_error()

    async def _add(self, wanted: int) -> None:
        try:
            if not self._is_committed:
                self._runner.refuse_cancelled()  # the worker has heard of it when it had nothing to end
            found = await self._statement.ask(More(self._statement.number, wanted))
        except SqlError as error:  # for who wants these rows, not for the statements that follow, such as ROLLBACK
            self._failure = error
            self._stop()
            return
        assert isinstance(found, Found), "that is the answer"
        self._take(found)

    async def returned(self) -> Sequence[Row]:
        """All rows of a change. They do not spill: no full disk may fail what has happened."""
        while not self._is_over:
            await self._add(PORTION)
        return await self.fetch(sys.maxsize)

    def _stop(self) -> None:
        super()._stop()
        self._statement.close()
