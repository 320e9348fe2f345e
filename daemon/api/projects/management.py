"""The handlers that list and show projects, follow their logs, and remove them."""

from __future__ import annotations

from collections.abc import Collection

import trio

from daemon.api.apps.app_logs import line_count, stream_logs
from daemon.api.deploy_jobs import JobProgress, caller_of
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.api.volumes.views import volume_documents
from daemon.apps.projects.members import all_projects, members_of, removal_order
from daemon.apps.volumes.warnings import current_view
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.history import lock_of
from daemon.deploys.projects.records import read_record
from daemon.deploys.projects.switching import Action
from daemon.deploys.removal import describe_removals, prepare_removals, remove_app
from daemon.deploys.views.apps import app_summary
from daemon.deploys.views.published import published_ports
from daemon.deploys.views.removal_notices import with_notices
from daemon.deploys.views.replica_remarks import has_completed
from daemon.documents.apps import AppSummary, LogLine
from daemon.documents.projects import (
    Project,
    ProjectLine,
    ProjectLogLine,
    ProjectRemoved,
    Projects,
    ProjectService,
    ProjectSummary,
)
from daemon.web.answers import Emit, Lines
from mesh.errors import ConflictError, MissingError
from scheduler.manifest.manifest import Manifest
from scheduler.runtimes.messages import LogsRequest

LOCK_WAIT_S = 60.0
"""The longest wait of a removal for a deploy. It outlasts the lock of a node that was killed."""


async def list_projects(call: Call) -> Projects:
    projects = all_projects(call.services.ledger.state)
    summaries = [_summary(call.services, name, apps) for name, apps in projects.items()]
    return {"projects": summaries, "checks_identity": True}


async def show_project(call: Call) -> Project:
    services, name = call.services, call.path("name")
    members, view = members_of(services.ledger.state, name), current_view(services)
    healths = services.volumes.healths(view)
    return {
        **_summary(services, name, members),
        "services": [_service(services, manifest) for manifest in members.values()],
        "volumes": [each for app in members for each in volume_documents(view, app, health=healths.get(app))],
        "without": list(read_record(services, name).without),
    }


def _summary(services: Services, name: str, members: Collection[str]) -> ProjectSummary:
    apps = [app_summary(services, app) for app in members]
    summary: ProjectSummary = {
        "name": name,
        "state": "stable",
        "apps": list(members),
        "replicas": sum(app["replicas"] for app in apps),
        "healthy": sum(app["healthy"] for app in apps),
        "urls": [url for app in apps for url in app["urls"]],
    }
    running: list[AppSummary] = [app for app in apps if not app["stopped"]]
    if any(app["state"] == "failed" for app in running):
        summary["state"] = "failed"
    elif any(app["state"] == "rolling" for app in running):
        summary["state"] = "rolling"
    elif len(running) < len(apps) and not summary["replicas"]:
        summary["state"] = "stopped"
    elif len(running) < len(apps) or any(app["healthy"] < app["replicas"] for app in apps):
        summary["state"] = "degraded"
    return summary


def _service(services: Services, manifest: Manifest) -> ProjectService:
    return {
        **app_summary(services, manifest.name),
        "image": (manifest.container and manifest.container.image) or None,
        "completes": has_completed(services, manifest),
        "published": published_ports(services, manifest.name),
    }


async def project_logs(call: Call) -> Lines[ProjectLogLine]:
    services, follow = call.services, call.is_set("follow")
    lines = line_count(call.query("lines", "100"), least=0)
    apps, writing = list(members_of(services.ledger.state, call.path("name"))), trio.Lock()

    async def relay(app: str, emit: Emit[ProjectLogLine]) -> None:
        async def send(line: LogLine) -> None:
            async with writing:
                await emit({**line, "app": app})

        try:
            await stream_logs(services, LogsRequest(app, "", lines, follow), send)
        except MissingError:
            if app in services.ledger.state.apps:  # otherwise it was removed meanwhile, and left no logs
                raise

    async def produce(emit: Emit[ProjectLogLine]) -> None:
        async with trio.open_nursery() as nursery:
            for app in apps:
                if follow:
                    nursery.start_soon(relay, app, emit)
                else:
                    await relay(app, emit)

    return Lines(produce)


async def stop_project(call: Call) -> Lines[ProjectLine]:
    return await _switch(call, "stop")


async def start_project(call: Call) -> Lines[ProjectLine]:
    return await _switch(call, "start")


async def restart_project(call: Call) -> Lines[ProjectLine]:
    return await _switch(call, "restart")


async def _switch(call: Call, action: Action) -> Lines[ProjectLine]:
    return JobProgress(call, await call.services.deploys.switch_project(caller_of(call), call.path("name"), action))


async def preview_removal(call: Call) -> ProjectRemoved:
    services, name = call.services, call.path("name")
    await services.ledger.read_barrier(deadline=change_deadline(services))
    apps = removal_order(members_of(services.ledger.state, name))
    return {
        "name": name,
        "done": False,
        "apps": [with_notices(each) for each in await describe_removals(services, apps)],
    }


async def remove_project(call: Call) -> ProjectRemoved:
    services, name, began = call.services, call.path("name"), trio.current_time()

    async def remove() -> ProjectRemoved:
        await services.ledger.read_barrier(deadline=change_deadline(services))
        previews = await prepare_removals(
            services, removal_order(members_of(services.ledger.state, name)), can_undo=True
        )
        for preview in previews:  # they describe the project as a whole, unlike the result of each removal
            await remove_app(services, preview["name"])
            preview["done"] = True
        return {"name": name, "done": True, "apps": [with_notices(each) for each in previews]}

    async def on_wait() -> None:
        if trio.current_time() - began > LOCK_WAIT_S:
            what, why = f"cannot remove the project {name}", "it is being deployed"
            raise ConflictError(what, why=why, hint="wait until the deploy ends", code="project.busy")

    await preview_removal(call)
    return await lock_of(services, name).run(remove, on_wait)
