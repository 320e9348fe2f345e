"""The routes that create a release, from new source or with other settings, and stream its progress."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import field, replace
from typing import TYPE_CHECKING

from daemon.api.access.app_tokens import require_own_manifest
from daemon.api.apps.detection import check_rules_know_containers
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.apps.domains.claims import claim_domains
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.steps.domains import check_domains
from daemon.deploys.steps.resources import lock_packages, open_resources, revoke_unused_databases
from daemon.deploys.steps.rollouts import deploy_line, follow
from daemon.documents.apps import DeployLine, SettingsPlan
from daemon.web.answers import LINES, Emit, Lines
from daemon.web.validation import schema
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, ManifestError, RefusedError, UsageError
from scheduler.manifest.manifest import APPS_LEVEL, Commit, Origin, decode_manifest
from scheduler.planning.scaling import stopped_notice
from scheduler.service import OUTDATED_DRAFT

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft

DEPLOY = schema(
    ("manifest",),
    manifest="string",
    bundle="string",
    images="string[]",
    refresh_packages="boolean",
    unedited_manifest="string",
    commit="string",
    dirty="boolean",
    author="string",
    subject="string",
    no_page_check="boolean",
)
CHANGE = schema(
    (),
    set="object",
    unset="string[]",
    remove="string[]",
    secrets="object",
    remove_secrets="string[]",
    base="integer",
    no_page_check="boolean",
)

DEPLOY_ENTRY_TIMEOUT_S = 30.0
FETCH_S = 600.0

COMMIT_CHARACTERS_MAX = 200

ATTEMPTS = 20
"""Of several simultaneous changes to one app, one succeeds in each round, and the others are drafted again."""


@dataclass(frozen=True, slots=True)
class Deployment:
    """A request to deploy one app."""

    manifest: str  # the text of its app.yaml
    bundle: str | None = None  # its source, on this node; a container may need none
    images: Sequence[str] = ()  # digests of stored images, which replace a pull or a build
    unedited: str | None = None  # see `draft_deploy`
    origin: Origin = field(default_factory=Origin)
    refresh: bool = False  # choose its packages again
    commit: Commit = field(default_factory=Commit)
    guard: Callable[[], None] | None = None  # called for each draft; it may refuse the deploy
    front_page: str | None = None  # see `create_release`
    has_snapshot: bool = False  # the caller has just saved its volumes


def described_commit(author: str, subject: str, repository: str = "") -> Commit:
    """Shorten a commit's texts to one printable line each."""
    lines = (text.partition("\n")[0][:COMMIT_CHARACTERS_MAX] for text in (author, subject))
    author, subject = ("".join(char if char.isprintable() else " " for char in line).strip() for line in lines)
    return Commit(author, subject, repository)


def front_page_in(request: Mapping[str, object]) -> str | None:
    """Return the `front_page` for `create_release` that a request's field `no_page_check` stands for."""
    return "" if request.get("no_page_check") else None


async def deploy_app(call: Call) -> Lines[DeployLine]:
    wanted = await json_of(call, DEPLOY)
    origin = Origin(wanted.get("commit") or "", wanted.get("dirty"))
    if not re.fullmatch(r"([0-9a-f]{7,64})?", origin.commit):
        raise UsageError("field 'commit' must be a git commit id", why="it has 7 to 64 lowercase hexadecimal digits")
    images, refresh = wanted.get("images") or (), bool(wanted.get("refresh_packages"))
    unedited = wanted.get("unedited_manifest")
    commit = described_commit(wanted.get("author") or "", wanted.get("subject") or "")
    deployment = Deployment(wanted["manifest"], wanted.get("bundle"), images, unedited, origin, refresh, commit)
    deployment = replace(deployment, front_page=front_page_in(wanted))
    first = await first_draft(call, deployment)  # a mistake is a plain 400, not a line in a stream
    return Lines(lambda emit: deploy(call, deployment, first, emit))


