"""Run a statement on predicted sequence values, and reserve them afterwards (`query.execution.sequence.values`)."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from query.emit.changes import EmittedChange
from query.errors import SqlError
from query.execution.resources import SessionResources
from query.execution.sequence.forecast import NEXTVAL, may_predict
from query.execution.writing.executor import Changed


class ValuesReserved(Exception):
    """Restarts a statement, which then draws the sequence values that have just been reserved for it."""


async def run_drawing[T](
    tools: SessionResources,
    job: Callable[[], T],
    again: Callable[[], object],
    *,
    predicts: bool,
    is_write: bool = False,
    is_carried: Callable[[T], bool] | None = None,
) -> T:
    """Run a job as `Runner.run` does, and reserve the sequence values that it has predicted, even if it fails.

    Args:
        predicts: Whether it may predict values.
        is_write: If the job ran on the event loop, the caller counts on no other session having run since.
        is_carried: Returns whether, given the job's result, the commit entry will reserve the values instead.

    Raises:
        ValuesReserved: The caller must undo the job and run it again.
    """
    values = tools.sequences
    if not predicts:
        return await tools.runner.run(job, again=again)

    async def reserve() -> None:
        if values.predicted:
            is_right = await values.reserve_predicted()
            if not is_right or (is_write and not tools.runner.was_aside):
                raise ValuesReserved

    try:
        with values.predicting():
            found = await tools.runner.run(job, again=again)
    except SqlError as error:
        if error.sqlstate == "57014":
            values.drop_predicted()
        await reserve()  # a wrong value may have caused the error
        raise
    if not (is_carried is not None and is_carried(found)):
        await reserve()
    return found


class Draws:
    """Runs the attempts of one INSERT, UPDATE or DELETE, which may draw sequence values."""

    def __init__(self, tools: SessionResources, changes: Sequence[EmittedChange]) -> None:
        self._tools = tools
        functions = [name for each in changes for name in each.functions]
        self._predicts = may_predict(functions) and all(each.firing is None for each in changes)
        self._checks_rows = not NEXTVAL.isdisjoint(functions) and not all(map(only_inserts, changes))
        self._first_stamp: int | None = None

    async def run(
        self,
        find: Callable[[], list[Changed]],
        again: Callable[[], object],
        is_carried: Callable[[list[Changed]], bool] | None,
    ) -> list[Changed]:
        """Make one attempt; see `run_drawing`."""

        def job() -> list[Changed]:
            found = find()
            if self._checks_rows and self._first_stamp is None:
                self._first_stamp = _newest_stamp(found)
            return found

        return await run_drawing(self._tools, job, again, predicts=self._predicts, is_write=True, is_carried=is_carried)

    def precede_rows(self, found: Sequence[Changed]) -> bool:
        """Return whether a row has changed since the first attempt, and so may hold a later value than those drawn.

        As in PostgreSQL, `SET version = nextval(…)` must then draw again. True once, as the rows are locked by now.
        """
        if not self._checks_rows or _newest_stamp(found) <= (self._first_stamp or 0):
            return False
        self._checks_rows = False
        return True


def only_inserts(written: EmittedChange) -> bool:
    return written.kind == "insert" and not (written.conflict is not None and written.conflict.updates)


def _newest_stamp(found: Sequence[Changed]) -> int:
    return max((row.stamp for each in found for row in each.outcome.rows), default=0)
