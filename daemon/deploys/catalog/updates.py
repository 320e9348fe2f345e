"""Updates an installed program to another version of its entry, after a checkpoint of its project."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import cast

import trio

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import App, ReleaseState
from daemon.apps.catalog.entry import is_older
from daemon.apps.catalog.questions import check_answers, complete_answers
from daemon.apps.catalog.shipped import shipped_entries
from daemon.apps.projects.members import current_manifests, members_of
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import Caller
from daemon.deploys.catalog.releases import InstallationReleases
from daemon.deploys.catalog.remains import refuse_remains
from daemon.deploys.catalog.requests import CatalogRequest, load_entry, source_of
from daemon.deploys.catalog.saved_data import data_of
from daemon.deploys.catalog.views import installed_as, question_document
from daemon.deploys.checkpoints.history import lock_of, mark_success, rollback_command
from daemon.deploys.checkpoints.saving import take_checkpoint
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.steps.consent import require_consent
from daemon.deploys.steps.front_page import page_to_keep
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.serving import why_down
from daemon.deploys.stopping import stop
from daemon.deploys.views.settings import change_documents
from daemon.documents.catalog import CatalogLine, CatalogUpdate
from daemon.documents.projects import ProjectLine
from daemon.web.answers import Emit
from mesh.dataclass import dataclass
from mesh.errors import FailedError, FreecloudError, RefusedError, UsageError
from mesh.rpc.failures import sole_error
from scheduler.detached_data import detached_data
from scheduler.manifest.drafts import Draft
from scheduler.manifest.flat_yaml import flatten
from scheduler.manifest.manifest import Installed
from scheduler.manifest.settings import VARIABLE


@dataclass(frozen=True, slots=True)
class CheckedUpdate:
    """An update that has passed its checks."""

    plan: CatalogUpdate
    releases: InstallationReleases
    drafts: dict[str, Draft]
    bundle: str
    unused: list[str]  # the apps that have left the entry, and get no more fixes


async def check_update(
    services: AppComponents, caller: Caller, request: CatalogRequest, *, is_plan: bool = False
) -> CheckedUpdate:
    """Check an update, and describe it. Nothing changes. A plan needs no answers to new questions."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    name, state = request.name, services.ledger.state
    refuse_remains(state, name)
    old = installed_as(state, name)
    if not request.entry and request.bundle is None:
        if old.is_own:
            hint = "name the folder with --from"
            if old.entry in await trio.to_thread.run_sync(shipped_entries):
                hint += f", or switch to the catalog's entry with `--entry {old.entry}`"
            raise UsageError(f"{name} was installed from a folder", hint=hint)
        request = replace(request, entry=old.entry)
    entry = await load_entry(services, request)
    _check_successor(old, entry.record)
    stored = (key.removeprefix(VARIABLE) for key, _ in services.scheduler.manifest_of(name).stored)
    answered = {*stored, *app_secrets_of(services).read(name)}
    check_answers(entry.questions, request.answers)
    asked = [each for each in entry.questions if each.name not in answered and each.name not in request.answers]
    left_open = [each.name for each in asked if each.default is None and is_plan]
    answers = complete_answers(entry.questions, request.answers, {*answered, *left_open})
    bundle = await source_of(services, request)
    releases = InstallationReleases(services, caller, entry, name, answers, bundle)
    drafts, members = await releases.check(), members_of(state, name)
    is_same = all(
        app in members and members[app].installation == releases.record and not _has_failed(state.apps[app])
        for app in drafts
    )
    saved, not_saved = data_of(state, members)
    detached = [text for draft in drafts.values() for text in detached_data(state, draft)]
    if not is_plan:
        require_consent(caller, detached)
    plan: CatalogUpdate = {
        "name": name,
        "title": entry.record.title,
        "old_version": old.version,
        "new_version": entry.record.version,
        "is_current": is_same and not request.answers,
        "changes": [line for app, draft in drafts.items() for line in _changes(services, caller, app, draft)],
        "kept": [key for key, _ in services.scheduler.manifest_of(name).stored if key not in _keys(request)],
        "saved": saved,
        "not_saved": not_saved,
        "questions": [question_document(each) for each in asked],
        "detached": detached,
    }
    dropped = [app for app in members if app not in drafts]
    unused = [app for app in dropped if releases.is_own(app) and not _is_in_use(state, app, members)]
    for app in dropped:
        fate = f"is stopped; `freecloud apps rm {app}` removes it" if app in unused else "stays as it is"
        plan["changes"].append(f"{app} is no longer in the entry, and {fate}")
    return CheckedUpdate(plan, releases, drafts, bundle, unused)


def _is_in_use(state: LedgerState, app: str, members: Collection[str]) -> bool:
    """Check whether an app has a published port, or an app outside its installation uses it."""
    manifests = current_manifests(state)
    outside = (manifest for name, manifest in manifests.items() if name not in members)
    return bool(manifests[app].network.publish) or any(app in dict(each.network.uses).values() for each in outside)


def _has_failed(app: App) -> bool:
    """Check whether an app's current release has failed. After an automatic rollback, it is the earlier one."""
    return app.state is ReleaseState.FAILED and app.current != app.previous_stable


