"""Returns a project's releases, variables, volumes and PostgreSQL databases to a checkpoint.

The whole project is stopped meanwhile, so that no release ever runs on the data of another. Every step can be repeated,
so the same command finishes a rollback that was interrupted. Its undo is then the checkpoint of the first attempt.
"""

from __future__ import annotations

from collections.abc import Mapping

from consensus.ledger.features.volume_records import for_volumes
from daemon.apps.projects.checkpoints import Checkpoint, SavedApp
from daemon.apps.projects.databases import project_databases
from daemon.apps.volumes.requests import plan_restore
from daemon.apps.volumes.warnings import current_view
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.projects.checkpoints import (
    describe_project,
    drop_draft,
    lock_of,
    mark_success,
    rollback_command,
    save_data,
    store_checkpoint,
    store_draft,
)
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.projects.rollback_plans import plan_rollback, restored_data
from daemon.deploys.projects.switching import each_after
from daemon.deploys.removal import remove_app
from daemon.deploys.steps.resources import reopen_database
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.serving import why_unhealthy
from daemon.deploys.steps.volume_progress import Progress
from daemon.deploys.stopping import stop
from daemon.deploys.views.replica_remarks import has_completed
from daemon.documents.projects import ProjectLine, ProjectRollback, RestoredVolumes
from daemon.documents.volumes import VolumeProgress
from daemon.web.answers import Emit
from mesh.errors import FailedError, FreecloudError, rebuild
from mesh.rpc.failures import sole_error

SECOND_WAIT_S = 20.0
"""For a service that has failed while the others were starting."""


async def accept_rollback(
    services: AppComponents, project: str, to: int | None, *, keep_data: bool
) -> Work[ProjectLine]:
    """Check a rollback, and return its work. That cannot be cancelled, because the project would stay stopped."""
    target, _ = await plan_rollback(services, project, to, keep_data=keep_data)

    async def run(emit: Emit[ProjectLine]) -> None:
        report = ProjectReport(services, project, emit)
        rollback = _Rollback(services, project, target.number, keep_data, report)
        await emit(await lock_of(services, project).run(rollback.run, report.on_wait))

    subject = f"the rollback of the project {project}"
    return Work("deploy.rollback", subject, run, can_cancel=False, failure_event="project.failed")


