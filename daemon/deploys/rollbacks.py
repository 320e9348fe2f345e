"""Returns one app to an earlier release. Its processes follow it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial

from consensus.ledger.records import Release
from daemon.apps.git import following
from daemon.apps.git.follow_store import change_follow, put_follow
from daemon.apps.git.following import Follow
from daemon.apps.git.service import FOLLOW
from daemon.apps.projects.processes import main_app_of, process_apps
from daemon.apps.volumes.mounts import check_sharing
from daemon.apps.volumes.warnings import current_view, release_notices
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import require_own_app
from daemon.deploys.checkpoints.pending import check_not_restoring
from daemon.deploys.components import AppComponents
from daemon.deploys.processes.rollbacks import main_release_for, rollback_warnings
from daemon.deploys.processes.unfinished import Unfinished, write_unfinished
from daemon.deploys.steps.app_limits import check_return_to
from daemon.deploys.steps.data_scope import check_data_scope
from daemon.deploys.steps.images import check_rollback
from daemon.deploys.steps.resources import reopen_database
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.snapshots import snapshot_before_rollback
from daemon.deploys.steps.written_data import keep_written_data
from daemon.deploys.views.rollbacks import earlier_secrets, kept_warnings, secret_warnings
from daemon.deploys.views.settings import rollback_changes
from daemon.documents.apps import RolledBack
from daemon.web.auth import Principal
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, OutcomeUnknown
from scheduler.planning.rollbacks import Return

ROLLED_BACK = "the app was rolled back"


@dataclass(frozen=True, slots=True)
class RollbackRequest:
    """A request to make an earlier release current again."""

    app: str
    to: int | None = None  # by default, the last stable release
    restore_secrets: bool = False  # give the app's own secrets the values that this release last ran with
    dry_run: bool = False


async def roll_back_app(services: AppComponents, principal: Principal, request: RollbackRequest) -> RolledBack:
    """Start a rollback, or only describe it. It does not wait for the replicas."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    state, name = services.ledger.state, request.app
    check_not_restoring(services, name, "roll back")
    app = state.apps.get(name)
    target = app and state.releases.get((name, app.previous_stable if request.to is None else request.to))
    main = main_app_of(state, name)
    if target and main in state.apps and (number := main_release_for(state, main, target)):
        require_own_app(principal, main)
        return await roll_back_app(services, principal, replace(request, app=main, to=number))
    if app and target and request.to == app.current and request.restore_secrets and earlier_secrets(services, target):
        return await _restore_only(services, request, target)
    planned = services.scheduler.check_rollback(name, request.to)
    if principal.apps:
        await check_return_to(services, principal, planned.release, planned.manifest)
    await check_data_scope(services, principal, planned.manifest)
    if planned.manifest.container is not None:
        await check_rollback(services, planned.release)
    check_sharing(current_view(services), planned.manifest)
    answer = _describe(services, principal, request, planned)
    if not request.dry_run:
        answer["warnings"] += await keep_written_data(services, name)
        planned = services.scheduler.check_rollback(name, request.to)  # with the volumes that this has added
        await _start(services, request, planned, answer)
    if not answer["warnings"]:
        del answer["warnings"]
    return answer


def _describe(services: AppComponents, principal: Principal, request: RollbackRequest, planned: Return) -> RolledBack:
    state, name = services.ledger.state, request.app
    warnings = [*kept_warnings(planned), *release_notices(current_view(services), planned.manifest)]
    secrets = sorted(earlier_secrets(services, planned.release))
    is_offered = request.restore_secrets or request.dry_run
    warnings += secret_warnings(services, planned, restored=secrets if is_offered else ())
    if FOLLOW + name in state.secrets:
        warnings.append(f"{name} deploys no new commits until you run `freecloud git resume {name}`")
    warnings += rollback_warnings(state, planned.release)
    answer: RolledBack = {
        "name": name,
        "release": planned.release.number,
        "changes": rollback_changes(state.releases[name, state.apps[name].current], planned.manifest, principal),
        "kept": planned.kept,
        "secrets": secrets,
        "warnings": warnings,
    }
    if state.runs.is_stopped(name):
        answer["stopped"] = True
    return answer


async def _start(services: AppComponents, request: RollbackRequest, planned: Return, answer: RolledBack) -> None:
    name, store = request.app, app_secrets_of(services)
    snapshot, warnings = await snapshot_before_rollback(services, planned.manifest)
    answer["warnings"] += warnings
    if snapshot:
        answer["snapshot"] = snapshot
    deadline = change_deadline(services)
    await store.promote(name, deadline=deadline)
    await store.note_last_start(name, deadline=deadline)
    await reopen_database(services, planned.manifest, deadline=deadline)
    earlier = earlier_secrets(services, planned.release) if request.restore_secrets else {}
    present = store.active(name)
    if earlier:
        await store.restore(name, earlier, deadline=deadline)
    roll_back = partial(services.scheduler.rollback, name, planned.release.number, deadline=change_deadline(services))
    try:
        if FOLLOW + name in services.ledger.state.secrets:
            await pause_following(services, name, roll_back)
        else:
            await roll_back()
    except FreecloudError as error:
        if earlier and not isinstance(error, OutcomeUnknown):  # the release that stays needs its own values
            await store.restore(name, {each: present.get(each) for each in earlier}, deadline=change_deadline(services))
        raise
    if process_apps(services.ledger.state, name):
        await write_unfinished(services, name, Unfinished())


async def _restore_only(services: AppComponents, request: RollbackRequest, current: Release) -> RolledBack:
    """Restore the secrets after a rollback that has kept them, and restart what uses them."""
    state, name, earlier = services.ledger.state, request.app, earlier_secrets(services, current)
    answer: RolledBack = {
        "name": name,
        "release": current.number,
        "changes": [],
        "kept": [],
        "secrets": sorted(earlier),
    }
    if state.runs.is_stopped(name):
        answer["stopped"] = True
    if request.dry_run:
        return answer
    await app_secrets_of(services).restore(name, earlier, deadline=change_deadline(services))
    for each in (name, *process_apps(state, name)):
        if not state.runs.is_stopped(each):
            await services.scheduler.restart(each, deadline=change_deadline(services))
    return answer


async def pause_following(services: AppComponents, app: str, roll_back: Callable[[], Awaitable[int]]) -> int:
    """Pause following before a rollback, so that no commit in progress overtakes it. Undo that if it is refused."""
    was_active = False

    def pause(follow: Follow | None) -> Follow | None:
        nonlocal was_active
        was_active = follow is not None and not follow.paused
        return following.paused(follow, ROLLED_BACK) if follow and was_active else None

    await put_follow(services, app, pause)
    try:
        return await roll_back()
    except FreecloudError as error:
        if was_active and not isinstance(error, OutcomeUnknown):
            with suppress(FreecloudError):  # the rollback's error matters more, and `git list` shows the pause
                await change_follow(services, app, lambda follow: replace(follow, paused=""))
        raise
