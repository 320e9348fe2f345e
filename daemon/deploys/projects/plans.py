"""Translates a project for this mesh and checks all of it, without changing anything. A deploy begins with this."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from daemon.apps.compose.plan import Facts, FolderUse, PlannedApp, Question, Translation
from daemon.apps.compose.translation import translate
from daemon.apps.ports.publications import other_port_hint
from daemon.apps.projects.archives import is_within
from daemon.apps.projects.decisions import Handover, handovers
from daemon.apps.projects.members import all_projects, current_manifests, removal_order
from daemon.apps.projects.placement import try_placement
from daemon.apps.projects.schedule import in_order
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.requests import ProjectDeployment, ProjectRequest, load_request
from daemon.deploys.removed.reuse import describe_reuse, draft_app
from daemon.deploys.steps.checks import check_draft, volume_notices
from daemon.deploys.steps.ownership import check_same_compose_project
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.views.container_limits import describe_limits
from daemon.deploys.views.published import planned_ports
from daemon.documents.projects import FolderChoice, PlannedService, ProjectFolder, ProjectPlan
from daemon.web.auth import Principal
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, RefusedError, UsageError, rebuild
from mesh.port_keys import port_number, show_port
from scheduler.detached_data import detached_data
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import DATABASE, Manifest
from scheduler.manifest.published import published, without_ports
from scheduler.planning.cluster_view import look
from scheduler.shared_databases import check_removable

if TYPE_CHECKING:
    from scheduler.images.config import ImageConfig


@dataclass(frozen=True, slots=True)
class CheckedProject:
    """A project that this mesh can take."""

    translation: Translation
    apps: Mapping[str, PlannedApp]  # by service, each after those that it waits for
    manifests: Mapping[str, Manifest]  # by service, with the stored settings of its app
    after: Mapping[str, list[str]]  # the services that each one waits for
    orphans: list[str]  # in the order of their removal
    handovers: list[Handover]
    notes: list[str]
    detached: list[str]  # the data that its services would leave behind


async def check_project(
    services: AppComponents,
    principal: Principal,
    request: ProjectRequest,
    images: Mapping[str, ImageConfig] | None = None,
) -> CheckedProject:
    """Translate a project, and refuse whatever the deploy of one of its services would refuse."""
    if services.ledger.leader is not None:  # a plan needs no quorum
        await services.ledger.read_barrier(deadline=change_deadline(services))
    state = services.ledger.state
    members = all_projects(state).get(request.project.name, {})
    if any(each.installation for each in members.values()):
        what = f"the project {request.project.name} was installed from the catalog"
        raise ConflictError(what, hint="choose another name with --name", code="catalog.name-taken")
    if any(each.processes or each.main_app for each in members.values()):
        raise ConflictError(f"{request.project.name} is an app with processes", hint="choose another name with --name")
    if request.identity is not None and not request.is_named:
        await check_same_compose_project(services, request.project, members, request.identity)
    volumes = {app: [each.name for each in record.volumes] for app, record in state.volumes.apps.items()}
    shares, me = services.scheduler.shares(), state.members[services.identity.node_id].name
    facts = Facts(images or {}, volumes, current_manifests(state), request.folders, shares, me, request.host_paths)
    replicas = {name: app.replicas for name, app in state.apps.items()}
    facts = replace(facts, replicas=replicas, may_detach=request.may_detach)
    translation = await trio.to_thread.run_sync(translate, request.project, facts)
    apps = {each.service: each for each in translation.apps}
    kept = {each.app for each in translation.apps} | request.project.inactive_apps
    orphans = removal_order({app: each for app, each in members.items() if app not in kept})
    for orphan in orphans if request.prune else ():
        check_removable(state, orphan, orphans)
    drafts = {service: await draft_app(services, AppYaml(each.text), deadline=None) for service, each in apps.items()}
    ports = {each.manifest.name: published(each.manifest).keys() for each in drafts.values()}
    moving = handovers(ports, state.ports.owners(), orphans, prune=request.prune)
    notes = [*filter(None, [translation.ignored_note]), *translation.notices, *_file_notes(request, translation)]
    for service, draft in drafts.items():
        try:
            await check_draft(services, principal, draft, is_compose=True)
            services.scheduler.check(_without_promised(draft.manifest, moving, apps))
            app_secrets_of(services).would_change(draft.manifest.name, apps[service].secrets, 0)
        except FreecloudError as error:
            raise about(apps[service], error) from error
        if draft.removed is not None:
            notes += draft.notices
        notes += [f"{service}: {notice}" for notice in volume_notices(services, draft)]
        notes += [f"{service}: {notice}" for notice in _own_port_notices(services, draft.manifest)]
    if orphans and not request.prune:
        notes.append(f"no longer in the compose file, and left as they are: {', '.join(orphans)}; --prune removes them")
    manifests = {service: each.manifest for service, each in drafts.items()}
    after = _predecessors(manifests, apps, moving)
    ordered = {service: apps[service] for service in _order(after, moving)}
    detached = [text for draft in drafts.values() for text in detached_data(state, draft)]
    return CheckedProject(translation, ordered, manifests, after, orphans, moving, notes, detached)


def _own_port_notices(services: AppComponents, manifest: Manifest) -> list[str]:
    """Name the published ports that a node will not open, because its ingress has them."""
    notices, records = [], [view.record for view in services.views.view().values() if view.record]
    for port, inner in published(manifest).items():
        holders = sorted(each.name for each in records if port_number(port) in each.visitor_ports)
        if holders:
            hint = other_port_hint(port, inner, (*services.ledger.state.ports.owners(), *published(manifest)))
            notices.append(f"the ingress of {', '.join(holders)} has port {show_port(port)}; {hint}")
    return notices


def about(planned: PlannedApp, error: FreecloudError) -> FreecloudError:
    """Add a service's place in the compose file to an error."""
    what = f"{planned.place}: service {planned.service}: {error.what}"
    return rebuild(error.stable_code, error.kind, what, error.why, error.hint)


