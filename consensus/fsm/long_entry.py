"""An entry that is applied bit by bit, with turns of the loop in between: all of it is one transaction of the file."""

from __future__ import annotations

import time
from collections.abc import Callable, Generator

from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_entries import Done, Result
from consensus.ledger.ledger_facts import Context


class _TakenBack(Exception):
    """Undoes a batch."""


class LongEntry:
    """Has a batch of the state from now on, until `go_on` gives a result or raises, or until `break_off`.

    Args:
        state: Which it changes.
        context: Of the entry.
        steps: Do it.
        note: Writes down that it is done, within the same batch.
    """

    def __init__(
        self,
        state: SqliteState,
        context: Context,
        steps: Generator[None, None, Result],
        note: Callable[[Result, Context], None],
    ) -> None:
        self.context = context
        self._state, self._steps, self._note = state, steps, note
        self._result: Result | None = None
        self._batch = state.batch()
        self._batch.__enter__()

    def go_on(self, stint_s: float) -> Result | None:
        """Work for about so long; with 0, do one step, whatever the clock says, and use no thread.

        Returns:
            None if there is more to do. Unless the result is `Done`, nothing is left of the entry.
        """
        try:
            if self._result is None:
                self._result = self._step_until(time.monotonic() + stint_s)
                if isinstance(self._result, Done):
                    self._note(self._result, self.context)
            if self._result is None:
                return None
            if stint_s and isinstance(self._result, Done) and not self._state.commit_aside().wait(stint_s):
                return None
        except BaseException as error:
            self._batch.__exit__(type(error), error, error.__traceback__)
            raise
        self.break_off()
        return self._result

    def _step_until(self, until: float) -> Result | None:
        try:
            next(self._steps)
            while time.monotonic() < until:
                next(self._steps)
        except StopIteration as end:
            result: Result = end.value
            return result
        return None

    def break_off(self) -> bool:
        """Take back what was done, unless only its commit is left; returns whether the file has the entry."""
        if isinstance(self._result, Done):
            self._batch.__exit__(None, None, None)
            return True
        self._steps.close()
        self._batch.__exit__(_TakenBack, _TakenBack(), None)
        return False
