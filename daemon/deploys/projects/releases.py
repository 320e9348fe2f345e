"""Prepares the images and sources of a project's services, and makes the release of each one that has changed."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from contextlib import ExitStack
from dataclasses import field, replace

from daemon.apps.compose.plan import PlannedApp
from daemon.apps.compose.volumes import mounted
from daemon.apps.images.building_context import ATTRIBUTES
from daemon.apps.projects.archives import is_within, part_of, paths_in
from daemon.apps.projects.decisions import image_key, is_same_release
from daemon.apps.projects.members import all_projects, current_text
from daemon.apps.projects.origin import with_origin
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.apps import Deployment, deploy, draft_deployment
from daemon.deploys.caller import Caller
from daemon.deploys.components import AppComponents
from daemon.deploys.projects.plans import CheckedProject, about, check_project, left_out
from daemon.deploys.projects.requests import ProjectRequest
from daemon.deploys.steps.images import deployed_images, image_configs, prepare_images
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from daemon.web.auth import Principal
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, UsageError
from mesh.rpc.failures import sole_error
from scheduler.images.config import ImageConfig
from scheduler.images.failures import UNREACHABLE
from scheduler.images.reference import parse_reference
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.container_spec import Image
from scheduler.manifest.manifest import Manifest, Origin, decode_manifest
from scheduler.manifest.with_image import with_images

OUTAGES = (UNREACHABLE, "registry.rate-limit")
"""After these errors, a service keeps the image that it has for the same reference."""


@dataclass(frozen=True, slots=True)
class Prepared:
    """A service whose release can be made without a registry or a build."""

    planned: PlannedApp
    manifest: Manifest  # with its images
    bundle: str  # only its `files`, so that a change of other files does not restart it
    is_changed: bool
    text: str = field(repr=False)  # its app.yaml, with the id of the project's folder
    front_page: str = ""  # see `create_release`; it is tried before any service changes
    has_snapshot: bool = False  # the deploy has tried to save its volumes
    warning: str = ""  # why it keeps its image


class Preparation:
    """Does the slow and fallible work of a deploy that changes no app.

    Args:
        held: Keeps the bundles that are made here from being deleted until the deploy ends.
        emit_for: Returns the function that sends a service's progress.
    """

    def __init__(
        self,
        services: AppComponents,
        principal: Principal,
        request: ProjectRequest,
        held: ExitStack,
        emit_for: Callable[[str], Emit[DeployLine]],
    ) -> None:
        self._principal = principal
        self._services = services
        self._request = request
        self._held = held
        self._emit_for = emit_for
        self._paths: frozenset[str] = frozenset()
        self._hidden: frozenset[str] = frozenset()
        self._parts: dict[frozenset[str], str] = {}
        self._outages: dict[str, FreecloudError] = {}  # by registry, so that a deploy waits for each only once
        self._warnings: dict[str, str] = {}  # by service

    async def run(self) -> tuple[CheckedProject, dict[str, Prepared]]:
        """Return the project as translated with its images, and each of its services."""
        services, request = self._services, self._request
        first = await check_project(services, self._principal, request)
        self._hidden = frozenset(left_out(request, first.translation))
        if request.bundle is not None:
            self._paths = await services.bundles.with_archive(request.bundle, paths_in)
        for service, planned in first.apps.items():
            self._check_sent(planned, first.manifests[service])
        images = await self._images(first)
        configs: dict[str, ImageConfig] = {}
        for service, found in images.items():
            configs[service] = (await image_configs(services, found))[0]
        checked, prepared = await check_project(services, self._principal, request, configs), {}
        for service, planned in checked.apps.items():
            try:
                manifest, _ = with_images(checked.manifests[service], images[service], configs[service])
                assert manifest.container is not None
                bundle = await self._part(frozenset(source for _, source in manifest.container.files))
            except FreecloudError as error:
                raise about(planned, error) from error
            text = with_origin(planned.text, request.identity, current_text(services.ledger.state, planned.app))
            is_changed = _is_changed(services, planned, manifest, bundle)
            prepared[service] = Prepared(
                planned, manifest, bundle, is_changed, text, warning=self._warnings.get(service, "")
            )
        if any(each.is_changed for each in prepared.values()):
            jobs = (each for each in list(prepared.values()) if each.planned.must_complete)
            prepared |= {each.planned.service: replace(each, is_changed=True) for each in jobs}
        return checked, prepared

    def _check_sent(self, planned: PlannedApp, manifest: Manifest) -> None:
        assert manifest.container is not None
        needed = [source for _, source in manifest.container.files]
        if (file := manifest.container.dockerfile) and not file.text and planned.service not in self._request.images:
            needed.append(file.path)
        if missing := [path for path in needed if path not in self._paths]:
            raise about(planned, UsageError(f"{missing[0]} is not in the uploaded source"))

    async def _images(self, checked: CheckedProject) -> dict[str, tuple[Image, ...]]:
        """Pull or build each distinct image once. A service keeps the image that it has for its reference."""
        done: dict[Hashable, tuple[Image, ...]] = {}
        images = {}
        for service, planned in checked.apps.items():
            manifest, given = checked.manifests[service], self._request.images.get(service, [])
            assert manifest.container is not None
            reference = "" if given else manifest.container.image
            host = parse_reference(reference).host if reference else ""
            present = _present_images(self._services, manifest) if reference else ()
            if present and not self._request.pull and not self._request.project.services[service].always_pulls:
                images[service] = present
                continue
            if (key := (image_key(manifest), *given)) not in done and not (present and host in self._outages):
                try:
                    bundle = None if given or manifest.container.dockerfile is None else await self._build_source()
                    emit = self._emit_for(service)
                    done[key] = await prepare_images(
                        self._services, manifest, bundle, emit, stored=given, announce=False
                    )
                except (FreecloudError, BaseExceptionGroup) as failure:
                    if (error := sole_error(failure)).stable_code not in OUTAGES or not present:
                        raise about(planned, error) from failure
                    self._outages[host] = error
            if key not in done:
                self._warnings[service] = f"it keeps its copy of {reference}: {self._outages[host].why}"
            images[service] = done.get(key, present)
        return images

    async def _build_source(self) -> str | None:
        """Return the uploaded bundle, or a copy of it if it has secrets or data."""
        return (
            await self._part(frozenset(["."]), for_build=True) if self._hidden & self._paths else self._request.bundle
        )

    async def _part(self, paths: frozenset[str], *, for_build: bool = False) -> str:
        """Return a bundle with these files and folders of the uploaded one, without secrets and data."""

        def new_name(path: str) -> str | None:
            is_metadata = path.rpartition("/")[2] == ATTRIBUTES and not for_build
            return path if is_within(path, paths) and not is_within(path, self._hidden) and not is_metadata else None

        key, store = paths | ({ATTRIBUTES} if for_build else set()), self._services.bundles
        if key not in self._parts:
            async with part_of(store, self._request.bundle if paths else None, new_name) as pieces:
                self._parts[key] = (await store.put(pieces)).bundle
            self._held.enter_context(store.holding(self._parts[key]))
        return self._parts[key]


def _present_images(services: AppComponents, manifest: Manifest) -> tuple[Image, ...]:
    """Return the images that the same reference has given to this service, or else to another of its project."""
    members = all_projects(services.ledger.state).get(manifest.project, {})
    for app in sorted(members, key=lambda app: app != manifest.name):
        if images := deployed_images(services, app, manifest):
            return images
    return ()


def _is_changed(services: AppComponents, planned: PlannedApp, manifest: Manifest, bundle: str) -> bool:
    state = services.ledger.state
    if (app := state.apps.get(planned.app)) is None:
        return True
    if planned.must_complete and app.reason:  # its last run failed, and it has returned to an equal release
        return True
    current = state.releases[app.name, app.current]
    before = decode_manifest(current.manifest).container
    if before and not before.docker_defaults:
        return True  # it still has the limits of an older version, and not those that the plan shows
    shared = [state.secrets[name] for name in manifest.secrets if ":" not in name and name in state.secrets]
    return (
        not is_same_release(app, current, manifest, planned.text, bundle)
        or any(secret.updated_ms > current.created_ms for secret in shared)
        or app_secrets_of(services).would_change(app.name, planned.secrets, current.created_ms)
    )


def replaced_file_notes(services: AppComponents, prepared: Prepared) -> list[str]:
    """Say where a service's own changes to its mounted files stay, if this deploy brings edited files."""
    state, planned = services.ledger.state, prepared.planned
    app = state.apps.get(planned.app)
    if app is None or (current := state.releases[app.name, app.current]).bundle == prepared.bundle:
        return []
    before = decode_manifest(current.manifest)
    volumes, files = mounted(before), before.container.files if before.container else ()
    return [
        f"{planned.service}: an edit of {source} replaces what the service has written to that file; "
        f"its version stays in the volume {'/'.join(volumes[target])}"
        for target, source in files
        if target in volumes
    ]


