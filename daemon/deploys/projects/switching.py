"""Stops, starts or restarts all services of a project, in the order of `depends_on`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import replace
from typing import Literal

import trio

from consensus.ledger.records import ReleaseState
from daemon.apps.projects.members import members_of
from daemon.apps.projects.schedule import predecessors
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.history import lock_of
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.projects.records import read_record, store_record
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.restarts import follow_restart
from daemon.deploys.steps.rollouts import follow_release
from daemon.deploys.steps.serving import why_unhealthy
from daemon.deploys.steps.written_data import check_replicas_may_end
from daemon.deploys.stopping import start, stop, wait_for_exit
from daemon.deploys.views.replica_remarks import has_completed
from daemon.documents.apps import DeployLine, RestartLine
from daemon.documents.projects import ProjectLine, ServiceState
from daemon.web.answers import Emit
from mesh.errors import FreecloudError
from mesh.rpc.failures import sole_error

Action = Literal["stop", "start", "restart"]

_DONE = {"stop": "stopped", "start": "started", "restart": "restarted"}


async def accept_switch(services: AppComponents, project: str, action: Action) -> Work[ProjectLine]:
    """Check that the project exists, and return the work. That goes on if the client leaves."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    members_of(services.ledger.state, project)

    async def run(emit: Emit[ProjectLine]) -> None:
        report = ProjectReport(services, project, emit)
        await emit(await lock_of(services, project).run(_Switch(services, project, action, report).run, report.on_wait))

    subject = f"the {action} of the project {project}"
    return Work(f"project.{action}", subject, run, failure_event="project.failed", keeps_releases=False)


async def start_service(services: AppComponents, project: str, app: str, report: ProjectReport) -> None:
    """Start one service for a deploy that holds the project's lock, and put its state in the report."""
    await _Switch(services, project, "start", report).switch(app)


class _Switch:
    """One stop, start or restart of a project, under its lock. A service that fails does not hold up the others."""

    def __init__(self, services: AppComponents, project: str, action: Action, report: ProjectReport) -> None:
        self._services = services
        self._project = project
        self._action = action
        self._report = report

    async def run(self) -> ProjectLine:
        report, apps = self._report, members_of(self._services.ledger.state, self._project)
        record, stopped = read_record(self._services, self._project), []
        after = predecessors({app: [each for each in record.after.get(app, ()) if each in apps] for app in apps})
        if self._action == "stop":
            after = {app: {other for other in apps if app in after[other]} for app in apps}
            is_stopped = self._services.ledger.state.runs.is_stopped
            stopped = sorted(app for app in apps if app in record.stopped or not is_stopped(app))
        await store_record(self._services, self._project, replace(record, stopped=stopped))
        await each_after(after, self.switch)
        failed = [report.service_of(app) for app in apps if report.states[app][0] == "failed"]
        text = f"the {self._action} of {', '.join(failed)} failed" if failed else _DONE[self._action]
        results = [report.result(report.service_of(app), app) for app in apps]
        line = report.last_line(text, results, is_healthy=not failed)
        if self._action == "stop":
            line["warnings"], line["access"] = [], []  # they are about services that should be running
        return line

    async def switch(self, app: str) -> None:
        state: ServiceState
        try:
            problem = await (self._stop(app) if self._action == "stop" else self._start(app))
            is_done = has_completed(self._services, self._services.scheduler.manifest_of(app))
            state = "stopped" if self._action == "stop" else "completed" if is_done else "healthy"
        except (FreecloudError, BaseExceptionGroup) as error:
            state, problem = "failed", str(sole_error(error))
        self._report.states[app] = ("failed", f"{problem}; see `freecloud apps why {app}`") if problem else (state, "")

    async def _stop(self, app: str) -> str:
        await self._report.say("stopping", self._report.service_of(app))
        await stop(self._services, app)
        grace_s = self._services.scheduler.manifest_of(app).stop.grace_s
        return "a replica has not exited yet" if await wait_for_exit(self._services, app, grace_s) else ""

    async def _start(self, app: str) -> str:
        """Start or restart an app, and return why it does not run, or ""."""
        services, service, problems = self._services, self._report.service_of(app), [""]

        async def relay(line: DeployLine | RestartLine) -> None:
            text = line["text"].removeprefix(f"{app}: ")
            if line["outcome"] is None:
                await self._report.say(text, service)
            elif line["outcome"] not in ("healthy", "restarted"):
                problems.append(text)

        if was_stopped := await start(services, app):
            await self._report.say("starting", service)
        if (known := services.ledger.state.apps.get(app)) and known.state is ReleaseState.ROLLING:
            await follow_release(services, app, known.current, relay)  # it was deployed while it was stopped
        elif self._action == "restart" and not was_stopped and known and known.replicas:
            await check_replicas_may_end(services, app)
            index = await services.scheduler.restart(app, deadline=change_deadline(services))
            await follow_restart(services, app, index, relay)
        else:
            return await why_unhealthy(services, app)
        return problems[-1]


async def each_after(after: Mapping[str, Iterable[str]], work: Callable[[str], Awaitable[None]]) -> None:
    """Do the work for all of these apps at once, except that each waits for those that it names."""
    done = {app: trio.Event() for app in after}

    async def run(app: str) -> None:
        for other in done.keys() & after[app]:
            await done[other].wait()
        await work(app)
        done[app].set()

    async with trio.open_nursery() as nursery:
        for app in after:
            nursery.start_soon(run, app)
