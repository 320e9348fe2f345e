"""The part of scheduled backups that every trusted node loads. It loads the rest when the mesh has a schedule."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from mesh.dataclass import dataclass
from mesh.link.priorities import Lane
from mesh.names import Role
from mesh.rpc.server import Caller, Method, RpcServer, Shape
from mesh.versioned import Codec, Limits

if TYPE_CHECKING:
    from daemon.api.services import Services
    from daemon.backup.schedule.runner import Runner

RECORD = "backup:schedule"
"""The secret that holds the schedule and its results. Its colon keeps it from apps and from the API for secrets."""

INCOMPLETE = "the scheduled backup is incomplete"

BACKUP = Codec(Limits(total_bytes_max=128 * 1024, text_bytes_max=96 * 1024))


@BACKUP.message("backup.check")
@dataclass(frozen=True, slots=True)
class Check:
    """Asks a node to test a destination. If the node can write there, it returns a folder's marker as `schedule`."""

    schedule: str  # in JSON


CHECK = Method("backup.check", Check, Check, BACKUP, Role.TRUSTED, Lane.CONTROL, Shape.UNARY)


class BackupScheduler:
    def __init__(self, server: RpcServer) -> None:
        self._runner: Runner | None = None
        self._started = trio.Event()
        server.register(CHECK, self._check)

    async def run(self, services: Services) -> None:
        self._services = services
        self._started.set()
        while RECORD not in services.ledger.state.secrets:
            await services.pulse.wait_after(services.pulse.count)
        from daemon.backup.schedule.runner import Runner

        self._runner = Runner(services)
        await self._runner.run()

    def problem(self) -> str:
        """Describe a failed, overdue or incomplete backup, or return ""."""
        return self._runner.problem() if self._runner else ""

    def warnings(self) -> list[str]:
        return [f"{problem}; see `freecloud backup schedule show`"] if (problem := self.problem()) else []

    async def _check(self, caller: Caller, request: Check) -> Check:
        from daemon.backup.schedule.process import check_destination

        await self._started.wait()
        return Check(await check_destination(self._services, request.schedule))
