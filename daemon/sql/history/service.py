"""The entry point for the SQL history on a trusted node. It imports the implementation once the mesh has tables."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from contextlib import AbstractAsyncContextManager, suppress
from math import inf
from typing import TYPE_CHECKING

import trio

from consensus.ledger.leadership import Term, while_leading
from daemon.cluster.core import NodeCore
from daemon.secrets.records import read_secret
from daemon.sql.history import BUCKET, EMPTY_POINT, LEVEL, PROBLEM
from daemon.sql.instances import Instances
from daemon.sql.sql_access import OWNER
from mesh.errors import FreecloudError, MissingError, UnavailableError
from mesh.levels import GATE
from storage.objects.service import Files

if TYPE_CHECKING:
    from daemon.sql.history.leading import Leadership
    from daemon.sql.history.operations import History, PreparedPoint

LOOK_S = 60.0

BEFORE_S = 10.0
"""The longest wait of a statement for the point that precedes it."""


class SqlHistory:
    """Saves points of the built-in databases, and restores from them.

    Args:
        pinned: Returns the ids of the points that must stay. The leader calls it after a read barrier.
    """

    def __init__(
        self, core: NodeCore, files: Files, instances: Instances, pinned: Callable[[], Collection[str]]
    ) -> None:
        self._core, self._files, self._instances = core, files, instances
        self._history: History | None = None
        self._leadership: Leadership | None = None
        self._pinned = pinned

    @property
    def operations(self) -> History:
        if self._history is None:
            from daemon.sql.history.operations import History

            self._history = History(self._core, self._files, self._instances)
        return self._history

    def prepare_point(self, reason: str) -> AbstractAsyncContextManager[PreparedPoint]:
        """Start the process and the session for a point. Unless it is pinned, it may be thinned out after an hour.

        Raises:
            UpgradeNeeded: The mesh is below the feature level of the history.
        """
        return self.operations.prepare(reason)

    async def take_point(self, reason: str) -> str:
        """Save a point that stays for a week, and return its id. Raises as `prepare_point` does."""
        return await self.operations.take(reason)

    async def has_point(self, point_id: str) -> bool:
        return point_id == EMPTY_POINT or (await self.operations.store.index()).find(point_id) is not None

    async def restore_app(
        self, point_id: str, app: str, *, into: str | None = None, report: Callable[[str], Awaitable[None]]
    ) -> None:
        """Replace an app's objects, or those of `into`, with the ones that `app` has in a point, in one transaction.

        `report` gets lines of progress, and lines that start with "warning: ".

        Raises:
            MissingError: The point has expired.
            ConflictError: Another role's object depends on one that would be replaced. Nothing was changed.
        """
        await self.operations.restore_app(point_id, app, into or app, report)

    async def save_before(self, reason: str, database: str = OWNER) -> tuple[str, str]:
        """Try to save a point before a risky change. Return its id and a warning; either can be "".

        This does not fail, and waits at most `BEFORE_S`. A slow point is finished in the background.
        """
        done, point_id, warning = trio.Event(), "", ""

        async def save() -> None:
            nonlocal point_id, warning
            try:
                if GATE.allows(LEVEL) and await self._instances.is_built_in(database):
                    point_id = await self.operations.take(reason, database)
            except FreecloudError as error:
                warning = f"the SQL history has no point from {reason}: {error}"
                self._core.events.add("database.history-failed", warning)
            finally:
                done.set()

        self._core.tasks.start("a point of the SQL history", save, restarts=False)
        with trio.move_on_after(BEFORE_S):
            await done.wait()
            return point_id, warning
        return "", f"the point from {reason} is still being saved; see `freecloud db history`"

    async def run(self) -> None:
        await while_leading(self._core.ledger, self._core.change_signal.reader(), self._lead)

    async def _lead(self, term: Term) -> None:
        ledger, store = self._core.ledger, self._instances.store
        seen = 0
        try:
            while term.is_current():
                if not store.applied:
                    await ledger.wait_index(ledger.state.applied + 1, deadline=inf)
                await trio.sleep(LOOK_S)
                if not term.is_current() or not GATE.allows(LEVEL):
                    continue
                if self._leadership is None and seen != (position := store.applied):
                    with suppress(UnavailableError):  # this node is still catching up
                        await self._begin_if_needed()
                        seen = position
                if self._leadership is not None:
                    await self._leadership.step()
        finally:
            self._leadership = None

    async def _begin_if_needed(self) -> None:
        if not await self._instances.has_objects():
            try:
                self._files.with_system_buckets().bucket(BUCKET)
            except MissingError:
                return
        from daemon.sql.history.leading import Leadership

        self._leadership = Leadership(self.operations, self._pinned)

    def problem(self) -> str:
        """Return why the leader's scheduled points fail, or ""."""
        if self._leadership is not None and self._leadership.problem:
            return self._leadership.problem
        return (read_secret(self._core.ledger, self._core.keys, PROBLEM) or b"").decode()

    def warnings(self) -> list[str]:
        problem = self.problem()
        return [f"the SQL history is failing, so recent changes cannot be undone: {problem}"] if problem else []
