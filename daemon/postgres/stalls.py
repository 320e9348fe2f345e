"""Keeps a primary whose commits no replica acknowledges from holding its clients for ever.

During such a *stall*, new transactions are read-only, and statements that wait for the locks of a waiting commit are
cancelled. The waiting commits stay as they are, so that nobody sees their rows. Their relays disconnect the clients
(`query.attached.stalls`). The stall ends when a barrier passes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf

import trio

from daemon.base.changes import ChangeSignal
from daemon.postgres.barrier import Barriers, OpenSession
from daemon.postgres.context import PostgresContext
from daemon.postgres.messages import Stall
from daemon.postgres.probe import Probe
from mesh.errors import UnavailableError
from scheduler.volumes.tools.workers import background

STALL_S = 7.5
"""The time without an acknowledgement before a stall. It lets a replica restart, or the primary go on alone."""

CHECK_EVERY_S = 0.25

NO_REPLICA = "postgres.no-replica"

COMMITTING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep' ORDER BY pid"
CANCEL_BLOCKED = """
WITH RECURSIVE waiting AS MATERIALIZED (
    SELECT pid, pg_blocking_pids(pid) AS blockers FROM pg_stat_activity
    WHERE wait_event_type = 'Lock' AND backend_type = 'client backend'
), blocked AS (
    SELECT pid FROM waiting WHERE blockers && ARRAY(SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep')
    UNION
    SELECT waiting.pid FROM waiting JOIN blocked ON blocked.pid = ANY (waiting.blockers)
)
SELECT pg_cancel_backend(pid) FROM blocked
"""


class Stalls:
    """Declares and ends the stalls of one PostgreSQL process.

    Args:
        configure: Writes the process's configuration, which depends on `is_read_only`.
    """

    def __init__(
        self,
        context: PostgresContext,
        probe: Probe,
        barriers: Barriers,
        open_session: OpenSession,
        configure: Callable[[], Awaitable[None]],
    ) -> None:
        self._context, self._probe, self._barriers = context, probe, barriers
        self._open_session, self._configure = open_session, configure
        self._changed = ChangeSignal()
        self._held: set[trio.CancelScope] = set()
        self.current = Stall()
        self.is_read_only = False

    async def run(self) -> None:
        """Watch until cancelled. Raises FreecloudError if a session fails; it can then be called again."""
        wait = self._probe.sampled.reader()
        while True:
            while not self.current.reason and self._probe.unacknowledged_s < STALL_S * self._context.patience:
                await wait(inf)
            await self._begin()
            await self._free_clients_until_acknowledged()
            self.is_read_only, self._probe.unacknowledged_s = False, 0.0
            await self._configure()
            self._publish(Stall())

    async def wait_for_change(self, known: Stall) -> None:
        while self.current == known:
            await self._changed.wait_after(self._changed.count)

    async def pass_barrier(self) -> None:
        """Pass a barrier for a client's answer. Raises UnavailableError during a stall."""
        if not self.current.reason:
            with trio.CancelScope() as scope:
                self._held.add(scope)
                try:
                    return await self._barriers.wait()
                finally:
                    self._held.remove(scope)
        raise UnavailableError(self._reason(), code=NO_REPLICA)

    def _reason(self) -> str:
        context = self._context
        names = " or ".join(context.name_of(each.node) for each in context.require_server().synchronous)
        return f"no replica acknowledges commits (waiting for {names or 'a new copy'})"

    def _publish(self, stall: Stall) -> None:
        if stall != self.current:
            self.current = stall
            self._changed.notify()

    async def _begin(self) -> None:
        """Tell the relays the reason before the first write is refused, and refuse writes before clients retry."""
        if not self.current.reason:
            self._publish(Stall(self._reason()))
            self._context.core.events.add("postgres.failed", f"PostgreSQL refuses writes: {self.current.reason}")
        for scope in self._held:
            scope.cancel()
        self.is_read_only = True
        await self._configure()

    async def _free_clients_until_acknowledged(self) -> None:
        async def wait_for_replica() -> None:
            await self._barriers.wait()
            acknowledged.set()

        acknowledged = trio.Event()
        async with background(wait_for_replica), self._open_session() as session:
            while not acknowledged.is_set():
                backends = tuple(int(pid or 0) for (pid,) in await session.rows(COMMITTING))
                self._publish(Stall(self._reason(), backends))
                await session.rows(CANCEL_BLOCKED)
                with trio.move_on_after(CHECK_EVERY_S):
                    await acknowledged.wait()
