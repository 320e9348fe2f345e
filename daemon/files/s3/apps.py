"""Creates a bucket and an S3 key when an app whose manifest has `bucket:` is deployed; revokes the key on removal."""

from __future__ import annotations

from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.apps import Step
from daemon.files.s3.keys import KeyStore, new_key
from daemon.files.s3.management import ensure_bucket, has_bucket
from daemon.secrets.app_secrets import AppSecrets
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, FailedError, FreecloudError
from scheduler.manifest.manifest import BUCKET_VARIABLES, Manifest, bucket_secret
from scheduler.service import Scheduler
from storage.objects.service import Files


async def check_bucket(core: NodeCore, scheduler: Scheduler, manifest: Manifest) -> None:
    """Refuse to move an app from the S3 service that its own secrets name to a bucket without its files."""
    await core.ledger.read_barrier(deadline=change_deadline(core))
    name, ledger = manifest.name, core.ledger
    if name in ledger.state.apps and scheduler.manifest_of(name).bucket:
        return
    own = AppSecrets(ledger, SealedSecrets(ledger, core.keys)).read(name)
    if taken := [each for each in BUCKET_VARIABLES if each in own and not each.endswith("_REGION")]:
        raise ConflictError(
            f"`bucket` would move {name} to another S3 service, without its files",
            why=f"the app's own secrets set {', '.join(taken)}",
            hint="to keep its storage, remove `bucket` from the manifest; "
            f"to use the built-in one, run `freecloud secrets rm NAME --app {name}` for each",
        )


async def plan_bucket(core: NodeCore, files: Files, manifest: Manifest) -> list[Step]:
    """List what `open_bucket` would create."""
    steps: list[Step] = []
    if not await has_bucket(files, manifest.bucket):
        steps.append({"sign": "+", "text": f"the bucket {manifest.bucket}"})
    if _record_name(manifest) not in core.ledger.state.secrets:
        steps.append({"sign": "+", "text": f"an access key for the bucket {manifest.bucket}"})
    return steps


async def open_bucket(
    core: NodeCore, files: Files, scheduler: Scheduler, manifest: Manifest, text: str, *, deadline: float
) -> list[str]:
    """Create the app's bucket and its key, unless they exist. Return the notices for the user."""
    if not await plan_bucket(core, files, manifest):
        return []
    await scheduler.plan(text, deadline=deadline)  # a manifest that would be refused creates nothing
    is_new = await ensure_bucket(files, manifest.bucket, deadline)
    key = new_key("", [manifest.bucket], app=manifest.name)
    await KeyStore(core.ledger, core.keys).put(key, deadline=deadline)
    return [f"created the bucket {manifest.bucket}"] if is_new else []


async def revoke_app_keys(core: NodeCore, app: str, *, deadline: float) -> None:
    """Remove the keys of an app that was removed. Its buckets stay.

    Raises:
        FailedError: A key may still be valid.
    """
    store = KeyStore(core.ledger, core.keys)
    try:
        for record in store.records():
            if record.name.startswith(bucket_secret(app, "")):
                await store.remove(record.name, deadline=deadline)
    except FreecloudError as error:
        what = f"{app} was removed, but its access key may still be valid"
        raise FailedError(what, why=str(error), hint="see `freecloud storage keys list`") from error


def _record_name(manifest: Manifest) -> str:
    return bucket_secret(manifest.name, manifest.bucket)