async def first_draft(call: Call, deployment: Deployment) -> Draft:
    """Check the deployment of a single app, and return the draft of its release. Nothing changes."""
    first = await draft_deployment(call, deployment)
    require_mounts(call.services, first)
    container, images = first.manifest.container, deployment.images
    if deployment.bundle is None and container and (container.files or (container.dockerfile and not images)):
        why = f"`{'files' if container.files else 'dockerfile'}` needs the app's source"
        raise UsageError("required field 'bundle' is missing", why=why)
    return first


async def draft_deployment(call: Call, deployment: Deployment) -> Draft:
    """Check a deployment, and return the draft of its release. Nothing changes."""
    require_own_manifest(call.principal, deployment.manifest)
    deadline = change_deadline(call.services, DEPLOY_ENTRY_TIMEOUT_S)
    draft = await call.services.scheduler.draft(deployment.manifest, deployment.unedited, deadline=deadline)
    if draft.manifest.container is None and deployment.bundle is None:
        raise UsageError("required field 'bundle' is missing")
    if draft.manifest.container is None and deployment.images:
        raise UsageError("field 'images' needs `image` or `dockerfile` in the manifest")
    if deployment.guard is not None:
        deployment.guard()
    check_rules_know_containers(draft)
    if deployment.images:
        from scheduler.images.manifest import check_digest

        for digest in deployment.images:
            check_digest(digest)
    await check_draft(call, draft)
    if call.principal.app:
        from daemon.api.apps.app_limits import check_images

        await check_images(call, draft.manifest, deployment.bundle, deployment.images)
    return replace(draft, manifest=replace(draft.manifest, origin=deployment.origin, commit=deployment.commit))


async def deploy(call: Call, deployment: Deployment, draft: Draft, emit: Emit[DeployLine]) -> None:
    """Create the release that `draft_deployment` has drafted, and follow it. The last line has the outcome."""
    if (bundle := deployment.bundle) is None:
        from daemon.deploys.steps.images import empty_bundle

        bundle = await empty_bundle(call.services)
    with call.services.bundles.holding(bundle):
        await create_release(
            call,
            draft,
            lambda: draft_deployment(call, deployment),
            emit,
            bundle=bundle,
            stored=deployment.images,
            refresh=deployment.refresh,
            front_page=deployment.front_page,
            has_snapshot=deployment.has_snapshot,
        )


async def change_settings(call: Call) -> Lines[DeployLine]:
    from daemon.api.apps import setting_changes

    return await setting_changes.change_settings(call)


async def plan_settings(call: Call) -> SettingsPlan:
    from daemon.api.apps import setting_changes

    return await setting_changes.plan_settings(call)


async def check_draft(call: Call, draft: Draft) -> None:
    """Refuse a release with a domain of another app, or with a database or a bucket that it cannot have."""
    if call.principal.app:
        from daemon.api.apps.app_limits import check_access

        check_access(call, draft.manifest)
    try:
        await check_domains(call.services, draft.manifest, draft.text)
    except ManifestError as error:
        if draft.text == draft.written:
            raise
        raise UsageError(error.what, hint=error.hint, code=error.stable_code) from error  # the user has no such file
    if draft.manifest.container is not None or call.services.ledger.state.volumes.apps:
        from daemon.apps.volumes.mounts import check_sharing
        from daemon.apps.volumes.warnings import current_view

        check_sharing(current_view(call.services), draft.manifest)
    if draft.manifest.is_direct:
        from daemon.sql.direct_access import check_deploy

        await check_deploy(call.services, call.services.instances, draft.manifest)
    if draft.manifest.uses_postgres:
        from daemon.deploys.steps.postgres import check_postgres

        await check_postgres(call.services, draft.manifest)
    if draft.manifest.bucket:
        from daemon.files.s3.apps import check_bucket

        await check_bucket(call.services, call.services.scheduler, call.principal, draft.manifest)


def require_mounts(services: Services, draft: Draft) -> None:
    """Refuse `mounts` of an unknown volume. A project's deploy leaves this out, because the owner may come later."""
    if draft.manifest.volume_app:
        from daemon.apps.volumes import mounts
        from daemon.apps.volumes.warnings import current_view

        mounts.require_mounts(current_view(services), draft.manifest)


