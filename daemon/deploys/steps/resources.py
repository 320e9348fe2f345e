"""Creates what a new release needs before it is proposed: its database role, bucket, secrets and package lock."""

from __future__ import annotations

from dataclasses import replace
from secrets import token_hex

from daemon.apps.packages.channel import own_platform
from daemon.apps.packages.errors import DISABLED, UNKNOWN
from daemon.apps.packages.locks import key_prefix
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.rollouts import deploy_line
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from mesh.errors import FreecloudError
from scheduler.builds.lock_source import REFRESHED
from scheduler.manifest.manifest import ENGINE, Manifest, Packages
from scheduler.shared_databases import engine_warnings

WIDEST_PLATFORM = "linux-64"
"""conda-forge has the most packages for this one."""


async def open_resources(
    services: AppComponents, manifest: Manifest, manifest_text: str, *, deadline: float
) -> list[str]:
    """Create the resources that do not exist yet, and return the notices for the user."""
    name = manifest.name
    if manifest.engine:
        await services.app_databases.open_engine(name, manifest.engine, services.instances, deadline=deadline)
    elif manifest.has_database:
        await services.app_databases.open(name, deadline=deadline)
    notices = engine_warnings(services.ledger.state, manifest)
    if manifest.bucket:
        from daemon.files.s3.apps import open_bucket

        notices += await open_bucket(
            services, services.files, services.scheduler, manifest, manifest_text, deadline=deadline
        )
    secrets = app_secrets_of(services)
    await secrets.promote(name, deadline=deadline)
    await secrets.note_last_start(name, deadline=deadline)
    if not manifest.untrusted and (pending := secrets.pending(name)):
        kept = secrets.read(name)
        if changed := [each for each in pending if each in kept]:
            notices.append(f"the release gets new values for {', '.join(changed)}")
        if removed := [each for each in pending if each not in kept]:
            notices.append(f"the release no longer gets {', '.join(removed)}")
    if missing := [each for each in manifest.generated_secrets if each not in secrets.read(name)]:
        # The serving release must not get them, because they would override its `env`.
        store = secrets.stage if name in services.ledger.state.apps else secrets.update
        await store(name, {each: token_hex(32) for each in missing}, deadline=deadline)
        notices.append(f"generated a random value for {', '.join(missing)}")
    return notices


async def revoke_unused_databases(services: AppComponents, app: str) -> None:
    """Revoke an app's access to its former engines after a rollout. After a failure, the next deploy retries."""
    try:
        await services.app_databases.revoke_unused(app, deadline=change_deadline(services))
    except FreecloudError as error:
        services.events.add("postgres.failed", f"cannot revoke the access of {app} to its former database: {error}")


async def reopen_database(services: AppComponents, manifest: Manifest, *, deadline: float) -> None:
    """Before a rollback to this manifest, give its app back its access to the database that is its engine."""
    if manifest.engine and ENGINE + manifest.engine in services.ledger.state.secrets:
        await services.app_databases.open_engine(manifest.name, manifest.engine, services.instances, deadline=deadline)


async def lock_packages(services: AppComponents, manifest: Manifest, emit: Emit[DeployLine], *, refresh: bool) -> str:
    """Return the lock id for a new release: that of the current one, unless its packages are to be refreshed.

    The manifest's `packages` are resolved at once, so that a mistake in them creates no release.
    """
    if not manifest.has_build:
        return ""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    state, lock_id = services.ledger.state, ""
    if manifest.main_app:
        lock_id = services.scheduler.manifest_of(manifest.main_app).packages.lock_id
    elif refresh:
        lock_id = REFRESHED + token_hex(8)
    if not lock_id and manifest.name in state.apps:
        lock_id = services.scheduler.manifest_of(manifest.name).packages.lock_id
    if not lock_id and manifest.packages:
        lock_id = token_hex(8)
    packages = replace(manifest.packages, lock_id=lock_id)
    if packages.listed and not any(key.startswith(key_prefix(packages)) for key in state.packages.locks):
        await emit(deploy_line(manifest.name, None, "resolving the packages"))
        await _resolve(services, packages)
    return lock_id


async def _resolve(services: AppComponents, packages: Packages) -> None:
    """Resolve for this node. If only this node is the obstacle, leave it to the node that runs the app."""
    has_others = len(services.ledger.state.active_members()) > 1
    platform = ""
    try:
        platform = own_platform()
        await services.package_locks.get(packages, platform)
    except FreecloudError as error:
        if has_others and error.stable_code == UNKNOWN and platform != WIDEST_PLATFORM:
            await services.package_locks.get(packages, WIDEST_PLATFORM)
        elif not (has_others and error.stable_code == DISABLED):
            raise
