"""The rows of a query that the worker executes, as a client's session has them."""

from __future__ import annotations

from query.errors import SqlError
from query.execution.portals import Reading
from query.execution.runner import Runner
from query.worker.asking import Statement
from query.worker.messages import Found, More, unpacked

ROWS_MAX = 1000
"""That are asked for at a time, where all are wanted."""


class WorkerReading(Reading):
    """See `Reading`: the same, but for where rows are found.

    Args:
        runner: Of the session.
        statement: That the worker has.
        first: What it has answered.
        is_committed: They are what a change returns that has happened: it is too late to cancel that.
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

    async def _add(self, wanted: int | None) -> None:
        while not self._is_over and (wanted is None or wanted > 0):
            count = ROWS_MAX if wanted is None else wanted
            try:
                if not self._is_committed:
                    self._runner.refuse_cancelled()  # the worker has heard of it when it had nothing to end
                found = await self._statement.ask(More(self._statement.number, count))
            except SqlError as error:  # for who wants these rows, not for the statements that follow, such as ROLLBACK
                self._failure, self._is_over = error, True
                self._statement.close()
                return
            assert isinstance(found, Found), "that is the answer"
            self._take(found)
            wanted = None if wanted is None else 0

    def close(self) -> None:
        super().close()
        self._statement.close()
