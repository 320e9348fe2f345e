"""Checks the draft of a release against the mesh, without changing anything."""

from __future__ import annotations

from typing import TYPE_CHECKING

from daemon.apps.projects.processes import listed_apps, main_app_of
from daemon.apps.volumes import mounts
from daemon.apps.volumes.mounts import check_sharing
from daemon.apps.volumes.warnings import current_view, release_notices
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.domains import check_domains
from daemon.web.auth import Principal
from mesh.errors import ConflictError, ManifestError, UsageError
from scheduler.manifest.manifest import Manifest

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft
from scheduler.manifest.manifest import decode_manifest
from scheduler.manifest.masking import refuse_masked
from scheduler.manifest.settings import settings_of


async def check_draft(services: AppComponents, principal: Principal, draft: Draft, *, is_compose: bool = False) -> None:
    """Refuse a release with a domain of another app, or with a database or a bucket that it cannot have."""
    from scheduler.shared_data import check_shared_data

    if principal.apps:
        from daemon.deploys.steps.app_limits import check_access

        check_access(services, principal, draft.manifest)
    elif "data" not in principal.scopes:
        from daemon.deploys.steps.data_scope import check_data_scope

        await check_data_scope(services, principal, draft.manifest, is_compose=is_compose)
    _check_stays_process(services, draft.manifest)
    before = {} if draft.base is None else settings_of(decode_manifest(draft.base.manifest))
    refuse_masked({key: value for key, value in settings_of(draft.manifest).items() if value != before.get(key)})
    try:
        await check_domains(services, draft.manifest, draft.text)
    except ManifestError as error:
        if draft.text == draft.written.text:
            raise
        raise UsageError(error.what, hint=error.hint, code=error.stable_code) from error  # the user has no such file
    if draft.manifest.container is not None or services.ledger.state.volumes.apps:
        check_sharing(current_view(services), draft.manifest)
    if draft.manifest.volumes:
        mounts.check_trusted_node(current_view(services), draft.manifest)
    if draft.manifest.is_direct:
        from daemon.sql.direct_access import check_deploy

        await check_deploy(services, services.instances, draft.manifest)
    if draft.manifest.uses_postgres:
        from daemon.deploys.steps.postgres import check_postgres

        await check_postgres(services, draft.manifest)
    for key in own_servers(draft.manifest):
        from daemon.deploys.steps.servers import check_server

        check_server(services, draft.manifest, key)
    if draft.manifest.bucket:
        from daemon.files.s3.apps import check_bucket

        await check_bucket(services, services.scheduler, draft.manifest)
    check_shared_data(services.ledger.state, draft.manifest)


def _check_stays_process(services: AppComponents, manifest: Manifest) -> None:
    """Refuse a separate release of a process, which would lose the secrets of its main app."""
    state, name = services.ledger.state, manifest.name
    main = "" if manifest.main_app else main_app_of(state, name)
    if main in state.apps and name in listed_apps(services.scheduler.manifest_of(main)):
        raise ConflictError(
            f"cannot deploy {name} by itself",
            why=f"it is a process of {main}",
            hint=f"deploy {main}, which releases both, or first run `freecloud apps remove {name}`",
        )


def own_servers(manifest: Manifest) -> list[str]:
    """List the keys of the servers whose variables a release needs itself. A process has those of its main app."""
    return [key for key, _ in manifest.servers if not manifest.main_app or key in dict(manifest.stored)]


def require_mounts(services: AppComponents, draft: Draft) -> None:
    """Refuse `mounts` of an unknown volume. A project's deploy leaves this out, because the owner may come later."""
    if draft.manifest.volume_app:
        mounts.require_mounts(current_view(services), draft.manifest)


def stop_notices(services: AppComponents, draft: Draft) -> list[str]:
    """Say in a preview that a running app is down while the release starts, if it has volumes."""
    name, state = draft.manifest.name, services.ledger.state
    if not draft.manifest.volume_app or not any(each.app == name for each in state.assignments.values()):
        return []
    return [f"{name} stops for this release and is down until that has started, because a volume has one writer"]


def volume_notices(services: AppComponents, draft: Draft) -> list[str]:
    """Say what a release would do to the app's existing volumes, and which data it would begin to share."""
    from scheduler.shared_data import sharing_notices

    notices = sharing_notices(services.ledger.state, draft.manifest)
    if {draft.manifest.name, draft.manifest.volume_app} & services.ledger.state.volumes.apps.keys():
        notices += release_notices(current_view(services), draft.manifest)
    return notices
