"""Returns the releases, secrets and data of an app or a project to a checkpoint.

The whole group is stopped meanwhile, so that no release ever runs on the data of another. Every step can be repeated.
If the node dies, the leader finishes the restore, and so does the same command. Its undo is then the checkpoint of
the first attempt.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace

from daemon.apps.projects.checkpoints import Checkpoint, SavedApp, with_draft, without_draft, without_dumps
from daemon.apps.projects.ownership import all_groups, owned_data
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.applying import apply_plan
from daemon.deploys.checkpoints.confirmations import unconfirmed_secrets
from daemon.deploys.checkpoints.data import Warnings, save_data
from daemon.deploys.checkpoints.history import (
    change_checkpoint,
    change_history,
    lock_of,
    read_checkpoints,
    rollback_command,
    store_checkpoint,
)
from daemon.deploys.checkpoints.pending import Pending, RestoreRequest, check_not_restoring, read_pending, write_pending
from daemon.deploys.checkpoints.plans import Plan, plan_restore
from daemon.deploys.checkpoints.restored_data import wait_for_volumes
from daemon.deploys.checkpoints.saving import describe_group, with_gaps, with_state
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.projects.switching import each_after
from daemon.deploys.steps.serving import why_unhealthy
from daemon.deploys.stopping import stop
from daemon.deploys.views.replica_remarks import has_completed
from daemon.documents.projects import ProjectLine
from daemon.files.s3.management import has_bucket
from daemon.web.answers import Emit
from mesh.errors import FailedError, FreecloudError, rebuild
from mesh.rpc.failures import sole_error

SECOND_WAIT_S = 20.0
"""For a service that has failed while the others were starting."""


async def accept_restore(services: AppComponents, request: RestoreRequest) -> Work[ProjectLine]:
    """Check a restore, and return its work. That cannot be cancelled, because the apps would stay stopped."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    earlier = read_pending(services, request.group)
    if earlier is not None and not earlier.error and request.to in (None, earlier.request.to):
        request = replace(request, to=earlier.request.to)
    if earlier is None or earlier.error or earlier.request != request:
        if earlier is not None and earlier.request.original:
            check_not_restoring(services, request.group, "restore")
        request, earlier = replace(request, to=(await plan_restore(services, request)).target.number), None

    async def run(emit: Emit[ProjectLine]) -> None:
        report = ProjectReport(services, request.group, emit)
        restore = Restore(services, request, report, was_begun=earlier is not None)
        await emit(await lock_of(services, request.group).run(restore.run, report.on_wait))

    subject = (
        f"the rollback of the project {request.group}" if request.is_rollback else f"the restore of {request.group}"
    )
    name = "deploy.rollback" if request.is_rollback else "deploy.restore"
    return Work(name, subject, run, can_cancel=False, failure_event="project.failed")


