"""Brings an app's processes to its current release, or returns the app to its earlier one if a process fails."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from functools import partial

import trio

from consensus.ledger.records import Release, ReleaseState
from daemon.apps.projects.process_manifests import image_digests, is_up_to_date, matches, process_files
from daemon.apps.projects.processes import current_release, listed_apps, main_app_of, process_apps, releases_of
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.checkpoints.history import lock_of
from daemon.deploys.components import AppComponents
from daemon.deploys.processes.checks import FOR_PROCESSES, checked_draft
from daemon.deploys.processes.unfinished import Unfinished, delete_unfinished, is_due, read_unfinished, write_unfinished
from daemon.deploys.steps.releases import FETCH_S, release_one_app
from daemon.deploys.steps.resources import reopen_database
from daemon.deploys.steps.rollouts import deploy_line, follow_release
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.written_data import keep_layer_data
from daemon.deploys.stopping import start
from daemon.deploys.views.rollbacks import kept_warnings
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, NoQuorumError, OutcomeUnknown
from mesh.rpc.failures import sole_error
from scheduler.main_volumes import should_use_main_volumes
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import Draft
from scheduler.manifest.manifest import decode_manifest
from scheduler.manifest.privacy import stated_manifest
from scheduler.manifest.rollbacks import with_access_of, with_stored
from scheduler.planning.rollbacks import Restored, with_data_of

SUCCESSES = ("healthy", "stopped")


@dataclass(slots=True)
class Followed:
    """The result of `Following.run`."""

    lines: dict[str, DeployLine] = field(default_factory=dict)  # the last line of each process that was released
    warnings: list[str] = field(default_factory=list)
    failure: DeployLine | None = None  # the last line of the process that failed
    is_undone: bool = False  # the main app is returning to its earlier release


class Following:
    """One pass over the processes of a stable app. The caller holds the project's lock.

    Every step can be repeated, so a second pass finishes one that was interrupted.

    Args:
        edits: By app, settings to store with its release.
    """

    def __init__(
        self,
        services: AppComponents,
        main: str,
        record: Unfinished,
        emit: Emit[DeployLine],
        edits: Mapping[str, Mapping[str, str | None]] | None = None,
    ) -> None:
        self._services = services
        self._release = current_release(services.ledger.state, main)
        self._manifest = decode_manifest(self._release.manifest)
        # If the main app's release has failed, the decisions of its deploy no longer apply.
        self._record = Unfinished() if record.before == self._release.number else record
        self._emit = emit
        self._edits = edits or {}
        self._client_error: FreecloudError | None = None
        self._result = Followed()

    async def run(self) -> Followed:
        services, main, result = self._services, self._release.app, self._result
        await app_secrets_of(services).promote(main, deadline=change_deadline(services))
        files = process_files(self._manifest, AppYaml(self._release.manifest_text))
        for app, file in files.items():
            if not self._is_current():
                return result  # the record stays for the release that has replaced this one
            if (line := await self._try(app, file)) is None:
                continue
            if line["outcome"] in SUCCESSES:
                result.lines[app] = line
                continue
            result.failure = line
            if self._record.before and self._manifest.rollout.rollback and self._is_current():
                await self._undo()
                return result
        for app in process_apps(services.ledger.state, main):
            if app not in files and self._is_current():
                await self._retire(app)
        await services.ledger.read_barrier(deadline=change_deadline(services))
        if self._is_current():
            await delete_unfinished(services, main)
        return result

    def _is_current(self) -> bool:
        app = self._services.ledger.state.apps.get(self._release.app)
        return app is not None and app.current == self._release.number

    def _may_change(self, app: str) -> bool:
        state = self._services.ledger.state
        if app not in state.apps:
            return app in self._record.new
        return main_app_of(state, app) == self._release.app or app in self._record.adopted

    async def _try(self, app: str, file: AppYaml) -> DeployLine | None:
        """Return the last line of a process's rollout, or None if it needs none."""
        last: DeployLine | None = None

        async def relay(line: DeployLine) -> None:
            nonlocal last
            last = line
            try:
                if line["outcome"] is None:
                    await self._emit(line)
            except FreecloudError as error:
                self._client_error = error
                raise

        try:
            if self._may_change(app):
                await self._follow(app, file, relay)
        except (FreecloudError, BaseExceptionGroup) as failure:
            error = sole_error(failure)
            if self._client_error is not None or isinstance(error, NoQuorumError | OutcomeUnknown):
                raise error from None  # the process is not at fault, and the leader continues from the record
            return deploy_line(app, None, str(error), "failed")
        return last

    async def _follow(self, app: str, file: AppYaml, emit: Emit[DeployLine]) -> None:
        services, state = self._services, self._services.ledger.state
        known = state.apps.get(app)
        earlier = None if known is None else state.releases.get((app, known.previous_stable))
        if known and known.state is not ReleaseState.FAILED and self._is_up_to_date(current_release(state, app)):
            if known.state is ReleaseState.ROLLING:
                await follow_release(services, app, known.current, emit)
        elif known and earlier and earlier.number != known.current and self._may_return_to(earlier):
            await services.scheduler.rollback(app, earlier.number, deadline=change_deadline(services))
            await services.ledger.read_barrier(deadline=change_deadline(services))
            await follow_release(services, app, earlier.number, emit)
        else:
            await self._create_release(app, file, emit)
        if services.ledger.state.runs.is_stopped(app) and self._is_newly_listed(app):
            await start(services, app)
            await follow_release(services, app, services.ledger.state.apps[app].current, emit)

    def _is_up_to_date(self, release: Release) -> bool:
        return is_up_to_date(release, self._release) and self._has_right_volumes(release)

    def _may_return_to(self, release: Release) -> bool:
        is_later = release.created_ms >= self._release.created_ms
        return is_later and matches(release, self._release) and self._has_right_volumes(release)

    def _has_right_volumes(self, release: Release) -> bool:
        process, state = decode_manifest(release.manifest), self._services.ledger.state
        return process.uses_main_volumes == should_use_main_volumes(state, process, self._manifest)

    def _is_newly_listed(self, app: str) -> bool:
        """Check whether the process was stopped because the main app's previous release did not list it."""
        state, main = self._services.ledger.state, self._release.app
        previous = state.releases.get((main, state.apps[main].previous_stable)) if self._is_current() else None
        is_new = previous is not None and app not in listed_apps(decode_manifest(previous.manifest))
        return is_new and app not in self._record.adopted

    async def _create_release(self, app: str, file: AppYaml, emit: Emit[DeployLine]) -> None:
        services, state, bundle = self._services, self._services.ledger.state, self._release.bundle

        async def make_draft() -> Draft:
            await services.ledger.read_barrier(deadline=change_deadline(services))
            if not self._is_current() or not self._may_change(app):
                raise ConflictError(f"{app} or {self._release.app} was changed or removed meanwhile")
            draft = await checked_draft(services, self._manifest, app, file, self._edits.get(app, {}))
            is_rollback = self._record == Unfinished() and self._release != releases_of(state, self._release.app)[0]
            return _keeping_data(draft) if is_rollback else draft

        with services.bundles.holding(bundle):
            await services.scheduler.fetch_source(bundle, deadline=deadline_in(FETCH_S))
            draft, images = await make_draft(), image_digests(self._manifest)
            if draft.manifest.uses_main_volumes and await keep_layer_data(services, app, may_detach=True):
                draft = await make_draft()  # a container with data of its own has now got a volume for that
            name = self._manifest.origin.deployed_by or FOR_PROCESSES.principal.name
            caller = replace(FOR_PROCESSES, principal=replace(FOR_PROCESSES.principal, name=name))
            release = partial(release_one_app, bundle=bundle, stored=images, front_page="")
            # The release of the main app has taken the snapshot of its volumes.
            await release(services, caller, draft, make_draft, emit, has_snapshot=draft.manifest.uses_main_volumes)

    async def _retire(self, app: str) -> None:
        """Stop a process that the release does not list. A rollback returns one that was a separate app to that."""
        services, main = self._services, self._release
        state, deadline = services.ledger.state, change_deadline(services)
        separate = next((each for each in releases_of(state, app) if not decode_manifest(each.manifest).main_app), None)
        if state.runs.is_stopped(app):
            return
        if separate is not None and main.created_ms < current_release(state, app).created_ms:
            await services.scheduler.rollback(app, separate.number, deadline=deadline)
            self._result.warnings.append(f"{app} is a separate app again, with its release {separate.number}")
            return
        await services.scheduler.switch(app, stop=True, deadline=deadline)
        cure = f"`freecloud apps remove {app}` deletes it"
        self._result.warnings.append(f"{app} is stopped, because {main.app} no longer has that process; {cure}")

    async def _undo(self) -> None:
        """Return the main app, its secrets and the processes that have followed it to the state before the deploy."""
        services, main, before = self._services, self._release.app, self._record.before
        try:
            planned = services.scheduler.check_rollback(main, before)
        except FreecloudError as error:
            self._result.warnings.append(f"{main} cannot return to release {before}: {error}")
            await delete_unfinished(services, main)
            return
        deadline = change_deadline(services)
        await app_secrets_of(services).make_pending(main, self._record.secrets, deadline=deadline)
        await reopen_database(services, planned.manifest, deadline=deadline)
        await services.scheduler.rollback(main, before, is_final=True, deadline=change_deadline(services))
        await write_unfinished(services, main, Unfinished())
        self._result.is_undone = True
        self._result.warnings += kept_warnings(planned)
        for name in process_apps(services.ledger.state, main):
            state, deadline = services.ledger.state, change_deadline(services)
            app = state.apps[name]
            if name in self._record.new:
                await services.scheduler.switch(name, stop=True, deadline=deadline)
            elif current_release(state, name).created_ms >= self._release.created_ms and app.previous_stable not in (
                0,
                app.current,
            ):
                await services.scheduler.rollback(name, app.previous_stable, is_final=True, deadline=deadline)


