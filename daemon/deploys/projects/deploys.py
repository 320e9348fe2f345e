"""Deploys a compose project: checks it, prepares its images, and only then changes its services, in order."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial

import trio

from daemon.apps.projects.checkpoints import Checkpoint
from daemon.apps.projects.schedule import Schedule, Step, predecessors
from daemon.deploys.caller import Caller
from daemon.deploys.checkpoints.history import lock_of, mark_success, rollback_command
from daemon.deploys.checkpoints.saving import take_checkpoint
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.order import DeployOrder
from daemon.deploys.projects.imports import import_folder, upload_from_bundle
from daemon.deploys.projects.plans import CheckedProject, about, check_project
from daemon.deploys.projects.records import ProjectRecord, read_record, store_record
from daemon.deploys.projects.releases import Preparation, Prepared, keep_service, release_service, replaced_file_notes
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.projects.requests import ProjectDeployment, ProjectRequest, load_request
from daemon.deploys.projects.switching import start_service
from daemon.deploys.removal import remove_app
from daemon.deploys.removed.reuse import reclaim_secrets
from daemon.deploys.steps.consent import require_consent
from daemon.deploys.steps.container_data import keep_container_data
from daemon.deploys.steps.front_page import page_to_keep
from daemon.deploys.steps.serving import why_down
from daemon.deploys.views.replica_remarks import remarks_of
from daemon.documents.apps import DeployLine
from daemon.documents.projects import ProjectLine, ServiceState
from daemon.web.answers import Emit
from gossip.record import ReplicaRemark
from mesh.errors import DamagedError, FreecloudError, UsageError
from mesh.rpc.failures import sole_error


async def accept_project(services: AppComponents, caller: Caller, deployment: ProjectDeployment) -> Work[ProjectLine]:
    """Check the deploy of a project, and return the work that carries it out."""
    request = await load_request(services, deployment)
    checked = await check_project(services, caller.principal, request)
    _check_folders(request, checked)
    require_consent(caller, checked.detached)
    project = checked.translation.project
    subject = f"the deploy of the project {project}"
    order = DeployOrder(services)
    return Work(
        "deploy.project", subject, lambda emit: _ProjectDeploy(services, caller, request, project, order, emit).run()
    )


def _check_folders(request: ProjectRequest, checked: CheckedProject) -> None:
    for question in checked.translation.questions:
        if question.volume:
            raise UsageError(
                f"{question.place}: {question.folder} would become the new, empty volume {question.volume}",
                hint="name it in the field 'folders', with the value empty or share, or import that volume first",
                code="compose.folder",
            )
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

    def __init__(
        self,
        services: AppComponents,
        caller: Caller,
        request: ProjectRequest,
        project: str,
        order: DeployOrder,
        emit: Emit[ProjectLine],
    ) -> None:
        self._caller = caller
        self._services = services
        self._request = request
        self._project = project
        self._order = order
        self._emit = emit
        self._report = ProjectReport(services, project, emit)
        self._was_stopped = False
        self._to_start: Sequence[str] = ()  # the apps that `projects stop` has stopped
        self._checkpoint: Checkpoint | None = None
        self._cautions: list[tuple[str, str]] = []  # services, each with a warning about its image or checkpoint
        self._failed_at: dict[str, float] = {}  # by service, the time of its rollback

    async def run(self) -> None:
        with ExitStack() as held:
            if self._request.bundle is not None:
                held.enter_context(self._services.bundles.holding(self._request.bundle))
            last = await lock_of(self._services, self._project).run(partial(self._deploy, held), self._report.on_wait)
        await self._emit(last)

    async def _deploy(self, held: ExitStack) -> ProjectLine:
        self._was_stopped = self._report.is_stopped()
        with suppress(DamagedError):  # `_remember` warns about it
            self._to_start = read_record(self._services, self._project).stopped
        self._order.check_project(self._project)  # the lock does not serve those that wait in order
        checked, prepared = await Preparation(
            self._services, self._caller.principal, self._request, held, self._emit_for
        ).run()
        _check_folders(self._request, checked)
        require_consent(self._caller, checked.detached)
        self._report.notes = checked.notes
        for each in prepared.values():
            self._report.notes += replaced_file_notes(self._services, each)
        self._cautions += [(service, each.warning) for service, each in prepared.items() if each.warning]
        if any(each.is_changed for each in prepared.values()):
            prepared = await self._with_front_pages(await self._save(checked, prepared))
        for each in prepared.values():
            await reclaim_secrets(self._services, each.planned.app)
        await self._import_folders(prepared)
        await self._keep_written_data(prepared)
        await self._prune([app for app in checked.orphans if any(each.giver == app for each in checked.handovers)])
        is_healthy = await self._release_all(checked, prepared)
        await self._remember(checked)
        if is_healthy:
            await self._prune(checked.orphans if self._request.prune else [])
            await self._mark_success()
        await self._check_fallbacks(prepared)
        return self._last_line(checked, is_healthy)

    async def _save(self, checked: CheckedProject, prepared: dict[str, Prepared]) -> dict[str, Prepared]:
        """Take the checkpoint, because any service may migrate the data of another. A failure only warns."""
        report = self._report
        app_of = {service: each.app for service, each in checked.apps.items()}
        after = {app_of[name]: [app_of[each] for each in names] for name, names in predecessors(checked.after).items()}
        apps = app_of.values()
        saved = await take_checkpoint(self._services, self._project, "deploy", report.say, also=apps, after=after)
        service_of = {app: service for service, app in app_of.items()}
        self._checkpoint = saved.checkpoint
        for app, warning in saved.warnings.items():
            self._cautions.append((service := service_of.get(app, report.service_of(app)), warning))
            await report.say(f"warning: {warning}", service)
        return {
            service: replace(each, has_snapshot=(each.manifest.volume_app or each.planned.app) in saved.volumes)
            for service, each in prepared.items()
        }

    async def _with_front_pages(self, prepared: dict[str, Prepared]) -> dict[str, Prepared]:
        """Find the front pages that work now. One service's release may break that of the next."""
        if not self._request.checks_pages:
            return prepared
        return prepared | {
            service: replace(each, front_page=await page_to_keep(self._services, each.manifest))
            for service, each in prepared.items()
            if each.is_changed
        }

    async def _remember(self, checked: CheckedProject) -> None:
        """Record the order of the services, and the keys that are left out, also those of inactive services."""
        project, app_of = self._request.project, {service: each.app for service, each in checked.apps.items()}
        inactive = tuple(f"{name}." for name in project.inactive)
        try:
            old = read_record(self._services, self._project)
            after = {app_of[name]: [app_of[each] for each in names] for name, names in checked.after.items()}
            after |= {app: [*names] for app, names in old.after.items() if app in project.inactive_apps}
            without = {*project.without, *(key for key in old.without if key.startswith(inactive))}
            stopped = list(filter(self._services.ledger.state.runs.is_stopped, old.stopped))
            await store_record(self._services, self._project, ProjectRecord(after, sorted(without), stopped))
        except FreecloudError as error:
            self._report.warn(self._project, f"the order of the services and `--without` are not remembered: {error}")

    async def _mark_success(self) -> None:
        try:
            if self._checkpoint is not None:
                await mark_success(self._services, self._project, self._checkpoint.number)
        except FreecloudError as error:
            self._report.warn(self._project, f"the checkpoints do not record that this deploy succeeded: {error}")

    async def _import_folders(self, prepared: dict[str, Prepared]) -> None:
        for service, each in prepared.items():
            for wanted in each.planned.imports:

                async def show(text: str, service: str = service, folder: str = wanted.folder) -> None:
                    await self._report.say(f"importing {folder}: {text}" if text else f"importing {folder}", service)

                try:
                    if (upload := self._request.uploads.get(wanted.folder)) is None:
                        assert self._request.bundle is not None
                        upload = await upload_from_bundle(self._services, self._request.bundle, wanted.folder)
                    warnings = await import_folder(self._services, wanted, upload, each.manifest, show)
                except (FreecloudError, BaseExceptionGroup) as error:
                    raise about(each.planned, sole_error(error)) from error
                self._report.warn(wanted.folder, *warnings)
                volume = f"{wanted.app}/{wanted.volume}"
                self._report.notes.append(
                    f"imported {wanted.folder} into the volume {volume}; the folder is not read again"
                )

    async def _keep_written_data(self, prepared: dict[str, Prepared]) -> None:
        """Fill the new volumes from the containers, before the release of any service can create them empty."""
        for service, each in prepared.items():
            state = self._services.ledger.state
            if each.is_changed and (app := state.apps.get(each.planned.app)) is not None:
                base, emit = state.releases[app.name, app.current], self._emit_for(service)
                # The service's release looks again, and shows the warnings.
                await keep_container_data(self._services, self._caller, each.manifest, base, emit)

    async def _prune(self, apps: list[str]) -> None:
        for app in apps:
            if app not in self._report.states and app in self._services.ledger.state.apps:
                await self._report.say(f"removing {app}")
                removed = await remove_app(self._services, app)
                self._report.states[app] = "removed", ""
                for user in removed["effects"].get("users", ()):
                    self._report.notes.append(f"removed the user {user}, who had no app but {app}")
                for volume in (f"{app}/{name}" for name in removed["effects"]["volumes"]):
                    self._report.notes.append(f"kept the volume {volume}; `freecloud volumes rm {volume}` deletes it")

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
            app, states = prepared[service].planned.app, self._report.states
            states[app] = await self._release(prepared[service])
            if states[app][0] == "stopped" and app in self._to_start:  # as `docker compose up` does
                self._report.warnings[service] = []
                await start_service(self._services, self._project, app, self._report)
            state = states[app][0]
            if state not in ("failed", "rolled-back"):
                schedule.succeed(service, trio.current_time(), is_new=state == "healthy")
            elif missed := schedule.fail(service, self._failed_at.pop(service, trio.current_time())):
                await self._report.say(
                    f"it may need {', '.join(sorted(missed))}, and is tried again after that", service
                )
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
            app = self._services.ledger.state.apps.get(planned.app)
            if app is not None and line["release"] and app.current < line["release"]:  # the last line comes later
                self._failed_at.setdefault(planned.service, trio.current_time())
            await self._emit_for(planned.service)(line)

        try:
            if not prepared.is_changed:
                await keep_service(self._services, prepared)
                return "stopped" if self._services.ledger.state.runs.is_stopped(planned.app) else "unchanged", ""
            await release_service(self._services, self._caller, prepared, self._order.index, emit)
        except (FreecloudError, BaseExceptionGroup) as error:
            return "failed", str(sole_error(error))
        outcome, text = lines[0]["outcome"], lines[0]["text"].removeprefix(f"{planned.app}: ")
        self._report.warnings[planned.service] = []  # those of a first attempt
        self._report.warn(planned.service, *lines[0]["warnings"])
        if outcome == "healthy":
            has_exited = remarks_of(self._services, planned.app) == {ReplicaRemark.COMPLETED}
            return "completed" if planned.must_complete or has_exited else "healthy", ""
        is_awaited = planned.must_complete and not self._was_stopped and planned.app not in self._to_start
        if outcome == "stopped" and not is_awaited:  # a start keeps the order
            return "stopped", ""
        return "rolled-back" if outcome == "rolled-back" else "failed", text

    async def _check_fallbacks(self, prepared: dict[str, Prepared]) -> None:
        """Report a service as failed if the release that it was rolled back to is down."""
        for each in prepared.values():
            state, detail = self._report.states.get(app := each.planned.app, ("", ""))
            if state == "rolled-back" and await why_down(self._services, app, each.front_page, wait=False):
                self._report.states[app] = "failed", detail
                cure = f"see `freecloud apps logs {app}`"
                self._report.warn(each.planned.service, f"it is down, and the deploy may have changed its data; {cure}")

    def _last_line(self, checked: CheckedProject, is_healthy: bool) -> ProjectLine:
        report, apps = self._report, {service: each.app for service, each in checked.apps.items()}
        failed = [name for name, app in apps.items() if report.states.get(app, ("",))[0] in ("failed", "rolled-back")]
        skipped = f"left alone, because {', '.join(failed)} failed"
        results = [report.result(service, app, skipped) for service, app in apps.items()]
        if self._request.prune:
            results += [report.result(report.service_of(app), app, skipped) for app in checked.orphans]
        for service, warning in self._cautions:
            report.warn(service, warning)
        text = "all services are deployed" if is_healthy else f"the deploy of {', '.join(failed)} failed"
        line = report.last_line(text, results, is_healthy=is_healthy)
        if self._checkpoint is not None and not is_healthy:
            line["checkpoint"] = self._checkpoint.first
            line["rollback"] = rollback_command(self._project, self._checkpoint.first)
            line["text"] += f"; `{line['rollback']}` returns all services and their data to the state before"
        return line

    def _emit_for(self, service: str) -> Emit[DeployLine]:
        return lambda line: self._report.say(line["text"].removeprefix(f"{line['app']}: "), service, line)
