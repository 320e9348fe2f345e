"""The entry point for alerting, which every trusted node loads.

It imports the implementation only once there is something to watch, such as a second member, an app or a full disk.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.cluster.core import NodeCore
from daemon.monitoring.alerts.sources import AlertSources
from daemon.monitoring.export.service import Exports

if TYPE_CHECKING:
    from daemon.monitoring.alerts.monitor import Monitor


class AlertService:
    def __init__(self, core: NodeCore, exports: Exports, sources: AlertSources) -> None:
        self._core = core
        self._exports = exports
        self._sources = sources
        self.monitor: Monitor | None = None

    async def run(self) -> None:
        def wake_if_needed() -> None:
            if self.monitor is None and _is_needed(self._core, self._sources):
                self._core.change_signal.notify()

        self._core.headroom.on_look = wake_if_needed
        while not _is_needed(self._core, self._sources):
            await self._core.change_signal.wait_after(self._core.change_signal.count)
        from daemon.monitoring.alerts.monitor import Monitor

        self.monitor = Monitor(self._core, self._exports, self._sources)
        await self.monitor.run()

    def warnings(self) -> list[str]:
        return self.monitor.warnings() if self.monitor else []


def _is_needed(core: NodeCore, sources: AlertSources) -> bool:
    state = core.ledger.state
    if state.mesh is None:
        return False
    if sources.is_restoring():  # the restore may pause expiry rules
        return True
    if state.volumes.apps or state.domains.orders or state.postgres.server is not None:
        return True
    if (
        len(state.members) > 1
        or state.apps
        or state.alerts.records
        or sources.replica_audit.lost
        or sources.backup_problem()
    ):
        return True
    return core.headroom.is_disk_full() or core.headroom.is_data_disk_full() or core.ledger.is_full