async def keep_service(services: AppComponents, prepared: Prepared) -> None:
    """Drop the values that a failed deploy left pending, which the next release would otherwise get."""
    store = app_secrets_of(services)
    if store.pending(prepared.planned.app):
        await store.discard(prepared.planned.app, None, deadline=change_deadline(services))


async def release_service(
    services: AppComponents, caller: Caller, prepared: Prepared, accepted_at: int, emit: Emit[DeployLine]
) -> None:
    """Store a service's values for its next release, make that release, and follow it."""
    planned, container = prepared.planned, prepared.manifest.container
    assert container is not None
    digests = [image.digest for image in container.images]
    deployment = Deployment(AppYaml(prepared.text), prepared.bundle, digests, origin=Origin(accepted_at=accepted_at))
    deployment = replace(deployment, front_page=prepared.front_page, has_snapshot=prepared.has_snapshot)
    # `check_project` has checked the access of all services, before the imports created volumes under their names.
    caller = replace(caller, principal=replace(caller.principal, scopes=caller.principal.scopes | {"data"}))
    draft = await draft_deployment(services, caller, deployment)
    deadline = change_deadline(services)
    await app_secrets_of(services).stage_compose(planned.app, planned.secrets, deadline=deadline)
    await deploy(services, caller, deployment, draft, emit)
