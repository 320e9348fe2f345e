"""The entry point for scheduled backups on a trusted node. It imports the implementation once a schedule exists."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import trio

from consensus.ledger.records import Member
from daemon.backup.coverage import Coverage
from daemon.backup.schedule.messages import (
    CHECK,
    GET_PROGRESS,
    IS_RESTORING,
    LIST_ARCHIVES,
    RECORD,
    Archives,
    Check,
    Progress,
    Restoring,
)
from daemon.base.advice import symptom
from daemon.cluster.core import NodeCore
from mesh.job import Jobs
from mesh.rpc.server import Caller, RpcServer

if TYPE_CHECKING:
    from daemon.backup.schedule.runner import Runner
    from daemon.monitoring.alerts.findings import Finding


class BackupScheduler:
    def __init__(self, core: NodeCore, jobs: Jobs, server: RpcServer) -> None:
        self._core = core
        self._jobs = jobs
        self.coverage = Coverage(core)
        self._runner: Runner | None = None
        self._listing = trio.Lock()
        server.register(CHECK, self._check)
        server.register(LIST_ARCHIVES, lambda caller, request: self.archives(request))
        server.register(GET_PROGRESS, lambda caller, request: self.progress())
        server.register(IS_RESTORING, self._is_restoring)

    async def run(self) -> None:
        core = self._core
        if core.home.scratch.exists():
            from daemon.backup.schedule.process import remove_scratch_node

            await remove_scratch_node(core)
        while RECORD not in core.ledger.state.secrets:
            await core.change_signal.wait_after(core.change_signal.count)
        from daemon.backup.schedule.runner import Runner

        self._runner = Runner(core, self._jobs)
        await self._runner.run()

    def problem(self, report: Progress | None = None) -> Finding | None:
        """Describe a backup that cannot run, has failed, is overdue, is incomplete or is not verified."""
        return self._runner.problem(report) if self._runner else None

    def warnings(self) -> list[str]:
        found = self.problem()
        return [symptom(str(found), found.summary, [found.absent_node], found.key)] if found else []

    def removal_notices(self, member: Member) -> list[str]:
        """Say whether the backups end with this member."""
        if RECORD not in self._core.ledger.state.secrets:
            return []
        from daemon.backup.schedule.management import removal_notices

        return removal_notices(self._core, member)

    async def archives(self, request: Archives) -> Archives:
        from daemon.backup.schedule.process import list_archives

        retention = json.loads(request.retention or "{}")
        return Archives(json.dumps(await list_archives(self._core, self._listing, retention)))

    async def progress(self) -> Progress:
        return await self._runner.report() if self._runner else Progress()

    async def _is_restoring(self, caller: Caller, request: Restoring) -> Restoring:
        from daemon.backup.command_lock import is_restore_running

        return Restoring(is_restore_running(self._core.home.socket))

    async def _check(self, caller: Caller, request: Check) -> Check:
        from daemon.backup.schedule.process import check_destination

        return Check(await check_destination(self._core, request.schedule))
