"""Creates the resources and the release for a draft, and follows its rollout. Every kind of deploy ends here."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from daemon.apps.domains.claims import claim_domains
from daemon.apps.projects.checkpoints import LEVEL as CHECKPOINTS_LEVEL
from daemon.apps.projects.checkpoints import Checkpoint
from daemon.apps.projects.processes import process_apps
from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import Caller
from daemon.deploys.checkpoints.pending import check_not_restoring
from daemon.deploys.components import AppComponents
from daemon.deploys.removed.reuse import reclaim_secrets
from daemon.deploys.steps.checks import own_servers, volume_notices
from daemon.deploys.steps.consent import check_data_kept
from daemon.deploys.steps.cron_zones import with_app_zone
from daemon.deploys.steps.front_page import page_to_keep
from daemon.deploys.steps.resources import lock_packages, open_resources, revoke_unused_databases
from daemon.deploys.steps.rollouts import deploy_line, follow_release
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.steps.snapshots import needs_snapshot, snapshot_before_release
from daemon.deploys.steps.written_data import keep_layer_data, keep_written_data
from daemon.deploys.views.settings import change_documents
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from mesh.errors import ConflictError, FreecloudError, RefusedError
from mesh.levels import GATE
from scheduler.manifest.manifest import INFERRED, Manifest
from scheduler.service import OUTDATED_DRAFT

if TYPE_CHECKING:
    from daemon.deploys.steps.images import ReleaseImages
    from scheduler.manifest.drafts import Draft

DEPLOY_ENTRY_TIMEOUT_S = 30.0
FETCH_S = 600.0
ATTEMPTS = 20
"""Of several simultaneous changes to one app, one succeeds in each round, and the others are drafted again."""


async def create_release(
    services: AppComponents,
    caller: Caller,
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
    """Create a release and follow it, and then those of the app's processes.

    Args:
        bundle: Without it, the release gets the source of the one that it replaces.
        front_page: The URL that must work for the rollout to succeed, or "". By default, the running release is asked.
    """
    name = draft.manifest.name
    one_app = partial(release_one_app, bundle=bundle, stored=stored, refresh=refresh, front_page=front_page)

    async def release(draft: Draft, emit: Emit[DeployLine], is_saved: bool) -> None:
        is_saved = is_saved or has_snapshot
        # The deploy of a project takes one checkpoint for all its apps.
        is_alone = draft.manifest.origin.is_change or bool(draft.manifest.processes) or not draft.manifest.project
        takes_checkpoint = is_alone and not is_saved and draft.base is not None and GATE.allows(CHECKPOINTS_LEVEL)
        await one_app(
            services, caller, draft, make_draft, emit, has_snapshot=is_saved, takes_checkpoint=takes_checkpoint
        )

    if draft.manifest.processes or process_apps(services.ledger.state, name):
        from daemon.deploys.processes.releases import GroupRelease

        await GroupRelease(services, caller, name, make_draft, release, bundle, emit).run()
    else:
        await release(draft, emit, False)


async def release_one_app(
    services: AppComponents,
    caller: Caller,
    draft: Draft,
    make_draft: Callable[[], Awaitable[Draft]],
    emit: Emit[DeployLine],
    *,
    bundle: str | None,
    stored: Sequence[str],
    front_page: str | None,
    refresh: bool = False,
    has_snapshot: bool = False,
    takes_checkpoint: bool = False,
) -> None:
    """Do the work of `create_release` for the draft's own app."""
    name = draft.manifest.name
    draft = await _keep_written_data(services, caller, draft, make_draft, emit)
    notices, images, checkpoint = volume_notices(services, draft), None, None
    await reclaim_secrets(services, name)
    for attempt in range(ATTEMPTS):
        draft = await make_draft() if attempt else draft
        check_data_kept(services, caller, draft)
        if draft.manifest.container is not None:
            from daemon.deploys.steps.images import ReleaseImages

            images = images or ReleaseImages(services, bundle, stored, emit)
            draft = await _with_images(services, caller, draft, make_draft, images, emit)
        draft = await _guard_migration(services, draft, bundle)
        draft = await with_app_zone(services, draft)
        changes = change_documents(services.ledger.state, draft.base, draft.manifest, caller.principal)
        lock_id = await lock_packages(services, draft.manifest, emit, refresh=refresh)
        source = await _source(services, draft, bundle, emit)
        notices += await _hidden_files(services, draft, source)
        draft = await _with_origin(services, caller, draft, front_page)
        check_not_restoring(services, name, "deploy")
        if not attempt and takes_checkpoint:
            checkpoint = await _take_checkpoint(services, draft.manifest, emit)
        if not attempt and not has_snapshot and not (checkpoint and checkpoint.has_data):
            await _save_volumes(services, name, draft.manifest.volume_app or name, emit)
        await _open_servers(services, caller, draft, emit)
        await _claim_domains(services, draft)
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
    # A claim can expire in a stalled deploy.
    await _claim_domains(services, draft, f"release {deployed.release} was created, and runs without that domain")
    await follow_release(services, name, deployed.release, _marking(services, name, checkpoint, emit), host=caller.host)
    await revoke_unused_databases(services, name)


