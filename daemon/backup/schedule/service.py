"""The entry point for scheduled backups on a trusted node. It imports the implementation once a schedule exists."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import Caller, CallType, Method, RpcServer
from mesh.versioned import Codec, Limits

if TYPE_CHECKING:
    from daemon.backup.schedule.runner import Runner
    from daemon.cluster.core import NodeCore
    from mesh.job import Jobs

RECORD = "backup:schedule"
"""The secret that holds the schedule and its results. Its colon keeps it from apps and from the API for secrets."""


BACKUP = Codec(Limits(total_bytes_max=128 * 1024, text_bytes_max=96 * 1024))


@BACKUP.message("backup.check")
@dataclass(frozen=True, slots=True)
class Check:
    """An RPC that asks a node to check that it can write to the destination of scheduled backups.

    The reply has the same type. Its `schedule` field then names the marker file, if any, that identifies the
    destination folder.
    """

    schedule: str  # in JSON


CHECK = Method("backup.check", Check, Check, BACKUP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


class BackupScheduler:
    def __init__(self, core: NodeCore, jobs: Jobs, server: RpcServer) -> None:
        self._core = core
        self._jobs = jobs
        self._runner: Runner | None = None
        server.register(CHECK, self._check)

    async def run(self) -> None:
        core = self._core
        while RECORD not in core.ledger.state.secrets:
            await core.pulse.wait_after(core.pulse.count)
        from daemon.backup.schedule.runner import Runner

        self._runner = Runner(core, self._jobs)
        await self._runner.run()

    def problem(self) -> str:
        """Describe a failed, overdue or incomplete backup, or return ""."""
        return self._runner.problem() if self._runner else ""

    def warnings(self) -> list[str]:
        return [f"{problem}; see `freecloud backup schedule show`"] if (problem := self.problem()) else []

    async def _check(self, caller: Caller, request: Check) -> Check:
        from daemon.backup.schedule.process import check_destination

        return Check(await check_destination(self._core, request.schedule))
