"""Applies a long-running entry in steps within one SQLite transaction, yielding to the event loop between them."""

from __future__ import annotations

import time
from collections.abc import Callable, Generator

from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_entries import Done, Result
from consensus.ledger.ledger_facts import Context


class _Rollback(Exception):
    """Thrown into a SQLite transaction's context manager to roll back a partly applied Raft entry."""


class LongEntry:
    """A slow Raft entry that is being applied in steps, so that the event loop keeps running.

    It holds a SQLite transaction until `resume` finishes or `abort` is called.

    Args:
        state: The state file that the entry changes.
        context: The entry's context.
        steps: A generator that applies the entry.
        record_result: Records the entry's result in the same transaction.
    """

    def __init__(
        self,
        state: SqliteState,
        context: Context,
        steps: Generator[None, None, Result],
        record_result: Callable[[Result, Context], None],
    ) -> None:
        self.context = context
        self._state, self._steps, self._record_result = state, steps, record_result
        self._result: Result | None = None
        self._batch = state.batch()
        self._batch.__enter__()

    def resume(self, slice_s: float) -> Result | None:
        """Continue applying the Raft entry for about `slice_s` seconds.

        With 0, apply exactly one step, and commit without a background thread.

        Returns:
            The result, or None if work remains. Any result but `Done` means that the entry was rolled back.
        """
        try:
            if self._result is None:
                self._result = self._step_until(time.monotonic() + slice_s)
                if isinstance(self._result, Done):
                    self._record_result(self._result, self.context)
            if self._result is None:
                return None
            if slice_s and isinstance(self._result, Done) and not self._state.commit_in_background().wait(slice_s):
                return None
        except BaseException as error:
            self._batch.__exit__(type(error), error, error.__traceback__)
            raise
        self.abort()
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

    def abort(self) -> bool:
        """Roll the entry back, unless only its commit remains. Return whether it was committed."""
        if isinstance(self._result, Done):
            self._batch.__exit__(None, None, None)
            return True
        self._steps.close()
        self._batch.__exit__(_Rollback, _Rollback(), None)
        return False
