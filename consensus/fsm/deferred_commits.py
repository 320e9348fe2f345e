"""While entries come in a stream and nobody reads beside the writer, many of them are one transaction of the file.

An entry lasts because it is in the group's log; SQLite's COMMIT only shows it to other connections. For one small row
that writes five pages, which all have to reach the disk later, in the way of the log (docs/design/sql.md).
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

import trio

from consensus.fsm.sqlite_state import SqliteState
from mesh.loop.clock import reader

DEFERRED_S = 0.1
"""So long a commit is put off at most; entries with longer pauses between them are no stream."""


class DeferredCommits:
    """Decides for one state which commits can wait, and sees to it that they follow.

    Args:
        state: Whose commits.
        has_room: Whether the disk will take what is put off: answers that were given cannot be taken back.
    """

    def __init__(self, state: SqliteState, has_room: Callable[[], bool]) -> None:
        self._state = state
        self._has_room = has_room
        self._now = reader()
        self._read_until = self._last_at = -inf
        self._deferred = trio.Event()

    def show(self) -> None:
        """Somebody is about to read by another connection, and has to see all that was applied. Raises as `flush`."""
        self._state.flush()

    def show_until(self, until: float) -> None:
        """As `show`; and until then, by trio's clock, he reads without asking."""
        self._read_until = until
        self._state.flush()

    async def run(self) -> None:
        """Until cancelled; without it nothing is put off. Raises as `SqliteState.flush`."""
        self._state.may_defer = self._may_defer
        try:
            while True:
                await self._deferred.wait()
                await trio.sleep(DEFERRED_S)
                self._deferred = trio.Event()
                self._state.flush()
        finally:
            self._state.may_defer = lambda: False
            self._state.flush()  # a thread that settles may wait for it

    def _may_defer(self) -> bool:
        now = self._now()
        pause_s, self._last_at = now - self._last_at, now
        if now <= self._read_until:
            return False
        if not self._deferred.is_set() and pause_s < DEFERRED_S and self._has_room():
            self._deferred.set()
        return self._deferred.is_set()
