"""Makes calls with a lasting effect happen once, however often their statement restarts.

A statement restarts when it has waited, when its plan is outdated and after a conflict. The calls of the abandoned
attempt become spare: an equal call of the next attempt gets the same result, and has no effect of its own.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Hashable
from typing import ParamSpec, TypeVar

from query.errors import SqlError

P = ParamSpec("P")
T = TypeVar("T")

CALLS_MAX = 200_000
"""Per statement, including those of the functions that it calls."""


class MustWait(Exception):
    """Ends a job that has to wait for another session, so that it keeps neither a thread nor a snapshot meanwhile."""

    def __init__(self, wait: Callable[[], Awaitable[None]]) -> None:
        super().__init__()
        self.wait = wait


class Replay:
    """Records the side-effecting calls of a session's current statement, so that a restart reuses their results."""

    def __init__(self) -> None:
        self.position = 0
        """The number of recorded calls that do not belong to an abandoned attempt."""
        self.can_restart = False
        """The running job may raise `MustWait`."""
        self._made: list[tuple[Hashable, bool]] = []
        self._spare: dict[Hashable, deque[bool]] = {}

    def restartable(self, job: Callable[P, T]) -> Callable[P, T]:
        """Wrap a job so that each run replaces the calls of the run before."""
        mark = self.position

        def run(*arguments: P.args, **named: P.kwargs) -> T:
            self.position = mark
            return job(*arguments, **named)

        return run

    async def run(self, attempt: Callable[[], Awaitable[T]], again: Callable[[], object] | None) -> T:
        """Repeat a job until it does not have to wait. `again` undoes what it has written."""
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
        """Return the results of the calls that only abandoned attempts have made, oldest first."""
        while len(self._made) > self.position:
            call, result = self._made.pop()
            self._spare.setdefault(call, deque()).appendleft(result)
        return self._spare

    def take(self, call: Hashable) -> bool | None:
        """Remove and return a spare result of this call, if there is one."""
        if self.position >= CALLS_MAX:
            raise SqlError("54000", f"a statement cannot call advisory lock functions more than {CALLS_MAX} times")
        results = self.spare().get(call)
        return results.popleft() if results else None

    def record(self, call: Hashable, *, result: bool) -> None:
        """Count a call as part of the current attempt."""
        self.spare()
        self._made.append((call, result))
        self.position = len(self._made)

    def clear(self) -> None:
        """Forget all calls, because the statement has ended."""
        self.position, self._made, self._spare = 0, [], {}
