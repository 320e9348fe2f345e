"""The entry point for scheduled backups on a trusted node. It imports the implementation once a schedule exists."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import trio

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import Caller, CallType, Method, RpcServer
from mesh.versioned import Codec, Limits

if TYPE_CHECKING:
    from consensus.ledger.records import Member
    from daemon.backup.schedule.runner import Runner
    from daemon.cluster.core import NodeCore
    from daemon.monitoring.alerts.findings import Finding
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


@BACKUP.message("backup.archives")
@dataclass(frozen=True, slots=True)
class Archives:
    """An RPC that asks a node to list the archives at the destination. The reply has the same type."""

    listing: str = ""  # in the reply, a `StoredArchives` document in JSON


@BACKUP.message("backup.progress")
@dataclass(frozen=True, slots=True)
class Progress:
    """An RPC that asks a node how far its run has come. The reply has the same type."""

    step: str = ""
    written_bytes: int = 0


CHECK = Method("backup.check", Check, Check, BACKUP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
LIST_ARCHIVES = Method("backup.archives", Archives, Archives, BACKUP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)
GET_PROGRESS = Method("backup.progress", Progress, Progress, BACKUP, Role.TRUSTED, Priority.CONTROL, CallType.UNARY)


class BackupScheduler:
    def __init__(self, core: NodeCore, jobs: Jobs, server: RpcServer) -> None:
        self._core = core
        self._jobs = jobs
        self._runner: Runner | None = None
        self._listing = trio.Lock()
        server.register(CHECK, self._check)
        server.register(LIST_ARCHIVES, lambda caller, request: self.archives())
        server.register(GET_PROGRESS, lambda caller, request: self.progress())

    async def run(self) -> None:
        core = self._core
        while RECORD not in core.ledger.state.secrets:
            await core.change_signal.wait_after(core.change_signal.count)
        from daemon.backup.schedule.runner import Runner

        self._runner = Runner(core, self._jobs)
        await self._runner.run()

    def problem(self) -> Finding | None:
        """Describe a backup that cannot run, has failed, is overdue or is incomplete."""
        return self._runner.problem() if self._runner else None

    def warnings(self) -> list[str]:
        return [str(problem)] if (problem := self.problem()) else []

    def removal_notices(self, member: Member) -> list[str]:
        """Say whether the backups end with this member."""
        if RECORD not in self._core.ledger.state.secrets:
            return []
        from daemon.backup.schedule.management import removal_notices

        return removal_notices(self._core, member)

    async def archives(self) -> Archives:
        from daemon.backup.schedule.process import list_archives

        return Archives(json.dumps(await list_archives(self._core, self._listing)))

    async def progress(self) -> Progress:
        return self._runner.progress if self._runner else Progress()

    async def _check(self, caller: Caller, request: Check) -> Check:
        from daemon.backup.schedule.process import check_destination

        return Check(await check_destination(self._core, request.schedule))
