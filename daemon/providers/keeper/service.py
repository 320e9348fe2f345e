"""The entry point for a daemon's work with hosting-provider credentials: dashboard tasks, rotation and waking nodes.

Every trusted node loads it. It imports the implementation when the node first has such work.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.cluster.core import NodeCore
from daemon.edge.sleep.service import SleepService
from daemon.providers.keeper.notices import rotation_warnings

if TYPE_CHECKING:
    from daemon.providers.keeper.duties import Duties
    from daemon.providers.keeper.tasks import Tasks


class Keeper:
    def __init__(self, core: NodeCore, sleep: SleepService) -> None:
        self._core = core
        self._sleep = sleep
        self._duties: Duties | None = None
        self._tasks: Tasks | None = None

    async def run(self) -> None:
        while not _can_read_an_entry(self._core):
            await self._core.change_signal.wait_after(self._core.change_signal.count)
        from daemon.providers.keeper.duties import Duties

        self._duties = Duties(self._core, self, self._sleep)
        await self._duties.run()

    def tasks(self) -> Tasks:
        if self._tasks is None:
            from daemon.providers.keeper.tasks import Tasks

            self._tasks = Tasks(self._core)
        return self._tasks

    def has_running_task(self) -> bool:
        return self._tasks is not None and self._tasks.is_busy()

    async def stop_unlocked_work(self) -> None:
        """End the child processes that have the vault key, and wait until they are gone."""
        if self._duties is not None:
            await self._duties.stop_unlocked_work()
        if self._tasks is not None:
            await self._tasks.stop_all()

    def warnings(self) -> list[str]:
        if not self._core.ledger.state.vault.entries:
            return []
        failures = self._duties.warnings() if self._duties else []
        return [*rotation_warnings(self._core.ledger.state), *failures]


def _can_read_an_entry(core: NodeCore) -> bool:
    entries = core.ledger.state.vault.entries.values()
    return any(core.identity.node_id in entry.keepers or core.vault_key.remaining_s() for entry in entries)