def _keeping_data(draft: Draft) -> Draft:
    """Let a process follow the rollback of its main app with the access rules and the data that it has now."""
    if draft.base is None:
        return draft
    current = stated_manifest(draft.base)
    kept = with_data_of(with_access_of(draft.manifest, current), current, Restored())
    return replace(draft, manifest=with_stored(draft.manifest, kept))


async def finish_release(services: AppComponents, main: str) -> None:
    """Do what an app's record asks for, unless its deploy is still running and does so itself."""

    async def ignore(line: DeployLine) -> None:
        await trio.lowlevel.checkpoint()

    async def finish() -> None:
        await services.ledger.read_barrier(deadline=change_deadline(services))
        if not is_due(services, main) or (record := read_unfinished(services, main)) is None:
            return
        if main not in services.ledger.state.apps:
            await delete_unfinished(services, main)
            return
        result = await Following(services, main, record, ignore).run()
        if result.failure is not None:
            undone = f"; {main} returns to release {record.before}" * result.is_undone
            services.events.add("deploy.failed", f"a process cannot follow {main}: {result.failure['text']}{undone}")

    with trio.CancelScope() as scope:

        async def on_wait() -> None:
            if not is_due(services, main):
                scope.cancel()

        await lock_of(services, main).run(finish, on_wait)