def _keys(request: CatalogRequest) -> set[str]:
    return {VARIABLE + name for name in request.answers}


def _check_successor(old: Installed, new: Installed) -> None:
    if new.entry != old.entry:
        raise UsageError(f"cannot update {old.name} from the entry {new.entry}", why=f"it is a {old.entry}")
    if not new.is_own and is_older(new.version, old.version):
        why = f"it runs {old.title} {old.version}, and this node's catalog has only {new.version}"
        raise RefusedError(f"cannot update {old.name}", why=why, hint="upgrade freecloud on this node")


def _changes(services: AppComponents, caller: Caller, app: str, draft: Draft) -> list[str]:
    if draft.base is None:
        return [f"{app} is a new app"]
    changes = change_documents(services.ledger.state, draft.base, draft.manifest, caller.principal)
    before, after = flatten(draft.base.manifest_text), draft.written.settings
    hidden = [key for key, _ in draft.manifest.stored if key in after and before.get(key) != after[key]]
    return [f"{app}: {each['text']}" for each in changes] + [
        f"{app}: the entry changes {key}, but your setting wins; `freecloud apps unset {app} {key}` removes it"
        for key in hidden
    ]


async def accept_update(services: AppComponents, caller: Caller, request: CatalogRequest) -> Work[CatalogLine]:
    """Check an update, and return the work that carries it out."""
    first = await check_update(services, caller, request)

    async def run(emit: Emit[CatalogLine]) -> None:
        report = ProjectReport(services, request.name, cast("Emit[ProjectLine]", emit))

        async def update() -> CatalogLine:
            checked = await check_update(services, caller, request)  # another change may have held the lock
            return await _update(services, checked, report)

        with services.bundles.holding(first.bundle):
            last = await lock_of(services, request.name).run(update, report.on_wait)
        await emit(last)

    return Work("deploy.update", f"the update of {request.name}", run)


async def _update(services: AppComponents, checked: CheckedUpdate, report: ProjectReport) -> CatalogLine:
    plan, releases, name = checked.plan, checked.releases, checked.plan["name"]
    if plan["is_current"]:
        report.states |= dict.fromkeys(releases.deployments, ("unchanged", ""))
        return await releases.last_line(report, f"{plan['title']} {plan['new_version']} is up to date", is_healthy=True)
    await report.say(f"updating {plan['title']} from {plan['old_version']} to {plan['new_version']}")
    number, first = await _save(services, name, list(releases.deployments), report)
    for app, draft in checked.drafts.items():  # one app's release may break the front page of the next
        page = "" if draft.base is None else await page_to_keep(services, draft.manifest)
        releases.deployments[app] = replace(releases.deployments[app], front_page=page, has_snapshot=True)
    try:
        is_healthy = await releases.release_all(report)
    except FreecloudError as error:
        failed = next(app for app in releases.deployments if app not in report.states)
        report.states[failed], is_healthy = ("failed", str(sole_error(error))), False
    if is_healthy:
        await _stop_unused(services, checked.unused, report)
        try:
            await mark_success(services, name, number)
        except FreecloudError as error:
            report.warn(name, f"the checkpoints do not record that this update succeeded: {error}")
        return await releases.last_line(report, f"updated {plan['title']} to {plan['new_version']}", is_healthy=True)
    for app, (state, detail) in report.states.items():
        if state == "rolled-back" and await why_down(
            services, app, releases.deployments[app].front_page or "", wait=False
        ):
            report.states[app] = "failed", detail
            report.warn(app, f"it is down, and the update may have changed its data; see `freecloud apps logs {app}`")
    report.warn(name, *(f"a rollback does not bring back {each}" for each in plan["not_saved"]))
    command = rollback_command(name, first)
    text = f"the update failed; `{command}` returns the program and its data to the state before"
    line = await releases.last_line(report, text, is_healthy=False)
    line["rollback"], line["checkpoint"] = command, first
    return line


async def _stop_unused(services: AppComponents, apps: list[str], report: ProjectReport) -> None:
    """Stop the apps instead of removing them, so that a rollback can start them again."""
    for app in (each for each in apps if not services.ledger.state.runs.is_stopped(each)):
        await report.say("stopping it, because it is no longer in the entry", app)
        try:
            await stop(services, app)
        except FreecloudError as error:
            report.warn(app, f"it still runs: {error}; run `freecloud apps stop {app}`")


async def _save(services: AppComponents, name: str, order: list[str], report: ProjectReport) -> tuple[int, int]:
    """Take the checkpoint, or refuse the update. Return its number, and that of the one to return to."""
    after = {app: order[:index] for index, app in enumerate(order)}
    saved = await take_checkpoint(services, name, "deploy", report.say, after=after, only_whole=True)
    if saved.warnings or saved.checkpoint is None:
        why = "; ".join(saved.warnings.values()) or "it has never run"
        what, hint = f"cannot save the data of {name}, so it was not updated", "see `freecloud status`, and try again"
        raise FailedError(what, why=why, hint=hint, code="catalog.not-saved")
    return saved.checkpoint.number, saved.checkpoint.first