class Restore:
    """One attempt at a restore, under the group's lock.

    Args:
        request: Names its checkpoint.
        was_begun: An earlier attempt has begun it, and may have finished it while this one waited for the lock.
        is_last: After a failure, the leader is not to try again.
        hand_over: The last step of a rename, between the copy of the data and the start.
    """

    def __init__(
        self,
        services: AppComponents,
        request: RestoreRequest,
        report: ProjectReport,
        *,
        was_begun: bool = False,
        is_last: bool = True,
        hand_over: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._hand_over = hand_over
        self._services = services
        self._request = request
        self._group = request.group
        self._report = report
        self._was_begun = was_begun
        self._is_last = is_last
        self._undo = 0  # the number of the checkpoint from before the first attempt
        self._replaces_data = not request.keep_data
        self._is_from_backup = False

    async def run(self) -> ProjectLine:
        services, group = self._services, self._group
        await services.ledger.read_barrier(deadline=change_deadline(services))
        earlier = read_pending(services, group)
        is_applied = earlier is not None and earlier.is_applied and earlier.request == self._request
        if earlier is not None and earlier.error and not earlier.request.is_rename:  # the apps may have run since
            is_applied = False
        if is_applied or (earlier is None and self._was_begun):
            history = read_checkpoints(services, group)
            self._undo = next((each.first for each in reversed(history) if each.reason == "rollback"), 0)
            target = next((each for each in history if each.number == self._request.to), None)
            return await self._finish(target)
        try:
            return await self._finish(await self._apply(earlier))
        except (FreecloudError, BaseExceptionGroup) as failure:
            error, pending = sole_error(failure), read_pending(services, group)
            if pending is None or pending.request != self._request:
                raise
            if self._is_last:
                await write_pending(services, group, replace(pending, error=str(error)))
            raise rebuild(error.stable_code, error.kind, error.what, error.why, self._way_out()) from error

    def _way_out(self) -> str:
        request = self._request
        if request.original:
            return f"{request.group} is stopped; repeat the command to finish the {request.noun}"
        again = self._command(request.to or 0, keeps_data=request.keep_data)
        undo = f", or undo with `{self._command(self._undo, keeps_data=False)}`" if self._undo else ""
        if self._is_from_backup:
            return f"{request.group} is stopped; repeat the command{undo}"
        return f"{'the project' if request.is_rollback else request.group} is stopped; finish with `{again}`{undo}"

    def _command(self, number: int, *, keeps_data: bool) -> str:
        command = f"freecloud apps restore {self._group} --to {number}"
        command = rollback_command(self._group, number) if self._request.is_rollback else command
        return f"{command} --keep-data" if keeps_data else command

    async def _apply(self, earlier: Pending | None) -> Checkpoint:
        """Do everything but the start of the apps, and return the checkpoint."""
        services, group, request = self._services, self._group, self._request
        if earlier is not None:
            await wait_for_volumes(services, all_groups(services.ledger.state).get(group, {}))
        plan = await plan_restore(services, request)
        if plan.target.awaited:
            raise FailedError(f"cannot restore {group}", why="the upload of its backup has not ended")
        self._is_from_backup = bool(plan.target.backup)
        if await self._dump_databases(plan):
            plan = await plan_restore(services, request)
        self._replaces_data = plan.replaces_data
        if not request.is_rename:  # they are about the data that it goes on using
            self._report.warn(group, *plan.document["warnings"])
        pending = Pending(request, attempts=earlier.attempts if earlier and self._was_begun else 0)
        await write_pending(services, group, pending)
        if not request.original:
            await self._stop_and_save(plan, earlier)
        await apply_plan(services, plan, self._report)
        await write_pending(services, group, replace(pending, is_applied=True))
        return plan.target

    async def _dump_databases(self, plan: Plan) -> bool:
        """Read the databases out of the archive while the apps still run. Return whether there were any."""
        saved, dumped = plan.target.databases, {}
        for name in (name for name in plan.document["databases"] if not saved[name].dump):
            from daemon.deploys.checkpoints.databases import dump_at_position

            dumped[name] = await dump_at_position(self._services, self._group, name, saved[name], self._report.say)
        if dumped:
            with_dumps = replace(plan.target, databases={**saved, **dumped})
            await change_checkpoint(self._services, self._group, plan.target.number, lambda _: with_dumps)
        return bool(dumped)

    async def _stop_and_save(self, plan: Plan, earlier: Pending | None) -> None:
        """Stop the group, and take the checkpoint that undoes this restore. After a failure it runs as before."""
        services, group, saved = self._services, self._group, plan.target.apps
        state = services.ledger.state
        members = [each["app"] for each in plan.document["services"] if each["app"] in state.apps]
        if not members and not plan.replaces_data:
            return
        running = {app for app in members if not state.runs.is_stopped(app)}
        present = await describe_group(services, group, {app: each.after for app, each in saved.items()})
        draft = (await change_history(services, group, lambda history: with_draft(history, present)))[-1]
        # The draft knows the apps that an interrupted attempt has stopped.
        apps = {name: replace(app, is_running=draft.apps[name].is_running) for name, app in present.apps.items()}
        running |= {app for app in members if app in apps and apps[app].is_running}
        try:
            await self._report.say("stopping the services" if len(members) > 1 else "stopping")
            later = {app: [name for name, each in saved.items() if app in each.after] for app in sorted(running)}
            await each_after(later, self._stop)
            await self._save(replace(present, reason="rollback", apps=apps), plan)
        except FreecloudError, BaseExceptionGroup:  # this attempt has changed nothing yet
            for app in sorted(running):
                await services.scheduler.switch(app, stop=False, deadline=change_deadline(services))
            await change_history(services, group, without_draft)
            await write_pending(services, group, None if running else earlier)
            raise

    async def _stop(self, app: str) -> None:
        await stop(self._services, app)
        self._report.states[app] = "stopped", ""

    async def _save(self, present: Checkpoint, plan: Plan) -> None:
        """If a snapshot fails, the restore sets the folder aside. Other data is replaced only if it has been saved."""
        services, group, document, warnings = self._services, self._group, plan.document, Warnings()
        state = services.ledger.state
        manifests = {app: each.manifest for app, each in plan.returns.items()} | all_groups(state).get(group, {})
        data = owned_data(state, {*manifests, *(each["app"] for each in document["volumes"])}, manifests)
        databases = {name: group for name in document["databases"] if name in state.postgres.databases}
        data = replace(
            data,
            databases=databases | dict(data.databases),
            tables=sorted({*data.tables, *document["tables"]}),
            buckets=dict.fromkeys(document["buckets"], group) | dict(data.buckets),
        )
        present = await with_state(services, group, present, warnings)
        present = await save_data(services, group, present, data, self._report.say, warnings, is_required=True)
        buckets = [name for name in document["buckets"] if await has_bucket(services.files, name)]
        needed = ((databases, present.databases), (document["tables"], present.tables), (buckets, present.buckets))
        if any(name not in parts for names, parts in needed for name in names) or (plan.state and not present.state):
            hint = "nothing was changed; see `freecloud status`, or add --keep-data"
            raise FailedError(f"cannot restore {group}", why="; ".join(text for _, text in warnings), hint=hint)
        for app, warning in warnings:
            self._report.warn(self._report.service_of(app), warning)
        saved = await store_checkpoint(services, group, with_gaps(present, warnings), keep=plan.target.number)
        self._undo = saved.first
        await self._report.say(f"saved the present state as checkpoint {saved.number}")
        if saved.first != saved.number:
            text = f"an earlier attempt did not finish, so the undo is checkpoint {saved.first} from before it"
            self._report.warn(group, f"{text}; checkpoint {saved.number} has the state that it left")

    async def _finish(self, target: Checkpoint | None) -> ProjectLine:
        """Start the apps, and delete what only this restore needed."""
        services, group, report, request = self._services, self._group, self._report, self._request
        members = all_groups(services.ledger.state).get(group, {})
        apps = {app: each for app, each in (target.apps if target else {}).items() if app in members}
        report.states |= dict.fromkeys(apps, ("stopped", ""))
        if self._hand_over is not None:
            await self._hand_over()
        if unconfirmed := unconfirmed_secrets(services, group):
            cure = f"set or remove each, or run `freecloud secrets confirm NAME --app {group}`, and then start it"
            report.warn(group, f"it stays stopped until you confirm these secrets: {', '.join(unconfirmed)}; {cure}")
        else:
            await self._start(apps)
        try:
            await change_history(services, group, self._tidied)
            await write_pending(services, group, None)
        except FreecloudError as error:
            report.warn(group, f"the checkpoints do not record that this restore has ended: {error}")
        text = f"returned to checkpoint {request.to}"
        if target is None or target.reason == "copy":
            text = f"{request.noun}d from {request.original or 'the backup'}"
        if failed := [report.service_of(app) for app, (state, _) in report.states.items() if state == "failed"]:
            text += f", but {', '.join(failed)} did not start"
        results = [report.result(report.service_of(app), app) for app in sorted(report.states)]
        line = report.last_line(text, results, is_healthy=not failed)
        if self._undo and not request.original:
            line["checkpoint"], line["keep_data"] = self._undo, not (self._replaces_data or request.is_rollback)
            line["rollback"] = self._command(self._undo, keeps_data=line["keep_data"])
        return line

    def _tidied(self, history: list[Checkpoint]) -> list[Checkpoint]:
        kept = []
        for each in history:
            if each.number == self._request.to:
                if each.reason != "copy":
                    kept.append(without_dumps(each, [name for name, saved in each.databases.items() if saved.lsn]))
            elif each.reason == "rollback" and each.first == self._undo:
                kept.append(replace(each, has_succeeded=True))
            else:
                kept.append(each)
        return kept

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