class _Rollback:
    """One rollback of a project, under its lock."""

    def __init__(
        self, services: AppComponents, project: str, number: int, keep_data: bool, report: ProjectReport
    ) -> None:
        self._services = services
        self._project = project
        self._number = number
        self._keep_data = keep_data
        self._report = report

    async def run(self) -> ProjectLine:
        services, project, report = self._services, self._project, self._report
        target, plan = await plan_rollback(services, project, self._number, keep_data=self._keep_data)
        report.warn(project, *plan["warnings"])
        apps = [each["app"] for each in plan["services"]]
        present = await self._stop_and_save(target, plan)
        try:
            await self._change(target, plan)
            await self._start({app: each for app, each in target.apps.items() if app in apps})
        except (FreecloudError, BaseExceptionGroup) as failure:
            error, again = (
                sole_error(failure),
                rollback_command(project, target.number) + " --keep-data" * self._keep_data,
            )
            undo = rollback_command(project, present.first)
            hint = f"the project is stopped; finish with `{again}`, or undo with `{undo}`"
            raise rebuild(error.stable_code, error.kind, error.what, error.why, hint) from error
        try:
            await mark_success(services, project, present.number)
        except FreecloudError as error:
            report.warn(project, f"the checkpoints do not record that this rollback has ended: {error}")
        failed = [report.service_of(app) for app, (state, _) in report.states.items() if state == "failed"]
        text = f"returned to checkpoint {target.number}" + f", but {', '.join(failed)} did not start" * bool(failed)
        results = [report.result(report.service_of(app), app) for app in apps]
        line = report.last_line(text, results, is_healthy=not failed)
        line["rollback"] = rollback_command(project, present.first)
        return line

    async def _stop_and_save(self, target: Checkpoint, plan: ProjectRollback) -> Checkpoint:
        """Stop the project, and return a checkpoint of it. After a failure it runs as before."""
        services, project = self._services, self._project
        running = {each["app"] for each in plan["services"] if not services.ledger.state.runs.is_stopped(each["app"])}
        present = await describe_project(services, project, {app: each.after for app, each in target.apps.items()})
        present = await store_draft(services, project, present)
        running |= {app for app, each in present.apps.items() if each.is_running}
        try:
            await self._report.say("stopping the services")
            later = {app: [name for name, each in target.apps.items() if app in each.after] for app in sorted(running)}
            await each_after(later, self._stop)
            return await self._save(present, plan)
        except FreecloudError, BaseExceptionGroup:  # nothing has changed yet
            for app in sorted(running):
                await services.scheduler.switch(app, stop=False, deadline=change_deadline(services))
            await drop_draft(services, project)
            raise

    async def _stop(self, app: str) -> None:
        await stop(self._services, app)
        self._report.states[app] = "stopped", ""

    async def _save(self, present: Checkpoint, plan: ProjectRollback) -> Checkpoint:
        """Take the checkpoint that undoes this rollback.

        If a snapshot fails, the restore sets the folder aside. A database is replaced only if it has been saved.
        """
        services, project = self._services, self._project
        apps = {*(each["app"] for each in plan["services"]), *(each["app"] for each in plan["volumes"])}
        databases = dict.fromkeys(plan["databases"], project) | project_databases(services.ledger.state, apps)
        present, warnings = await save_data(services, project, present, apps, databases, self._report.say)
        if unsaved := [name for name in plan["databases"] if name not in present.databases]:
            hint = "nothing was changed; see `freecloud db postgres status`, or add --keep-data"
            raise FailedError(f"cannot roll back {project}", why=warnings[databases[unsaved[0]]], hint=hint)
        for app, warning in warnings.items():
            self._report.warn(self._report.service_of(app), warning)
        saved = await store_checkpoint(services, project, present, keep=self._number)
        await self._report.say(f"saved the present state as checkpoint {saved.number}")
        if saved.first != saved.number:
            text = f"an earlier rollback did not finish, so the undo is checkpoint {saved.first} from before it"
            self._report.warn(project, f"{text}; checkpoint {saved.number} has the state that it left")
        return saved

    async def _change(self, target: Checkpoint, plan: ProjectRollback) -> None:
        for name in plan["databases"]:
            from daemon.deploys.projects.databases import restore_database

            saved = target.databases[name]
            warnings = await restore_database(self._services, self._project, name, saved, self._report.say)
            self._report.warn(self._project, *(f"the database {name}: {text}" for text in warnings))
        for volumes in plan["volumes"]:
            await self._restore(volumes)
        for step in sorted(plan["services"], key=lambda each: each["to"] is not None):  # newer ones may hold ports
            app = step["app"]
            if step["action"] == "remove":
                await self._report.say(f"removing {app}")
                await remove_app(self._services, app)
                self._report.states[app] = "removed", ""
            elif step["action"] == "stop":
                self._report.states[app] = "stopped", ""
            else:
                await self._return(app, target.apps[app], plan)

    async def _restore(self, volumes: RestoredVolumes) -> None:
        services, app, service = self._services, volumes["app"], self._report.service_of(volumes["app"])
        await services.volumes.wait_for_conversion(app)
        begin = plan_restore(current_view(services), app, None, volumes["snapshot"])
        await self._report.say(f"restoring snapshot {volumes['snapshot']}", service)
        await services.ledger.propose(for_volumes(begin), deadline=change_deadline(services))

        async def relay(line: VolumeProgress) -> None:
            await self._report.say(line["text"], service)
            self._report.warn(service, *line["warnings"])

        await (
            Progress(services, app, "restore", begin.operation.names, begin.operation.target)
            .follow(begin)
            .produce(relay)
        )

    async def _return(self, name: str, saved: SavedApp, plan: ProjectRollback) -> None:
        """Give a stopped app its saved release, variables and number of replicas."""
        services, store = self._services, app_secrets_of(self._services)
        await store.promote(name, deadline=change_deadline(services))
        if services.ledger.state.apps[name].current != saved.release:
            await self._report.say(f"returning to release {saved.release}", self._report.service_of(name))
            state, deadline = services.ledger.state, change_deadline(services)
            restored = restored_data(state, plan, state.releases[name, saved.release])
            planned = services.scheduler.check_rollback(name, saved.release, restored)
            await reopen_database(services, planned.manifest, deadline=deadline)
            await services.scheduler.rollback(name, saved.release, restored=restored, is_final=True, deadline=deadline)
        if saved.variables is not None:
            await store.restore_compose(name, saved.variables, deadline=change_deadline(services))
        await services.ledger.read_barrier(deadline=change_deadline(services))
        is_scaled = services.ledger.state.apps[name].replicas != saved.replicas
        if is_scaled and services.scheduler.manifest_of(name).autoscale is None:
            await services.scheduler.scale(name, saved.replicas, deadline=change_deadline(services))
        self._report.states[name] = "stopped", ""

    async def _start(self, apps: Mapping[str, SavedApp]) -> None:
        """Start the apps that were running, each once those that it depends on are healthy or have failed."""
        services, states = self._services, self._report.states

        async def start(app: str) -> None:
            await self._report.say("starting", self._report.service_of(app))
            await services.scheduler.switch(app, stop=False, deadline=change_deadline(services))
            await judge(app, None)

        async def judge(app: str, limit_s: float | None) -> None:
            manifest = services.scheduler.manifest_of(app)
            if problem := await why_unhealthy(services, app, limit_s=limit_s):
                states[app] = "failed", f"{problem}; see `freecloud apps logs {app}`"
            else:
                states[app] = "completed" if has_completed(services, manifest) else "healthy", ""

        await each_after({app: each.after for app, each in apps.items() if each.is_running}, start)
        failed = {app: () for app in apps if states[app][0] == "failed"}
        await each_after(failed, lambda app: judge(app, SECOND_WAIT_S))
