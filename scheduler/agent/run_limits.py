"""Keeps the lease and enforces the disk limit of a replica's runs, while they serve and while they stop."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from math import inf

import trio

from mesh.loop.sleep import sleep_on_grid
from scheduler.agent.context import ReplicaContext, disk_watch
from scheduler.agent.disk_watch import DiskWatch
from scheduler.agent.front_end import FrontEnd
from scheduler.agent.replica_files import ReplicaFolder
from scheduler.manifest.manifest import STOP_GRACE_S
from scheduler.runtimes.messages import ReplicaPlan
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.runtime import EXCLUSIVE_RENEW_EVERY_S, RENEW_EVERY_S, Run


class RunLimits:
    """Renews the lease of one replica's runs, watches their disk usage, and counts the limits that they reach.

    Args:
        note: Appends a line to the replica's log.
    """

    def __init__(
        self,
        plan: ReplicaPlan,
        around: ReplicaContext,
        folder: ReplicaFolder,
        front_end: FrontEnd,
        note: Callable[[str], Awaitable[None]],
    ) -> None:
        self.plan = plan
        self._around, self._folder, self._front_end, self._note = around, folder, front_end, note
        self.renewed = -inf  # the boot time from which the run's lease counts
        self._reached: Counter[str] = Counter()  # what of the present run is in the node's sums
        self._disk: DiskWatch | None = None

    @property
    def disk_bytes(self) -> int | None:
        """The last measured size of the files that count against the disk limit, or None before the first."""
        return None if self._disk is None else self._disk.used_bytes

    def begin_run(self) -> None:
        self._reached.clear()

    def count_reached(self, run: Run) -> None:
        """Add the limits that the run has reached since the last call to the node's sums."""
        new = Counter(dict(run.facts.reached)) - self._reached
        self._reached += new
        self._around.reached.update(new)

    async def watch_disk(self, run: Run) -> str:
        """Wait until the run exceeds its disk limit, and return a message that says so."""
        plan = self.plan
        watch = self._disk = disk_watch(
            self._around,
            self._folder,
            plan.disk_bytes,
            run,
            is_soft=self._around.has_soft_disk_limit(plan),
            has_volumes=plan.writes_to_node,
        )
        while True:
            await sleep_on_grid()
            try:
                wrong = await trio.to_thread.run_sync(watch.look) if watch.is_due() else None
            except OSError:
                continue  # the app removed its own folder: that is its problem
            if wrong is not None:
                return wrong

    async def disk_excess(self) -> str | None:
        """Measure the folder after a run has ended, and return a message if it still exceeds the disk limit."""
        if self._disk is None:
            return None
        self._disk.processes = tuple
        return await trio.to_thread.run_sync(self._disk.look)

    async def renew(self, run: Run) -> None:
        """Keep the shim's lease. That the run has ended is told by `wait_exit`, not here."""
        while True:
            entitled = self._around.entitled() if self.plan.exclusive else boottime()
            if await run.renew(entitled):
                self.renewed = max(self.renewed, entitled)
            await self._front_end.renew()
            self.count_reached(run)
            if self.plan.exclusive:
                await trio.sleep(EXCLUSIVE_RENEW_EVERY_S)
            else:
                await sleep_on_grid(RENEW_EVERY_S)

    @asynccontextmanager
    async def while_stopping(self, run: Run, *, renew: bool = True) -> AsyncIterator[None]:
        """Keep the lease and the disk limit of a run that is stopping, which can take minutes."""

        async def kill_when_full() -> None:
            await self._note(await self.watch_disk(run))
            await run.stop(min(self.plan.stop.grace_s, STOP_GRACE_S))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(kill_when_full)
            if renew:
                nursery.start_soon(self.renew, run)
            yield
            nursery.cancel_scope.cancel()
