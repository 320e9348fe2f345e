"""Creates what a new release needs before it is proposed: its database role, bucket, secrets and package lock."""

from __future__ import annotations

from secrets import token_hex

from daemon.api.apps.secrets import app_secrets_of
from daemon.api.services import Services
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.apps import DeployLine
from daemon.web.answers import Emit
from scheduler.manifest.manifest import Manifest
from scheduler.shared_databases import engine_warnings


async def open_resources(services: Services, manifest: Manifest, manifest_text: str, *, deadline: float) -> list[str]:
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
    if missing := [each for each in manifest.generated_secrets if each not in secrets.read(name)]:
        await secrets.update(name, {each: token_hex(32) for each in missing}, deadline=deadline)
        notices.append(f"generated a random value for {', '.join(missing)}")
    if not manifest.untrusted and (pending := secrets.pending(name)):
        notices.append(f"the release gets new values for {', '.join(pending)}")
    return notices


async def lock_packages(services: Services, manifest: Manifest, emit: Emit[DeployLine], *, refresh: bool) -> str:
    """Return the lock id for a new release: that of the current one, unless its packages are to be refreshed."""
    if not manifest.packages:
        return ""
    await services.ledger.read_barrier(deadline=change_deadline(services))
    is_kept = not refresh and manifest.name in services.ledger.state.apps
    return (is_kept and services.scheduler.manifest_of(manifest.name).packages.lock_id) or token_hex(8)