async def _keep_written_data(
    services: AppComponents,
    caller: Caller,
    draft: Draft,
    make_draft: Callable[[], Awaitable[Draft]],
    emit: Emit[DeployLine],
) -> Draft:
    """Give volumes to what the running release has written, and return a draft that has them too."""
    if draft.base is None:
        return draft
    name = draft.manifest.name
    notices = await keep_written_data(services, name, draft.manifest)
    if draft.manifest.container is None:  # otherwise this waits for the image, which may declare volumes
        notices += await keep_layer_data(services, name, draft.manifest, may_detach=caller.may_detach_data)
    if notices:
        await emit(deploy_line(name, None, "keeping the files that the app has written", output=notices))
    is_amended = services.ledger.state.releases.get((name, draft.base.number)) != draft.base
    return await make_draft() if is_amended else draft


async def _with_images(
    services: AppComponents,
    caller: Caller,
    draft: Draft,
    make_draft: Callable[[], Awaitable[Draft]],
    images: ReleaseImages,
    emit: Emit[DeployLine],
) -> Draft:
    """Complete a container's draft. Its new volumes are then known, and get the files of the running release."""
    from daemon.deploys.steps.container_data import keep_container_data

    draft = await images.complete(draft)
    base, name = draft.base, draft.manifest.name
    if warnings := await keep_container_data(services, caller, draft.manifest, base, emit):
        await emit(deploy_line(name, None, "checking the files that the app has written", output=warnings))
    if notices := await keep_layer_data(services, name, draft.manifest, may_detach=caller.may_detach_data):
        await emit(deploy_line(name, None, "keeping the files that the app has written", output=notices))
    if base is not None and services.ledger.state.releases.get((base.app, base.number)) != base:
        return await images.complete(await make_draft())
    return draft


async def _open_servers(services: AppComponents, caller: Caller, draft: Draft, emit: Emit[DeployLine]) -> None:
    if draft.manifest.uses_postgres:
        from daemon.deploys.steps.postgres import open_postgres

        await open_postgres(services, draft.manifest, emit)
    for key in own_servers(draft.manifest):
        from daemon.deploys.steps.servers import open_server

        await open_server(services, caller, draft.manifest, key, emit)


async def _hidden_files(services: AppComponents, draft: Draft, bundle: str) -> list[str]:
    if not draft.manifest.volumes:
        return []
    from daemon.deploys.steps.hidden_files import hidden_file_warnings

    return await hidden_file_warnings(services, draft, bundle)