async def create_release(
    call: Call,
    draft: Draft,
    make_draft: Callable[[], Awaitable[Draft]],
    emit: Emit[DeployLine],
    *,
    bundle: str | None = None,
    stored: Sequence[str] = (),
    refresh: bool = False,
    front_page: str | None = None,
    has_snapshot: bool = False,
) -> None:
    """Create a release and follow it. Without `bundle`, it gets the source of the release that it replaces.

    Args:
        front_page: The URL that must work for the rollout to succeed, or "". By default, the running release is asked.
    """
    from daemon.deploys.views.settings import change_documents

    services, name = call.services, draft.manifest.name
    notices, images = volume_notices(services, draft), None
    for attempt in range(ATTEMPTS):
        draft = await make_draft() if attempt else draft
        if draft.manifest.container is not None:
            from daemon.deploys.steps.images import ReleaseImages

            images = images or ReleaseImages(services, bundle, stored, emit)
            draft = await images.complete(draft)
        changes = change_documents(services.ledger.state, draft.base, draft.manifest, call.principal)
        lock_id = await lock_packages(services, draft.manifest, emit, refresh=refresh)
        source = await _source(services, draft, bundle, emit)
        draft = await _with_front_page(services, draft, front_page)
        if not attempt and not has_snapshot:
            await _save_volumes(services, name, draft.manifest.volume_app or name, emit)
        if draft.manifest.uses_postgres:
            from daemon.deploys.steps.postgres import open_postgres

            await open_postgres(services, draft.manifest, emit)
        await _claim_domains(call, draft)
        deadline = change_deadline(services, DEPLOY_ENTRY_TIMEOUT_S)
        notices += await open_resources(services, draft.manifest, draft.text, deadline=deadline)
        try:
            deployed = await services.scheduler.deploy(draft, source, lock_id=lock_id, deadline=deadline)
            break
        except ConflictError as error:
            if error.stable_code != OUTDATED_DRAFT or attempt == ATTEMPTS - 1:
                raise
    output = [*(change["text"] for change in changes), *draft.notices, *deployed.notices, *dict.fromkeys(notices)]
    line = deploy_line(
        name, deployed.release, f"created release {deployed.release}", debts=deployed.debts, output=output
    )
    line["changes"] = changes
    await emit(line)
    # A claim can expire in a stalled deploy, and a leader of an older version drops it at once.
    await _claim_domains(call, draft, f"release {deployed.release} was created, and runs without that domain")
    await follow_release(call, name, deployed.release, emit)
    await revoke_unused_databases(services, name)


async def _with_front_page(services: Services, draft: Draft, url: str | None) -> Draft:
    if url is None and draft.base is not None:
        from daemon.deploys.steps.front_page import page_to_keep

        url = await page_to_keep(services, draft.manifest)
    origin = replace(draft.manifest.origin, front_page=url or "")
    return replace(draft, manifest=replace(draft.manifest, origin=origin))


async def _claim_domains(call: Call, draft: Draft, effect: str = "") -> None:
    """Take the draft's domains, or refuse the deploy if another app has taken one since the draft was checked."""
    ledger, manifest = call.services.ledger, draft.manifest
    if ledger.state.mesh is None or ledger.state.mesh.feature_level < APPS_LEVEL:
        return  # the scheduler refuses `domains` at this level
    try:
        await claim_domains(ledger, manifest.name, manifest.domains)
    except RefusedError as error:
        why = effect or error.why
        raise RefusedError(error.what, why=why, hint=error.hint, code=error.stable_code) from error


def volume_notices(services: Services, draft: Draft) -> list[str]:
    """Say what a release would do to the app's existing volumes."""
    if not {draft.manifest.name, draft.manifest.volume_app} & services.ledger.state.volumes.apps.keys():
        return []
    from daemon.apps.volumes.warnings import current_view, release_notices

    return release_notices(current_view(services), draft.manifest)


