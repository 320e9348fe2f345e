"""Saves and restores the public, CORS and CDN settings of buckets."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from daemon.backup.context import BackupContext
from daemon.backup.records import WARNING, BackupRules, Fields, Record, Stage, Step, omitted, required
from daemon.backup.target import listed
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.files.cdn.messages import PREFIX as PUBLIC_BUCKET
from daemon.files.cdn.settings import decode as decode_settings
from daemon.files.s3.management import has_bucket
from daemon.secrets.bucket_keys import PREFIX as BUCKET_DATA_KEY
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import DamagedError
from storage.objects.service import Files


async def _fetch(context: BackupContext) -> list[Record]:
    records = list(_public_buckets(context.core))
    return [each for each in records if each[0] == WARNING or await _bucket_exists(context.files, each[1])]


def _public_buckets(core: NodeCore) -> Iterator[Record]:
    sealed, secrets = SealedSecrets(core.ledger, core.keys), core.ledger.state.secrets
    for name in sorted(secrets):
        if name.startswith(PUBLIC_BUCKET) and BUCKET_DATA_KEY + name.removeprefix(PUBLIC_BUCKET) in secrets:
            try:
                settings = sealed.plain(name).decode()
            except DamagedError:
                yield omitted(name, "it cannot be decrypted")
            else:
                yield "bucket_settings", {"bucket": json.loads(settings)["bucket"], "settings": settings}


async def _bucket_exists(files: Files, fields: dict[str, Any]) -> bool:
    """Check the id. An interrupted removal leaves settings behind, which would open a new bucket of the same name."""
    name, bucket_id = fields["bucket"], json.loads(fields["settings"])["bucket_id"]
    return await has_bucket(files, name) and files.bucket(name).bucket_id == bucket_id


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    name, saved = fields["bucket"], decode_settings(fields["settings"].encode())
    if not await has_bucket(context.files, name):
        return [f"the public, CORS and CDN settings of bucket {name} were not restored: it is not in the backup"]
    await context.cdn.directory().change(
        name, lambda old: replace(saved, bucket_id=old.bucket_id), deadline=change_deadline(context.core)
    )
    return [f"point the CDN of bucket {name} ({listed(saved.cdn.urls)}) to this mesh's S3 port"] if saved.cdn else []


RULES = BackupRules(
    fetch={Stage.SECRETS: _fetch},
    steps={"bucket_settings": Step(_restore, required(bucket="string", settings="string"))},
)
