"""The leader's attempts to finish a restore, a clone or a rename whose node has died."""

from __future__ import annotations

from dataclasses import replace

from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.history import lock_of
from daemon.deploys.checkpoints.pending import read_pending, write_pending
from daemon.deploys.checkpoints.renames import finish_rename
from daemon.deploys.checkpoints.restores import Restore
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.reports import ProjectReport
from daemon.documents.projects import ProjectLine

ATTEMPTS = 10
"""After a power cut, the first ones may find that a node is not back yet."""


async def finish_restore(services: AppComponents, group: str) -> None:
    """Make one attempt."""

    async def discard(line: ProjectLine) -> None:
        """Take a line of progress, which no client follows."""

    async def attempt() -> None:
        await services.ledger.read_barrier(deadline=change_deadline(services))
        if (pending := read_pending(services, group)) is None or pending.error:
            return
        request, is_last = pending.request, pending.attempts + 1 >= ATTEMPTS
        await write_pending(services, group, replace(pending, attempts=pending.attempts + 1))
        if request.is_rename:
            last = await finish_rename(services, request.original, group, report, is_last=is_last)
        else:
            last = await Restore(services, request, report, was_begun=True, is_last=is_last).run()
        services.events.add("checkpoint.restored", f"finished an interrupted {request.noun}: {last['text']}")

    report = ProjectReport(services, group, discard)
    await lock_of(services, group).run(attempt, report.on_wait)