def _without_promised(manifest: Manifest, moving: list[Handover], apps: Mapping[str, PlannedApp]) -> Manifest:
    """Leave out the ports and the database that other services will have provided when this one is deployed."""
    owners = {each.app for each in apps.values() if each.manifest.has_database} - {manifest.name}
    secrets = tuple(name for name in manifest.secrets if name.removeprefix(DATABASE) not in owners)
    return replace(without_ports(manifest, {each.port for each in moving}), secrets=secrets)


def _predecessors(
    manifests: Mapping[str, Manifest], apps: Mapping[str, PlannedApp], moving: list[Handover]
) -> dict[str, list[str]]:
    """Return what each service waits for: its `depends_on`, the holders of its ports, and its database's owner."""
    service_of, after = {each.app: service for service, each in apps.items()}, {}
    for service, planned in apps.items():
        others = [each.giver for each in moving if each.taker == planned.app] + [manifests[service].database_app]
        names = [each.service for each in planned.dependencies] + [service_of.get(app, "") for app in others]
        after[service] = [name for name in dict.fromkeys(names) if name in apps and name != service]
    return after


def _order(after: Mapping[str, list[str]], moving: list[Handover]) -> list[str]:
    try:
        return in_order(after)
    except UsageError as error:
        if not moving:
            raise
        first = moving[0]
        what = f"cannot move port {show_port(first.port)} from {first.giver} to {first.taker} in this deploy"
        hint = f"free the port with `freecloud apps stop {first.giver}`, or deploy once without it"
        raise RefusedError(what, why="each would wait for the other", hint=hint, code="publish.taken") from error


def left_out(request: ProjectRequest, translation: Translation) -> list[str]:
    """Return the files with secrets and the data folders, which no bundle gets unless a service names them."""
    named = {path for each in translation.apps for path in _named_paths(each.manifest)}
    private = {path for path in request.private - named if path.rpartition("/")[2] != ".dockerignore"}
    data = {folder for folder in translation.data_folders if not any(is_within(path, [folder]) for path in named)}
    return sorted(private | data)


