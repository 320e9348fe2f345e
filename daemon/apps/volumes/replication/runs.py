"""Ends the runs that use an app's store."""

from __future__ import annotations

import trio

from daemon.apps.volumes.context import VolumeContext

WAIT_S, CHECK_EVERY_S = 0.5, 0.02


def has_runs(context: VolumeContext, app: str) -> bool:
    return any(run.replicated for run in context.attachments.runs.get(app, {}).values())


async def have_ended(context: VolumeContext, app: str) -> bool:
    """Wait a moment for the runs, which `AppDriver` stops. Return whether their last files are in the store."""
    with trio.move_on_after(WAIT_S):
        while has_runs(context, app):  # noqa: ASYNC110 - the list of runs has no signal
            await trio.sleep(CHECK_EVERY_S)
    async with context.attachments.locks[app]:
        return not any(run.replicated for run, _ in await context.attachments.live(app))


async def withdraw_replicas(context: VolumeContext, app: str) -> None:
    """Send the replicas no more requests, and let them not count the end of their runs as a failure. Do not wait."""
    run_ids = {run.run_id for run in context.attachments.runs.get(app, {}).values() if run.replicated}
    for replica in context.runner.replicas():
        if (facts := replica.run_facts) is not None and facts.run_id in run_ids:
            with trio.move_on_after(0):
                await replica.yield_volumes()


async def kill_lost_runs(context: VolumeContext, app: str) -> None:
    """Kill the runs whose primary has ended. They can save nothing, so a grace period would only delay the app."""
    attachments = context.attachments
    if not has_runs(context, app):
        return
    async with attachments.locks[app]:
        lost = [process for run, process in await attachments.live(app) if run.has_lost_mount()]
    async with trio.open_nursery() as nursery:
        for process in lost:
            nursery.start_soon(process.stop, 0.0)
    async with attachments.locks[app]:
        await attachments.live(app)
