"""Starts an app, or stops it and waits for its replicas to exit."""

from __future__ import annotations

import trio

from daemon.apps.projects import RESTORE_PREFIX, UNCONFIRMED_PREFIX
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import observed
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.written_data import check_replicas_may_end
from daemon.deploys.views.apps import app_summary
from daemon.documents.apps import AppStopped

EXIT_WAIT_S = 15.0
"""Longer than the default `stop.grace`, and shorter than a client's timeout."""


async def start(services: AppComponents, name: str) -> bool:
    """Start a stopped app for a user. Return False if it was running."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    if any(each.startswith((RESTORE_PREFIX, UNCONFIRMED_PREFIX)) for each in services.ledger.state.secrets):
        from daemon.deploys.checkpoints.confirmations import check_confirmed
        from daemon.deploys.checkpoints.pending import check_not_restoring

        check_not_restoring(services, name, "start")
        await check_confirmed(services, name)
    return await services.scheduler.switch(name, stop=False, deadline=change_deadline(services))


async def stop(services: AppComponents, name: str) -> AppStopped:
    await check_replicas_may_end(services, name)
    await services.volumes.written.before_stop(name)
    is_changed = await services.scheduler.switch(name, stop=True, deadline=change_deadline(services))
    summary = app_summary(services, name)
    stopping = await wait_for_exit(services, name, EXIT_WAIT_S)
    replicas = summary.get("replicas_at_start", summary["replicas"])
    return {"name": name, "changed": is_changed, "replicas_at_start": replicas, "stopping": stopping}


async def wait_for_exit(services: AppComponents, name: str, limit_s: float) -> int:
    """Wait for the replicas of a stopped app to exit, and return the number of those that have not."""
    with trio.move_on_after(limit_s):
        while services.ledger.state.runs.is_stopped(name) and _count_running(services, name):
            await services.change_signal.wait_after(services.change_signal.count)
    return _count_running(services, name)


def _count_running(services: AppComponents, name: str) -> int:
    """Count the replicas that are still assigned, or that a live node still reports."""
    state = services.ledger.state
    running = {each.replica_id for each in state.assignments.values() if each.app == name}
    for seen in (observed(services, node_id) for node_id in state.active_members()):
        if seen.record is not None and seen.state == "alive":
            running |= {report.replica_id for report in seen.record.replicas if report.app == name}
    return len(running)
