"""The part of alerting that every trusted node loads. It loads the rest once there is something that can fail."""

from __future__ import annotations

from typing import TYPE_CHECKING

from consensus.ledger.ledger_alerts import ALERTS_LEVEL

if TYPE_CHECKING:
    from daemon.api.services import Services
    from daemon.monitoring.alerts.monitor import Monitor


class AlertService:
    def __init__(self) -> None:
        self.monitor: Monitor | None = None

    async def run(self, services: Services) -> None:
        def wake_if_needed() -> None:
            if self.monitor is None and _is_needed(services):
                services.pulse.beat()

        services.headroom.on_look = wake_if_needed
        while not _is_needed(services):
            await services.pulse.wait_after(services.pulse.count)
        from daemon.monitoring.alerts.monitor import Monitor

        self.monitor = Monitor(services)
        await self.monitor.run()


def _is_needed(services: Services) -> bool:
    state = services.ledger.state
    if state.mesh is None or state.mesh.feature_level < ALERTS_LEVEL:
        return False
    if (
        len(state.members) > 1
        or state.apps
        or state.alerts.records
        or services.census.lost
        or services.backups.problem()
    ):
        return True
    return services.headroom.is_disk_full() or services.ledger.statistics().read_only