async def _guard_migration(services: AppComponents, draft: Draft, bundle: str | None) -> Draft:
    if "test -s " in draft.manifest.command:
        from daemon.deploys.steps.inferred_migration import check_file_schema

        await check_file_schema(services, draft, bundle)
    if INFERRED not in draft.written.text.splitlines():
        return draft
    from daemon.deploys.steps.inferred_migration import without_foreign_migration, without_second_creation

    secrets = app_secrets_of(services).read(draft.manifest.name)
    draft = without_foreign_migration(draft, {name: each.value for name, each in secrets.items()})
    return await without_second_creation(services, draft, bundle)


async def _with_origin(services: AppComponents, caller: Caller, draft: Draft, url: str | None) -> Draft:
    if url is None and draft.base is not None:
        url = await page_to_keep(services, draft.manifest)
    origin = replace(draft.manifest.origin, front_page=url or "", deployed_by=caller.principal.full_name)
    return replace(draft, manifest=replace(draft.manifest, origin=origin))


async def _claim_domains(services: AppComponents, draft: Draft, effect: str = "") -> None:
    """Take the draft's domains, or refuse the deploy if another app has taken one since the draft was checked."""
    ledger, manifest = services.ledger, draft.manifest
    try:
        await claim_domains(ledger, manifest.name, manifest.domains)
    except RefusedError as error:
        why = effect or error.why
        raise RefusedError(error.what, why=why, hint=error.hint, code=error.stable_code) from error


async def _take_checkpoint(services: AppComponents, manifest: Manifest, emit: Emit[DeployLine]) -> Checkpoint | None:
    """Save the app as it is before this release. A failure only warns, so that the user can always deploy a fix."""
    from daemon.deploys.checkpoints.triggers import save_before_release

    name, text = manifest.name, "taking a checkpoint"
    saved = await save_before_release(services, manifest, lambda step: emit(deploy_line(name, None, step)))
    if saved is None:
        return None
    warnings = list(saved.warnings.values())
    output = [f"warning: {warning}" for warning in warnings]
    if number := saved.volumes.get(manifest.volume_app or name):
        output.append(f"snapshot {number} holds the volumes as they are now")
    if saved.checkpoint is not None and saved.checkpoint.reason == "deploy":
        output.append(
            f"`freecloud apps restore {name} --to {saved.checkpoint.first}` undoes this deploy, with the data"
        )
    if output:
        await emit(deploy_line(name, None, text, debts=warnings, output=output))
    return saved.checkpoint


def _marking(
    services: AppComponents, name: str, checkpoint: Checkpoint | None, emit: Emit[DeployLine]
) -> Emit[DeployLine]:
    """Record a deploy's success before its client hears of it, so that the next one does not count as a retry."""
    if checkpoint is None or checkpoint.reason != "deploy":
        return emit

    async def relay(line: DeployLine) -> None:
        from daemon.deploys.checkpoints.history import group_of, mark_success

        if line["outcome"] in ("healthy", "stopped"):
            try:
                await mark_success(services, group_of(services, name), checkpoint.number)
            except FreecloudError as error:
                services.events.add("checkpoint.failed", f"cannot record that the deploy of {name} succeeded: {error}")
        await emit(line)

    return relay


async def _save_volumes(services: AppComponents, name: str, owner: str, emit: Emit[DeployLine]) -> None:
    if owner not in services.ledger.state.volumes.apps:
        return
    if not needs_snapshot(services, owner):
        return
    text = "taking a snapshot of the volumes"
    await emit(deploy_line(name, None, text))
    number, warning = await snapshot_before_release(services, owner)
    if warning:
        await emit(deploy_line(name, None, text, debts=[warning], output=[f"warning: {warning}"]))
    elif number:
        await emit(deploy_line(name, None, text, output=[f"snapshot {number} holds the volumes as they are now"]))


async def _source(services: AppComponents, draft: Draft, bundle: str | None, emit: Emit[DeployLine]) -> str:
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
