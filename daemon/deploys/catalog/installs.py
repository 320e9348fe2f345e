"""Installs a program from an entry. An install that fails or is cancelled removes what it has created."""

from __future__ import annotations

from typing import cast

from daemon.apps.catalog.questions import complete_answers
from daemon.apps.projects.members import all_projects
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import Caller
from daemon.deploys.catalog.cleanup import PriorState
from daemon.deploys.catalog.releases import InstallationReleases, name_taken
from daemon.deploys.catalog.remains import refuse_remains
from daemon.deploys.catalog.requests import CatalogRequest, load_entry, source_of
from daemon.deploys.checkpoints.history import lock_of
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.projects.reports import ProjectReport
from daemon.deploys.removed.inventory import take_inventory
from daemon.deploys.removed.reuse import predecessor_of
from daemon.documents.catalog import CatalogLine
from daemon.documents.projects import ProjectLine
from daemon.web.answers import Emit
from mesh.errors import ConflictError, FreecloudError, rebuild


async def accept_install(services: AppComponents, caller: Caller, request: CatalogRequest) -> Work[CatalogLine]:
    """Check an install, and return the work that carries it out."""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    entry = await load_entry(services, request)
    name = request.name or entry.name
    answers = complete_answers(
        entry.questions, request.answers, await _kept_answers(services, name, entry.record.entry)
    )
    bundle = await source_of(services, request)
    releases = InstallationReleases(services, caller, entry, name, answers, bundle, request.folders)
    await _check_names(services, request, releases)
    await releases.check()

    async def run(emit: Emit[CatalogLine]) -> None:
        report = ProjectReport(services, name, cast("Emit[ProjectLine]", emit))
        with services.bundles.holding(bundle):
            last = await lock_of(services, name).run(
                lambda: _install(services, request, releases, report), report.on_wait
            )
        await emit(last)

    return Work("deploy.install", f"the install of {name}", run, keeps_releases=False)


async def _kept_answers(services: AppComponents, name: str, entry: str) -> set[str]:
    """Name the questions that a removed program of this entry has answered. Their answers come back with its data."""
    removed = await predecessor_of(services, name)
    if removed is None or removed.entry != entry:
        return set()
    return {*removed.answers, *removed.secrets}


async def _check_names(services: AppComponents, request: CatalogRequest, releases: InstallationReleases) -> PriorState:
    state, name = services.ledger.state, releases.record.name
    refuse_remains(state, name)
    if releases.is_own(name):
        hint = f"install another with --name, or run `freecloud catalog update {name}`"
        raise ConflictError(f"the name {name} is taken by an installed program", hint=hint, code="catalog.name-taken")
    if name in all_projects(state):
        raise name_taken(name, "a project")
    if taken := [app for app in releases.deployments if app in state.apps]:
        raise name_taken(taken[-1], "an app")
    prior = PriorState(services, releases.deployments, await take_inventory(services))
    if not request.reuse_data:
        prior.require_no_data()
    return prior


async def _install(
    services: AppComponents, request: CatalogRequest, releases: InstallationReleases, report: ProjectReport
) -> CatalogLine:
    record, prior = releases.record, await _check_names(services, request, releases)
    await report.say(f"installing {record.title} {record.version}")
    try:
        if await releases.release_all(report):
            return await releases.last_line(report, f"installed {record.title} {record.version}", is_healthy=True)
        await report.say("removing what the install has created")
    except FreecloudError as error:
        hint = "; ".join(filter(None, [error.hint, await _undo(services, prior, releases)]))
        raise rebuild(error.stable_code, error.kind, error.what, error.why, hint) from error
    except BaseException:
        await _undo(services, prior, releases)
        raise
    return await releases.last_line(
        report, f"the install failed; {await _undo(services, prior, releases)}", is_healthy=False
    )


async def _undo(services: AppComponents, prior: PriorState, releases: InstallationReleases) -> str:
    """Remove what the install has created, and say whether anything is left."""
    if not (problem := await prior.restore(releases)):
        return "nothing was left behind"
    name = releases.record.name
    text = f"parts of {name} may be left ({problem}); see `freecloud projects list` and `freecloud volumes list`"
    services.events.add("deploy.failed", text)
    return text
