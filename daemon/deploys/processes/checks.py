"""Drafts the releases of an app's processes, and checks them before the main app changes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.git.service import FOLLOW
from daemon.apps.projects.members import all_projects
from daemon.apps.projects.process_manifests import is_related, process_files
from daemon.apps.projects.processes import current_release, listed_apps, main_app_of, process_apps, releases_of
from daemon.deploys.caller import Caller
from daemon.deploys.components import AppComponents
from daemon.deploys.removed.reuse import as_successor, predecessor_of
from daemon.deploys.steps.checks import check_draft
from daemon.deploys.steps.data_scope import check_data_scope
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.apps import Step
from daemon.web.auth import Principal, granted
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, ManifestError, UsageError
from scheduler.detached_data import detached_data
from scheduler.ingress.guarded_apps import settings_after_rollback
from scheduler.main_volumes import needs_main_volumes, sharing_obstacle, should_use_main_volumes
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.detected_volumes import is_detected
from scheduler.manifest.drafts import Draft, draft_process
from scheduler.manifest.manifest import Manifest, Origin, decode_manifest
from scheduler.manifest.masking import masked_text

FOR_PROCESSES = Caller(Principal("the deploy of its main app", granted(("deploy", "data"))), may_detach_data=True)
"""The deploy of the main app has checked the releases of its processes against its caller's rights and consent."""


@dataclass(frozen=True, slots=True)
class CheckedProcesses:
    """What a release of the main app does to its processes."""

    drafts: dict[str, Draft] = field(default_factory=dict)  # by app
    new: list[str] = field(default_factory=list)
    adopted: list[str] = field(default_factory=list)  # separate apps that become processes
    notices: list[str] = field(default_factory=list)
    detached: list[str] = field(default_factory=list)  # the data that they would leave behind


async def check_processes(services: AppComponents, principal: Principal, draft: Draft) -> CheckedProcesses:
    """Refuse a release of the main app that one of its processes could not follow. Nothing changes."""
    state, main, checked = services.ledger.state, draft.manifest, CheckedProcesses()
    others = all_projects(state).get(main.name, {}).values()
    if main.processes and any(each.name != main.name and each.main_app != main.name for each in others):
        why, hint = f"a project named {main.name} already exists", "choose another name for the app"
        raise ConflictError(f"{main.name} cannot have processes", why=why, hint=hint)
    if draft.joining is not None and draft.joining.app not in listed_apps(main):
        why, hint = "its stored settings have `processes`", f"run `freecloud apps unset {main.name} processes`"
        raise ConflictError(f"cannot add {draft.joining.app} to {main.name}", why=why, hint=hint)
    known = {} if draft.base is None else listed_apps(decode_manifest(draft.base.manifest))
    for app, file in process_files(main, draft.written).items():
        if app not in state.apps and (principal.apps or (main.origin.is_change and app in known)):
            checked.notices.append(f"{app} was removed; it comes back when the owner deploys {main.name}")
            continue
        edits = draft.joining.edits if draft.joining is not None and draft.joining.app == app else {}
        checked.drafts[app] = process = await checked_draft(services, main, app, file, edits)
        await check_data_scope(services, principal, process.manifest, main=main)
        checked.detached.extend(detached_data(state, process))
        if app not in state.apps:
            checked.new.append(app)
        elif main_app_of(state, app) != main.name:
            _check_adoption(services, principal, draft, process.manifest)
            checked.adopted.append(app)
            checked.notices.append(f"{app} becomes a process of {main.name}, and keeps its own secrets")
            if FOLLOW + app in state.secrets:
                checked.notices.append(f"{app} can no longer deploy by itself; run `freecloud git unfollow {app}`")
        check_sees_data(state, process.manifest, main)
        if process.manifest.uses_main_volumes and not uses_main_volumes(state, app):
            checked.notices.append(f"{app} sees the volumes of {main.name}, and runs as one replica on their node")
    return checked


def uses_main_volumes(state: LedgerState, app: str) -> bool:
    return app in state.apps and decode_manifest(current_release(state, app).manifest).uses_main_volumes


