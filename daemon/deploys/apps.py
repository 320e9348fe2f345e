"""Deploys one app from an uploaded source or an image."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import field, replace
from typing import TYPE_CHECKING

from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import Caller, require_own_manifest
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.order import DeployOrder
from daemon.deploys.removed.reuse import draft_app, draft_program
from daemon.deploys.steps.checks import check_draft, require_mounts
from daemon.deploys.steps.consent import check_data_kept
from daemon.deploys.steps.ownership import Claim, check_same_project, with_identity
from daemon.deploys.steps.releases import DEPLOY_ENTRY_TIMEOUT_S, create_release
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from daemon.web.auth import Principal
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.images.manifest import check_digest
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Commit, Installed, Origin

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft, Joining

COMMIT_CHARACTERS_MAX = 200


@dataclass(frozen=True, slots=True)
class Deployment:
    """A request to deploy one app."""

    manifest: AppYaml
    bundle: str | None = None  # its source, on this node; a container may need none
    images: Sequence[str] = ()  # digests of stored images, which replace a pull or a build
    unedited: AppYaml | None = None  # see `draft_deploy`
    origin: Origin = field(default_factory=Origin)
    refresh: bool = False  # choose its packages again
    commit: Commit = field(default_factory=Commit)
    guard: Callable[[], None] | None = None  # called for each draft; it may refuse the deploy
    front_page: str | None = None  # see `create_release`
    has_snapshot: bool = False  # the caller has just saved its volumes
    installed: Installed | None = None  # the catalog entry that the manifest comes from
    settings: Mapping[str, str] = field(default_factory=dict)  # new stored settings of such an app
    joining: Joining | None = None  # see `with_main_app`
    pull: bool = False  # ask the registry, although the app has volumes and an image for its reference
    claim: Claim = field(default_factory=Claim)


def described_commit(author: str, subject: str, repository: str = "") -> Commit:
    """Shorten a commit's texts to one printable line each."""
    lines = (text.partition("\n")[0][:COMMIT_CHARACTERS_MAX] for text in (author, subject))
    author, subject = ("".join(char if char.isprintable() else " " for char in line).strip() for line in lines)
    return Commit(author, subject, repository)


def with_main_app(services: AppComponents, principal: Principal, deployment: Deployment) -> Deployment:
    """Return the deployment of the main app in place of that of a Procfile's further process."""
    if "# process " not in deployment.manifest.text:
        return deployment
    from daemon.deploys.processes.joining import main_deploy

    found = main_deploy(services.ledger.state, principal, deployment.manifest, deployment.unedited)
    return deployment if found is None else replace(deployment, manifest=found[0], unedited=None, joining=found[1])


async def accept_deployment(services: AppComponents, caller: Caller, deployment: Deployment) -> Work[DeployLine]:
    """Check a deployment, and return the work that carries it out."""
    deployment = with_main_app(services, caller.principal, deployment)
    first = await first_draft(services, caller, deployment)
    order = DeployOrder(services)

    async def run(emit: Emit[DeployLine]) -> None:
        with order.watching():
            await deploy_in_order(services, caller, deployment, first, order, emit)

    return Work("deploy.app", f"the deploy of {first.manifest.name}", run)


async def first_draft(services: AppComponents, caller: Caller, deployment: Deployment) -> Draft:
    """Check the deployment of a single app, and return the draft of its release. Nothing changes."""
    first = await draft_deployment(services, caller, deployment)
    require_mounts(services, first)
    check_data_kept(services, caller, first)
    container, images = first.manifest.container, deployment.images
    if deployment.bundle is None and container and (container.files or (container.dockerfile and not images)):
        why = f"`{'files' if container.files else 'dockerfile'}` needs the app's source"
        raise UsageError("required field 'bundle' is missing", why=why)
    return first