async def _save_volumes(services: Services, name: str, owner: str, emit: Emit[DeployLine]) -> None:
    if owner not in services.ledger.state.volumes.apps:
        return
    from daemon.deploys.steps.snapshots import needs_snapshot, snapshot_before_release

    if not needs_snapshot(services, owner):
        return
    text = "taking a snapshot of the volumes"
    await emit(deploy_line(name, None, text))
    number, warning = await snapshot_before_release(services, owner)
    if warning:
        await emit(deploy_line(name, None, text, debts=[warning], output=[f"warning: {warning}"]))
    elif number:
        await emit(deploy_line(name, None, text, output=[f"snapshot {number} holds the volumes as they are now"]))


async def _source(services: Services, draft: Draft, bundle: str | None, emit: Emit[DeployLine]) -> str:
    """Return the bundle of the new release. A stored one is fetched if this node lacks it."""
    name = draft.manifest.name
    if bundle is not None:
        if services.scheduler.is_part_time() and services.bundles.has(bundle):
            await emit(deploy_line(name, None, "copying the source to an always-on node"))
            await services.scheduler.copy_source(bundle, deadline=deadline_in(FETCH_S))  # a home uplink may be slow
            return bundle
        is_alone = sum(member.is_always_on for member in services.ledger.state.active_members().values()) == 1
        await emit(deploy_line(name, None, "storing the source" if is_alone else "copying the source to a second node"))
        return bundle
    assert draft.base is not None
    await emit(deploy_line(name, None, f"using the source of release {draft.base.number}"))
    await services.scheduler.fetch_source(draft.base.bundle, deadline=deadline_in(FETCH_S))
    return draft.base.bundle


async def follow_release(call: Call, name: str, release: int, emit: Emit[DeployLine]) -> None:
    """Follow a rollout. If a release that contains this one's changes replaces it, follow that release instead."""
    services = call.services
    while True:
        try:
            await follow(services, name, release, emit, host=call.request.url.hostname or "")
            return
        except ConflictError as error:
            if error.stable_code == "app.stopped":
                await emit(deploy_line(name, release, stopped_notice(name), "stopped"))
                return
            if (successor := _successor(services, name, release)) is None:
                raise
        await emit(deploy_line(name, release, f"release {successor} replaces release {release}, and has its changes"))
        release = successor


def _successor(services: Services, name: str, number: int) -> int | None:
    """Return the app's current release, if it is a later one that has everything that release `number` changed."""
    from scheduler.manifest.settings import changes_between, settings_of

    releases, app = services.ledger.state.releases, services.ledger.state.apps.get(name)
    if app is None or app.current <= number or (own := releases.get((name, number))) is None:
        return None
    manifest, current = decode_manifest(own.manifest), releases[name, app.current]
    if not manifest.origin.is_change:
        is_same = (current.bundle, current.manifest_text) == (own.bundle, own.manifest_text)
        return app.current if is_same and decode_manifest(current.manifest).origin.is_change else None
    if (base := releases.get((name, manifest.origin.replaces))) is None:
        return None
    now = settings_of(decode_manifest(current.manifest)) | {"replicas": str(app.replicas)}
    changes = changes_between(decode_manifest(base.manifest), manifest, manifest.origin.replicas_before)
    return app.current if all(now.get(change.key) == change.new for change in changes) else None


OPERATIONS = (
    Operation(
        "POST",
        "/v1/apps",
        "deploy",
        "Deploy an app and stream the progress",
        deploy_app,
        DeployLine,
        DEPLOY,
        LINES,
        adds=True,
    ),
    Operation(
        "POST",
        "/v1/apps/{name}/settings",
        "deploy",
        "Set or unset settings of an app in a new release, and stream the progress",
        change_settings,
        DeployLine,
        CHANGE,
        LINES,
        adds=True,
    ),
    Operation(
        "POST",
        "/v1/apps/{name}/settings/plan",
        "deploy",
        "Preview a change of an app's settings",
        plan_settings,
        SettingsPlan,
        CHANGE,
    ),
)