def check_sees_data(state: LedgerState, process: Manifest, main: Manifest) -> None:
    """Refuse a process that would run on its own copy of data for which the owner has not chosen the volume."""
    paths = [each.path for each in main.volumes if each.is_found or is_detected(each)]
    if not paths or not needs_main_volumes(process, main):
        return
    if why := sharing_obstacle(state, process, main):
        raise UsageError(
            f"{process.name} would not see the data of {main.name} in {', '.join(paths)}",
            why=why,
            hint="change that, use `database: true` or a bucket, or run both in one command; if it does not need "
            "these files, give it `volumes: {}` in `processes`, or run "
            f"`freecloud apps set {process.name} 'volumes={{}}'`",
            code="app.local-data",
        )


async def plan_processes(
    services: AppComponents, principal: Principal, draft: Draft, steps: list[Step], notices: list[str]
) -> list[str]:
    """Add what becomes of an app's processes to the preview of its deploy. Return the data that they would lose."""
    state, checked = services.ledger.state, await check_processes(services, principal, draft)
    for app, process in checked.drafts.items():
        sign, verb = ("+", "start") if app in checked.new else ("~", "release")
        steps.append({"sign": sign, "text": f"then {verb} the process {app}: {masked_text(process.manifest.command)}"})
    unlisted = [app for app in process_apps(state, draft.manifest.name) if app not in listed_apps(draft.manifest)]
    running = [app for app in unlisted if not state.runs.is_stopped(app)]
    steps += [{"sign": "-", "text": f"then stop the process {app}, which is no longer listed"} for app in running]
    notices += checked.notices
    return checked.detached


def _check_adoption(services: AppComponents, principal: Principal, draft: Draft, process: Manifest) -> None:
    state, main, app = services.ledger.state, draft.manifest.name, process.name
    is_named = draft.joining is not None and draft.joining.app == app
    if principal.apps or not (
        is_named or is_related(current_release(state, app), process.command, main, releases_of(state, main))
    ):
        why = f"an app of that name exists, and does not belong to {main}"
        raise ConflictError(f"cannot deploy the process {app}", why=why, hint="rename the process, or remove that app")
    before = services.scheduler.manifest_of(app)
    has_own_url = "DATABASE_URL" in app_secrets_of(services).read(app) and process.database_app
    if before.database_app != process.database_app and (before.database_app or has_own_url):
        why = f"it has another database than {main}, and would lose that data"
        raise ConflictError(f"{app} cannot become a process", why=why, hint="rename the process, or remove that app")
    kept = {"volumes": process.volumes, "cron": process.cron, "bucket": process.bucket}
    if lost := [key for key, value in kept.items() if getattr(before, key) and not value]:
        why = f"it would lose {' and '.join(f'`{key}`' for key in lost)}"
        hint = f"rename the process, or first store that with `freecloud apps set {app} {lost[0]}=VALUE`"
        raise ConflictError(f"{app} cannot become a process", why=why, hint=hint)


async def checked_draft(
    services: AppComponents, main: Manifest, app: str, file: AppYaml, edits: Mapping[str, str | None]
) -> Draft:
    """Draft the next release of one process, with the stored settings of its app."""
    state = services.ledger.state
    removed = await predecessor_of(services, app)
    base = None if removed is None else removed.release
    if app in state.apps:
        base = current_release(state, app)
    try:
        draft = draft_process(file, base, main.name, edits, kept=settings_after_rollback(state, app, is_deploy=True))
    except ManifestError as error:  # the user has no file with these lines
        what = f"the settings of the process {app} contradict those of {main.name}"
        raise UsageError(what, why=error.what, hint=error.hint, code=error.stable_code) from error
    if removed is not None and base is removed.release:
        draft = as_successor(services, draft, removed)
    if should_use_main_volumes(state, draft.manifest, main):
        draft = replace(draft, manifest=replace(draft.manifest, uses_main_volumes=True))
    await check_draft(services, FOR_PROCESSES.principal, draft)
    origin = Origin(main.origin.commit, main.origin.is_dirty)
    return replace(draft, manifest=replace(draft.manifest, origin=origin, commit=main.commit))
