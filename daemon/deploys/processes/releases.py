"""Deploys an app that has processes. The main app comes first, because its release command migrates the database."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from consensus.ledger.records import ReleaseState
from daemon.apps.projects.processes import current_release, process_apps
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import Caller
from daemon.deploys.checkpoints.history import lock_of, mark_success, rollback_command
from daemon.deploys.checkpoints.saving import Saved, take_checkpoint
from daemon.deploys.components import AppComponents
from daemon.deploys.processes.checks import CheckedProcesses, check_processes, uses_main_volumes
from daemon.deploys.processes.following import Followed, Following
from daemon.deploys.processes.unfinished import Unfinished, read_unfinished, write_unfinished
from daemon.deploys.steps.consent import require_consent
from daemon.deploys.steps.rollouts import deploy_line, follow_release, pending_warnings
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.written_data import keep_layer_data
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from mesh.errors import FreecloudError
from scheduler.detached_data import detached_data
from scheduler.manifest.drafts import Draft
from scheduler.planning.model import serving_release

ReleaseMain = Callable[[Draft, Emit[DeployLine], bool], Awaitable[None]]
"""Creates and follows the main app's release. The flag says that a checkpoint has just been taken."""


class GroupRelease:
    """One deploy, or one change of settings, of an app and its processes.

    Args:
        bundle: The new source; None if the app keeps its own.
    """

    def __init__(
        self,
        services: AppComponents,
        caller: Caller,
        main: str,
        make_draft: Callable[[], Awaitable[Draft]],
        release_main: ReleaseMain,
        bundle: str | None,
        emit: Emit[DeployLine],
    ) -> None:
        self._services = services
        self._caller = caller
        self._main = main
        self._make_draft = make_draft
        self._release_main = release_main
        self._bundle = bundle
        self._emit = emit
        self._has_waited = False

    async def run(self) -> None:
        await self._emit(await lock_of(self._services, self._main).run(self._deploy, self._on_wait))

    async def _on_wait(self) -> None:
        if not self._has_waited:
            self._has_waited = True
            await self._say("waiting for another release of this app and its processes")

    async def _say(self, text: str, *output: str) -> None:
        await self._emit(deploy_line(self._main, None, text, output=output))

    async def _deploy(self) -> DeployLine:
        services, main = self._services, self._main
        draft = await self._make_draft()  # another deploy may have had the lock
        services.scheduler.check(draft.manifest)
        checked = await check_processes(services, self._caller.principal, draft)
        require_consent(self._caller, [*detached_data(services.ledger.state, draft), *checked.detached])
        await self._keep_layers(checked)
        if draft.joining is not None:
            await self._drop_repeated_secrets(draft.joining.app)
        if notices := [*checked.notices, *self._own_secret_notices(checked)]:
            await self._say("checking its processes", *notices)
        saved = await self._save(draft)
        is_saved = saved.checkpoint is not None or main in saved.volumes
        record = self._new_record(checked)
        await write_unfinished(services, main, record)
        last = await self._last_line_of(lambda emit: self._release_main(draft, emit, is_saved))
        if last["outcome"] != "healthy":
            waiting = ", ".join(checked.drafts) if last["outcome"] in ("stopped", "unknown") else ""
            return _with_warnings(last, *[f"{waiting} will follow when {main} runs this release"] * bool(waiting))
        edits = {} if draft.joining is None else {draft.joining.app: draft.joining.edits}
        result = await Following(services, main, record, self._emit, edits).run()
        if result.failure is not None:
            return await self._failure_line(last, result, record, saved)
        return await self._success_line(last, result, saved, draft.joining.app if draft.joining else main)

    async def _keep_layers(self, checked: CheckedProcesses) -> None:
        """Refuse to leave behind what a container has written outside the volumes of its main app."""
        for app, process in checked.drafts.items():
            if uses_main_volumes(self._services.ledger.state, app):
                await keep_layer_data(self._services, app, process.manifest, may_detach=self._caller.may_detach_data)

    async def _last_line_of(self, produce: Callable[[Emit[DeployLine]], Awaitable[None]]) -> DeployLine:
        """Pass on the progress of a rollout, and hold back its outcome."""
        lines = list[DeployLine]()

        async def relay(line: DeployLine) -> None:
            lines[:] = [line]
            if line["outcome"] is None:
                await self._emit(line)

        await produce(relay)
        return lines[0]

    def _new_record(self, checked: CheckedProcesses) -> Unfinished:
        services, main = self._services, self._main
        app, store = services.ledger.state.apps.get(main), app_secrets_of(services)
        earlier, active = read_unfinished(services, main) or Unfinished(), store.active(main)
        # `apps set` leaves a missing process alone, but an interrupted deploy may still owe it.
        new = sorted({*checked.new, *(each for each in earlier.new if earlier.before != (app and app.current))})
        replaced = {name: active.get(name) for name in store.pending(main)}
        return Unfinished(0 if app is None else serving_release(app), new, checked.adopted, replaced)

    async def _drop_repeated_secrets(self, app: str) -> None:
        """Store no copy of a value that a process inherits, because the copy would hide later changes."""
        store = app_secrets_of(self._services)
        own, shared = store.read(app), store.read(self._main)
        for name in store.pending(app):
            if name in own and name in shared and own[name].value == shared[name].value:
                await store.remove(app, name, deadline=change_deadline(self._services))

    def _own_secret_notices(self, checked: CheckedProcesses) -> list[str]:
        store, notices = app_secrets_of(self._services), []
        shared = store.read(self._main)
        for app in checked.drafts:
            own = store.read(app)
            if names := sorted(name for name in own if name in shared and own[name].value != shared[name].value):
                cure = f"to share those of {self._main}, run `freecloud secrets rm {names[0]} --app {app}`"
                notices.append(f"{app} has its own values for {', '.join(names)}; {cure}")
        return notices

    async def _save(self, draft: Draft) -> Saved:
        """Take a checkpoint before new code may migrate the data. A failure only warns."""
        services, main = self._services, self._main
        processes = process_apps(services.ledger.state, main)
        is_same_code = draft.base is None or (self._bundle == draft.base.bundle and not draft.manifest.container)
        if self._bundle is None or is_same_code or not processes:
            return Saved(None, {}, {})
        return await take_checkpoint(services, main, "deploy", self._say, also=[main])

    async def _success_line(self, last: DeployLine, result: Followed, saved: Saved, asked: str) -> DeployLine:
        """Return the outcome of the app that the client has asked for, and name the others in its output."""
        lines, warnings = {self._main: last, **result.lines}, [*saved.warnings.values(), *result.warnings]
        try:
            if saved.checkpoint is not None:
                await mark_success(self._services, self._main, saved.checkpoint.number)
        except FreecloudError as error:
            warnings.append(f"the checkpoints do not record that this deploy succeeded: {error}")
        line = lines.pop(asked if asked in lines else self._main)
        for app, other in lines.items():
            line["output"].append(other["text"])
            warnings += [f"{app}: {text}" for text in other["warnings"] if text not in line["warnings"]]
        return _with_warnings(line, *warnings)

    async def _failure_line(self, last: DeployLine, result: Followed, record: Unfinished, saved: Saved) -> DeployLine:
        services, main, failure = self._services, self._main, result.failure
        assert failure is not None
        cause = failure["text"].removeprefix(f"{failure['app']}: ")
        end, warnings = f"{main} keeps running release {last['release']}", [*failure["warnings"], *result.warnings]
        if result.is_undone:
            back = await self._last_line_of(lambda emit: follow_release(services, main, record.before, emit))
            end = f"{main} and its processes are rolled back to release {record.before}"
            end += ", which is down too" * (back["outcome"] != "healthy")
            for app in process_apps(services.ledger.state, main):
                state = services.ledger.state
                if app in state.apps and state.apps[app].state is ReleaseState.ROLLING:
                    await follow_release(services, app, current_release(state, app).number, self._progress_only)
            warnings += pending_warnings(services, main)
            if saved.checkpoint is not None:
                command = rollback_command(main, saved.checkpoint.first)
                warnings.append(f"migrations are not undone; `{command}` also restores the data")
        text = f"the process {failure['app']} failed ({cause}); {end}"
        line = deploy_line(main, last["release"], text, "rolled-back" if result.is_undone else "failed", debts=warnings)
        line["log"], line["log_at"] = failure["log"], failure["log_at"]
        return line

    async def _progress_only(self, line: DeployLine) -> None:
        if line["outcome"] is None:
            await self._emit(line)


def _with_warnings(line: DeployLine, *warnings: str) -> DeployLine:
    line["warnings"] = line["debts"] = [*line["warnings"], *warnings]
    return line
