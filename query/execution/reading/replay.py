"""Make a statement's advisory lock calls take effect once, however often the statement restarts.

A statement restarts when it has waited, when its plan is outdated and after a conflict. The results of the abandoned
attempt's calls are kept: an equal call of the next attempt gets the same result, and has no effect of its own.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Hashable

from query.errors import SqlError

CALLS_MAX = 200_000
"""Per statement, including those of the functions that it calls."""


class MustWait(Exception):
    """Aborts a statement that must wait for an advisory lock, so that it holds no thread or snapshot meanwhile."""

    def __init__(self, wait: Callable[[], Awaitable[None]]) -> None:
        super().__init__()
        self.wait = wait


class Replay:
    """Records a statement's advisory lock calls, so that it does not lock or unlock twice if it has to restart."""

    def __init__(self) -> None:
        self.position = 0
        """The number of recorded calls that do not belong to an abandoned attempt."""
        self.can_restart = False
        """The running job may raise `MustWait`."""
        self._made: list[tuple[Hashable, bool]] = []
        self._spare: dict[Hashable, deque[bool]] = {}

    def restartable[**P, T](self, job: Callable[P, T]) -> Callable[P, T]:
        """Wrap a statement's work so that running it again does not take or release the same advisory locks twice."""
        mark = self.position

        def run(*arguments: P.args, **named: P.kwargs) -> T:
            self.position = mark
            return job(*arguments, **named)

        return run

    async def run[T](self, attempt: Callable[[], Awaitable[T]], again: Callable[[], object] | None) -> T:
        """Run a statement's work, restarting it after each wait for an advisory lock. `again` undoes its writes."""
        mark, before = self.position, self.can_restart
        while True:
            self.can_restart = True
            try:
                return await attempt()
            except MustWait as error:
                wait = error.wait
            finally:
                self.can_restart = before
            await wait()
            self.position = mark
            if again is not None:
                again()

    def spare(self) -> dict[Hashable, deque[bool]]:
        """Return the results of advisory lock calls that a statement made before it restarted and has not repeated.

        The calls have already taken effect, so they can be reused or undone. Each call's results are oldest first.
        """
        while len(self._made) > self.position:
            call, result = self._made.pop()
            self._spare.setdefault(call, deque()).appendleft(result)
        return self._spare

    def take(self, call: Hashable) -> bool | None:
        """Return and remove an advisory lock call's result from before the statement restarted; None for a new call.

        Reusing the result keeps the call from taking effect twice.
        """
        if self.position >= CALLS_MAX:
            raise SqlError("54000", f"a statement cannot call advisory lock functions more than {CALLS_MAX} times")
        results = self.spare().get(call)
        return results.popleft() if results else None

    def record(self, call: Hashable, *, result: bool) -> None:
        """Record an advisory lock call and its result, for reuse if the statement restarts."""
        self.spare()
        self._made.append((call, result))
        self.position = len(self._made)

    def clear(self) -> None:
        """Forget a finished statement's advisory lock calls, which were kept so that a restart would not lock twice."""
        self.position, self._made, self._spare = 0, [], {}