async def draft_deployment(services: AppComponents, caller: Caller, deployment: Deployment) -> Draft:
    """Check a deployment, and return the draft of its release. Nothing changes."""
    require_own_manifest(caller.principal, deployment.manifest)
    deadline = change_deadline(services, DEPLOY_ENTRY_TIMEOUT_S)
    if (installed := deployment.installed) is None:
        await check_same_project(services, caller.principal, deployment.manifest, deployment.claim, deadline=deadline)
        draft = await draft_app(services, deployment.manifest, deployment.unedited, deadline=deadline)
    else:
        file, settings = deployment.manifest, deployment.settings
        draft = await draft_program(services, file, installed, settings, deadline=deadline)
    if draft.manifest.container is None and deployment.bundle is None:
        raise UsageError("required field 'bundle' is missing")
    if draft.manifest.container is None and deployment.images:
        raise UsageError("field 'images' needs `image` or `dockerfile` in the manifest")
    if deployment.guard is not None:
        deployment.guard()
    if deployment.images:
        for digest in deployment.images:
            check_digest(digest)
    if deployment.bundle is not None:
        from daemon.deploys.steps.local_data import with_volumes_of_bundle

        draft = await with_volumes_of_bundle(services, draft, deployment.bundle)
    await check_draft(services, caller.principal, draft)
    if caller.principal.apps:
        from daemon.deploys.steps.app_limits import check_images

        await check_images(services, caller.principal, draft.manifest, deployment.bundle, deployment.images)
    if installed is None:
        draft = await with_identity(services, draft, deployment.claim.identity)
    manifest = replace(draft.manifest, origin=deployment.origin, commit=deployment.commit)
    return replace(draft, manifest=manifest, joining=deployment.joining)


async def deploy_in_order(
    services: AppComponents,
    caller: Caller,
    deployment: Deployment,
    draft: Draft,
    order: DeployOrder,
    emit: Emit[DeployLine],
) -> None:
    """Deploy, unless a later deploy or a removal of the app comes before the release."""
    name, origin = draft.manifest.name, replace(deployment.origin, accepted_at=order.index)

    async def emit_checked(line: DeployLine) -> None:
        if line["release"] is None:  # this ends a build, and precedes the creation of a database or a bucket
            order.check(name)
        await emit(line)

    deployment = replace(deployment, origin=origin, guard=lambda: order.check(name))
    draft = replace(draft, manifest=replace(draft.manifest, origin=origin))
    await deploy(services, caller, deployment, draft, emit_checked)


async def deploy(
    services: AppComponents, caller: Caller, deployment: Deployment, draft: Draft, emit: Emit[DeployLine]
) -> None:
    """Create the release that `draft_deployment` has drafted, and follow it. The last line has the outcome."""
    if not draft.manifest.has_database or draft.manifest.engine:
        await _release(services, caller, deployment, draft, emit)
        return
    from daemon.deploys.steps.tables import deploy_with_tables, with_database

    async def attempt(database: str, emit: Emit[DeployLine]) -> None:
        changed, drafted = deployment, draft
        if database:
            unedited = deployment.unedited and with_database(deployment.unedited, database)
            changed = replace(deployment, manifest=with_database(deployment.manifest, database), unedited=unedited)
            drafted = await draft_deployment(services, caller, changed)
        await _release(services, caller, changed, drafted, emit)

    await deploy_with_tables(services, draft, attempt, emit)


async def _release(
    services: AppComponents, caller: Caller, deployment: Deployment, draft: Draft, emit: Emit[DeployLine]
) -> None:
    if (bundle := deployment.bundle) is None:
        from daemon.deploys.steps.images import empty_bundle

        bundle = await empty_bundle(services)
    stored = deployment.images
    if draft.manifest.container is not None and not stored and not deployment.pull:
        from daemon.deploys.steps.images import keep_images

        stored = await keep_images(services, draft.manifest, emit)
    with services.bundles.holding(bundle):
        await create_release(
            services,
            caller,
            draft,
            lambda: draft_deployment(services, caller, deployment),
            emit,
            bundle=bundle,
            stored=stored,
            refresh=deployment.refresh,
            front_page=deployment.front_page,
            has_snapshot=deployment.has_snapshot,
        )
