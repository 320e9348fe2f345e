"""Deploys a compose project: checks it, prepares its images, and only then changes its services, in order."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

import trio

from daemon.api.apps.app_removal import remove_app
from daemon.api.operations import Call
from daemon.api.projects.imports import import_folder, upload_from_bundle
from daemon.api.projects.management import lock_of, published_ports
from daemon.api.projects.plans import CheckedProject, about, check_project
from daemon.api.projects.releases import Preparation, Prepared, keep_service, release_service
from daemon.api.projects.requests import ProjectRequest, read_request
from daemon.api.views import app_summary
from daemon.apps.projects.schedule import Schedule, Step
from daemon.documents.apps import DeployLine
from daemon.documents.projects import ProjectLine, ServiceResult, ServiceState
from daemon.edge.gateway.exposure import access_note, unchosen_exposure
from daemon.web.answers import Emit, Lines
from mesh.errors import FreecloudError, UsageError
from mesh.rpc.failures import sole_error

PEER_WARNING = "it uses "
"""Begins a warning about another service, which may be out of date by the end of the deploy."""


async def deploy_project(call: Call) -> Lines[ProjectLine]:
    request = await read_request(call)
    checked = await check_project(call, request)  # a mistake is a plain 400, not a line in a stream
    _check_folders(request, checked)
    return Lines(lambda emit: _ProjectDeploy(call, request, checked.translation.project, emit).run())


def _check_folders(request: ProjectRequest, checked: CheckedProject) -> None:
    if (question := next(iter(checked.translation.questions), None)) is not None:
        raise UsageError(
            f"{question.place}: cannot tell whether the folder {question.folder} holds data or code",
            hint="name it in the field 'folders', with the value import or ship",
            code="compose.folder",
        )
    for planned in checked.apps.values():
        for wanted in planned.imports:
            if wanted.folder not in request.uploads and not request.is_bundle_whole:
                why, hint = "its content was not sent", "deploy again"
                raise about(planned, UsageError(f"cannot import the folder {wanted.folder}", why=why, hint=hint))


class _ProjectDeploy:
    """One deploy of a project, and its stream of progress."""

    def __init__(self, call: Call, request: ProjectRequest, project: str, emit: Emit[ProjectLine]) -> None:
        self._call = call
        self._services = call.services
        self._request = request
        self._project = project
        self._emit = emit
        self._writing = trio.Lock()
        self._has_waited = False
        self._states: dict[str, tuple[ServiceState, str]] = {}  # by app, with the cause of a failure
        self._warnings: dict[str, list[str]] = {}  # by service
        self._notes: list[str] = []

    async def run(self) -> None:
        with ExitStack() as held:
            if self._request.bundle is not None:
                held.enter_context(self._services.bundles.holding(self._request.bundle))
            last = await lock_of(self._services, self._project).run(partial(self._deploy, held), self._on_wait)
        await self._emit(last)

    async def _on_wait(self) -> None:
        if not self._has_waited:
            self._has_waited = True
            await self._say("waiting for another deploy or removal of this project")

    async def _deploy(self, held: ExitStack) -> ProjectLine:
        checked, prepared = await Preparation(self._call, self._request, held, self._emit_for).run()
        _check_folders(self._request, checked)
        self._notes = checked.notes
        await self._import_folders(prepared)
        await self._prune([app for app in checked.orphans if any(each.giver == app for each in checked.handovers)])
        if is_healthy := await self._release_all(checked, prepared):
            await self._prune(checked.orphans if self._request.prune else [])
        return self._last_line(checked, is_healthy)

    async def _import_folders(self, prepared: dict[str, Prepared]) -> None:
        for service, each in prepared.items():
            for wanted in each.planned.imports:

                async def show(text: str, service: str = service, folder: str = wanted.folder) -> None:
                    await self._say(f"importing {folder}: {text}" if text else f"importing {folder}", service)

                try:
                    if (upload := self._request.uploads.get(wanted.folder)) is None:
                        assert self._request.bundle is not None
                        upload = await upload_from_bundle(self._services, self._request.bundle, wanted.folder)
                    warnings = await import_folder(self._services, wanted, upload, each.manifest, show)
                except (FreecloudError, BaseExceptionGroup) as error:
                    raise about(each.planned, sole_error(error)) from error
                self._warnings.setdefault(wanted.folder, []).extend(warnings)
                volume = f"{wanted.app}/{wanted.volume}"
                self._notes.append(f"imported {wanted.folder} into the volume {volume}; the folder is not read again")

    async def _prune(self, apps: list[str]) -> None:
        for app in apps:
            if app not in self._states and app in self._services.ledger.state.apps:
                await self._say(f"removing {app}")
                removed = await remove_app(self._services, app)
                self._states[app] = "removed", ""
                for volume in (f"{app}/{name}" for name in removed["effects"]["volumes"]):
                    self._notes.append(f"kept the volume {volume}; `freecloud volumes rm {volume}` deletes it")

    async def _release_all(self, checked: CheckedProject, prepared: dict[str, Prepared]) -> bool:
        """Deploy the services as the schedule allows. Return whether all succeeded."""
        service_of = {each.planned.app: service for service, each in prepared.items()}
        calls = {
            service: {service_of[app] for _, app in each.manifest.network.uses if app in service_of}
            for service, each in prepared.items()
            if not each.planned.must_complete
        }
        schedule = Schedule(checked.after, calls)
        send, receive = trio.open_memory_channel[None](len(prepared))

        async def attempt(service: str) -> None:
            state, _ = self._states[prepared[service].planned.app] = await self._release(prepared[service])
            if state not in ("failed", "rolled-back"):
                schedule.succeed(service, trio.current_time(), is_new=state == "healthy")
            elif missed := schedule.fail(service, trio.current_time()):
                await self._say(f"it may need {', '.join(sorted(missed))}, and is tried again after that", service)
            await send.send(None)

        async with trio.open_nursery() as nursery:
            while True:
                for service in schedule.take_ready():
                    nursery.start_soon(attempt, service)
                if schedule.is_over:
                    break
                await receive.receive()
        return all(step is Step.SUCCEEDED for step in schedule.steps.values())

    async def _release(self, prepared: Prepared) -> tuple[ServiceState, str]:
        planned, lines = prepared.planned, list[DeployLine]()

        async def emit(line: DeployLine) -> None:
            lines[:] = [line]
            await self._emit_for(planned.service)(line)

        try:
            if not prepared.is_changed:
                await keep_service(self._services, prepared)
                return "stopped" if self._services.ledger.state.runs.is_stopped(planned.app) else "unchanged", ""
            await release_service(self._call, prepared, emit)
        except (FreecloudError, BaseExceptionGroup) as error:
            return "failed", str(sole_error(error))
        outcome, text = lines[0]["outcome"], lines[0]["text"].removeprefix(f"{planned.app}: ")
        told_once = (PEER_WARNING, *([lines[0]["exposure"]["warning"]] if "exposure" in lines[0] else []))
        self._warnings[planned.service] = [each for each in lines[0]["warnings"] if not each.startswith(told_once)]
        if outcome == "healthy":
            return "completed" if planned.must_complete else "healthy", ""
        if outcome == "stopped" and not planned.must_complete:
            return "stopped", ""
        return "rolled-back" if outcome == "rolled-back" else "failed", text

    def _last_line(self, checked: CheckedProject, is_healthy: bool) -> ProjectLine:
        apps = {service: each.app for service, each in checked.apps.items()}
        failed = [name for name, app in apps.items() if self._states.get(app, ("",))[0] in ("failed", "rolled-back")]
        skipped = f"left alone, because {', '.join(failed)} failed"
        results = [self._result(service, app, skipped) for service, app in apps.items()]
        if self._request.prune:
            results += [self._result(app.removeprefix(f"{self._project}-"), app, skipped) for app in checked.orphans]
        line = self._line("all services are deployed" if is_healthy else f"the deploy of {', '.join(failed)} failed")
        line["outcome"], line["services"], line["notes"] = "healthy" if is_healthy else "failed", results, self._notes
        line["warnings"] = [
            f"{name}: {text}" for name, texts in self._warnings.items() for text in dict.fromkeys(texts)
        ]
        if (exposure := unchosen_exposure(self._services)) and exposure["apps"]:
            line["warnings"].append(exposure["warning"])
        if access := [note for app in apps.values() if (note := access_note(self._services, app))]:
            line["access"] = access
        return line

    def _result(self, service: str, app: str, skipped: str) -> ServiceResult:
        state, detail = self._states.get(app, ("skipped", skipped))
        result: ServiceResult
        result = {
            "service": service,
            "app": app,
            "state": state,
            "release": None,
            "detail": detail,
            "urls": [],
            "published": [],
        }
        if app in self._services.ledger.state.apps:
            summary, warnings = app_summary(self._services, app), self._warnings.setdefault(service, [])
            result["release"], result["urls"] = summary["release"], summary["urls"]
            result["published"] = published_ports(self._services, app)
            warnings += [each for each in summary["warnings"] if not each.startswith(PEER_WARNING)]
            if state == "stopped":
                warnings.append(f"it is stopped; start it with `freecloud apps start {app}`")
            elif state == "unchanged" and summary["healthy"] < summary["replicas"]:
                warnings.append(f"it is unchanged, but has too few healthy replicas; see `freecloud apps why {app}`")
        return result

    def _line(self, text: str, service: str | None = None, deploy: DeployLine | None = None) -> ProjectLine:
        return {
            "project": self._project,
            "text": f"{service or self._project}: {text}",
            "service": service,
            "deploy": deploy,
            "outcome": None,
            "services": [],
            "notes": [],
            "warnings": [],
        }

    async def _say(self, text: str, service: str | None = None, deploy: DeployLine | None = None) -> None:
        async with self._writing:
            await self._emit(self._line(text, service, deploy))

    def _emit_for(self, service: str) -> Emit[DeployLine]:
        return lambda line: self._say(line["text"].removeprefix(f"{line['app']}: "), service, line)