def _named_paths(manifest: Manifest) -> list[str]:
    assert manifest.container is not None
    build, files = manifest.container.dockerfile, [source for _, source in manifest.container.files]
    return files if build is None else [*files, build.path, build.context]


def _file_notes(request: ProjectRequest, translation: Translation) -> list[str]:
    """Name what Docker would give to a build or a container, and is left out. The CLI names secrets as it packs."""
    known = request.project.documents if request.is_bundle_whole else request.private
    hidden = [path for path in left_out(request, translation) if path not in known]
    return [
        f"{each.service}: its files are sent without the secrets or data in {', '.join(missing)}"
        for each in translation.apps
        if (missing := [path for path in hidden if is_within(path, _named_paths(each.manifest))])
    ]


async def plan_deploy(services: AppComponents, principal: Principal, deployment: ProjectDeployment) -> ProjectPlan:
    """Describe what the deploy of a project would do."""
    request = await load_request(services, deployment)
    checked, deployed = await check_project(services, principal, request), services.ledger.state.apps
    manifests = {name: checked.manifests[name] for name in checked.apps}
    view = look(trio.current_time(), services.ledger.state, services.views.view())
    placements = await trio.to_thread.run_sync(try_placement, view, manifests)
    planned = [_service(checked, name, each.app in deployed) for name, each in checked.apps.items()]
    for each, (name, manifest) in zip(planned, manifests.items(), strict=True):
        each["limits"] = describe_limits(services, manifest)
        each["nodes"], each["obstacle"] = list(placements[name].nodes), placements[name].obstacle
    plan: ProjectPlan = {
        "project": checked.translation.project,
        "files": list(request.project.files),
        "services": planned,
        "folders": _folders(request, checked),
        "new_folders": list(checked.translation.new_folders),
        "left_out": left_out(request, checked.translation),
        "orphans": checked.orphans,
        "notes": checked.notes,
        "detached": checked.detached,
        "without": list(request.project.without),
    }
    if kept := await describe_reuse(services, [each.name for each in manifests.values()]):
        plan["kept"] = kept
    return plan


def _service(checked: CheckedProject, service: str, exists: bool) -> PlannedService:
    planned, manifest = checked.apps[service], checked.manifests[service]
    assert manifest.container is not None
    volumes = [f"{planned.app}/{each.name}" for each in manifest.volumes if each.path]
    volumes += [f"{each.app}/{each.volume}" for each in manifest.container.mounts]
    return {
        "service": service,
        "app": planned.app,
        "exists": exists,
        "manifest": planned.shown,
        "secrets": sorted(planned.secrets),
        "after": checked.after[service],
        "completes": planned.must_complete,
        "volumes": list(dict.fromkeys(volumes)),
        "host_folders": [f"{manifest.node}:{each}" for each in manifest.folders],
        "ports": planned_ports(manifest),
        "files": sorted({source for _, source in manifest.container.files}),
    }


def _folders(request: ProjectRequest, checked: CheckedProject) -> list[ProjectFolder]:
    """List the folders that need an answer, and those that this deploy imports."""
    folders = [_asked_folder(each, None) for each in checked.translation.questions]
    folders += [_asked_folder(each, "empty") for each in checked.translation.emptied]
    mounts = {service: _service(checked, service, False)["volumes"] for service in checked.apps}
    for each in (each for planned in checked.apps.values() for each in planned.imports):
        users = [service for service, volumes in mounts.items() if f"{each.app}/{each.volume}" in volumes]
        folders.append({"path": each.folder, "services": users, "choice": "import", "needs_content": True})
    for path, use in request.folders.items():
        users = [service for service, manifest in checked.manifests.items() if path in _named_paths(manifest)]
        if users and use is FolderUse.SHIP:
            folders.append({"path": path, "services": users, "choice": "ship", "needs_content": False})
    return folders


def _asked_folder(question: Question, choice: FolderChoice | None) -> ProjectFolder:
    folder: ProjectFolder
    folder = {"path": question.folder, "services": list(question.services), "choice": choice, "needs_content": False}
    if question.volume:
        folder["empty_volume"] = question.volume
    return folder
