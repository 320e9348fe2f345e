"""Stops an app and waits for its replicas to exit, and follows an app that is started again."""

from __future__ import annotations

import trio

from consensus.ledger.records import ReleaseState
from daemon.api.apps.deploys import follow_release
from daemon.api.apps.published import port_documents
from daemon.api.apps.restarts import follow_restart
from daemon.api.apps.rollouts import deploy_line
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.api.views import app_summary
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import observed
from daemon.documents.apps import AppStopped, DeployLine, RestartLine
from daemon.web.answers import Emit

EXIT_WAIT_S = 15.0
"""Longer than the default `stop.grace`, and shorter than a client's timeout."""


async def stop(services: Services, name: str) -> AppStopped:
    is_changed = await services.scheduler.switch(name, stop=True, deadline=change_deadline(services))
    summary = app_summary(services, name)
    with trio.move_on_after(EXIT_WAIT_S):
        while services.ledger.state.runs.is_stopped(name) and _count_running(services, name):
            await services.pulse.wait_after(services.pulse.count)
    replicas = summary.get("replicas_at_start", summary["replicas"])
    return {
        "name": name,
        "changed": is_changed,
        "replicas_at_start": replicas,
        "stopping": _count_running(services, name),
    }


def _count_running(services: Services, name: str) -> int:
    """Count the replicas that are still assigned, or that a live node still reports."""
    state = services.ledger.state
    running = {each.replica_id for each in state.assignments.values() if each.app == name}
    for seen in (observed(services, node_id) for node_id in state.active_members()):
        if seen.record is not None and seen.state == "alive":
            running |= {report.replica_id for report in seen.record.replicas if report.app == name}
    return len(running)


async def follow_start(call: Call, name: str, is_changed: bool, emit: Emit[DeployLine]) -> None:
    """Report until the app's replicas are healthy. A release that was made while it was stopped rolls out now."""
    app = app_summary(call.services, name)
    release = app["release"]
    await emit(deploy_line(name, release, "starting" if is_changed else "the app was not stopped"))
    if app["state"] == ReleaseState.ROLLING.value:
        await follow_release(call, name, release, emit)
        return

    async def relay(line: RestartLine) -> None:
        text = line["text"].removeprefix(f"{name}: ")
        if line["outcome"] == "restarted":
            last = deploy_line(name, release, text, "healthy", urls=app["urls"])
            if "service" in app:
                last["service"] = app["service"]
            if published := port_documents(call.services, call.services.ports, name):
                last["published"] = published
            await emit(last)
        elif line["outcome"] == "stalled":
            await emit(deploy_line(name, release, f"{text}; see `freecloud apps why {name}`", "failed"))
        else:
            await emit(deploy_line(name, release, text))

    await follow_restart(call.services, name, 0, relay, "start")
