"""Creating, listing and removing access keys, for the API."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

from consensus.ledger.ledger_state import LedgerState
from daemon.base.clock import when
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.config.api_urls import s3_origin
from daemon.config.config import is_loopback
from daemon.documents.s3 import NewS3Key, S3Endpoint, S3Key, S3KeyRemoved, S3Keys
from daemon.files.s3 import USER_KEY
from daemon.files.s3.keys import KeyStore, StoredKey, new_key
from daemon.secrets.bucket_variables import REGION
from mesh.errors import ConflictError, ExhaustedError, MissingError, UsageError
from scheduler.manifest.manifest import BUCKET_NAME_RULE, decode_manifest
from storage.index.index_rules import BUCKET_NAME
from storage.objects.service import Files

KEYS_MAX = 200
"""Users' keys in a mesh. They count against the limit on secrets, which buckets and apps need too."""

BUCKETS_MAX = 100
NAME_CHARACTERS_MAX = 63
DEFAULT_BUCKET = "files"


async def describe_endpoint(core: NodeCore, reached_at: str) -> S3Endpoint:
    await core.api_tls.refresh()
    certificate = None if is_loopback(core.addresses["s3"]) else core.api_tls.certificate
    return {
        "endpoint": s3_origin(core.config, core.addresses, reached_at),
        "region": REGION,
        "certificate_pem": certificate.chain_pem if certificate else None,
    }


async def list_keys(core: NodeCore, reached_at: str) -> S3Keys:
    keys = [_document(key) for key in _all_keys(KeyStore(core.ledger, core.keys))]
    return {"keys": keys, "endpoint": s3_origin(core.config, core.addresses, reached_at)}


async def create_key(core: NodeCore, files: Files, request: dict[str, Any], reached_at: str, maker: str) -> NewS3Key:
    """Create a key, and those of its buckets that do not exist."""
    name = request.get("name") or ""
    if len(name) > NAME_CHARACTERS_MAX or not name.isprintable():
        raise UsageError(f"a key's name must be at most {NAME_CHARACTERS_MAX} printable characters")
    key = new_key(name, _buckets_of(request), read_only=bool(request.get("read_only")))
    key = replace(key, maker=maker)
    store, deadline = KeyStore(core.ledger, core.keys), change_deadline(core)
    await core.ledger.read_barrier(deadline=deadline)
    if sum(record.name.startswith(USER_KEY) for record in store.records()) >= KEYS_MAX:
        hint = "remove one with `freecloud storage keys rm`"
        raise ExhaustedError(f"the mesh has {KEYS_MAX} access keys", hint=hint, code="limit.s3-keys")
    created = [each for each in key.buckets or () if await ensure_bucket(files, each, change_deadline(core))]
    await store.put(key, deadline=change_deadline(core))
    core.events.add("s3.key-created", f"access key {key.access_key_id} created")
    return {
        **_document(key),
        "secret_access_key": key.secret,
        "endpoint": s3_origin(core.config, core.addresses, reached_at),
        "region": REGION,
        "ca_bundle": _ca_bundle(core),
        "created_buckets": created,
    }


async def remove_key(core: NodeCore, given: str) -> S3KeyRemoved:
    """Revoke a key by its id or name. An app that may still need its key gets a new one."""
    store, deadline = KeyStore(core.ledger, core.keys), change_deadline(core)
    await core.ledger.read_barrier(deadline=deadline)
    key = _named(_all_keys(store), given)
    is_needed = bool(key.app) and is_in_a_release(core.ledger.state, key.app, key.record_name)
    if is_needed:
        await store.put(new_key(key.name, key.buckets, app=key.app), replace=True, deadline=deadline)
    else:
        await store.remove(key.record_name, deadline=deadline)
    core.events.add("s3.key-removed", f"access key {key.access_key_id} removed")
    return {"access_key_id": key.access_key_id, "app": key.app if is_needed else None}


async def has_bucket(files: Files, name: str) -> bool:
    await files.refresh(name)
    try:
        files.bucket(name)
    except MissingError:
        return False
    return True


async def ensure_bucket(files: Files, name: str, deadline: float) -> bool:
    """Create a bucket unless it exists. Return whether it was created."""
    if await has_bucket(files, name):
        return False
    with suppress(ConflictError):  # another client may have created it
        await files.make_bucket(name, deadline=deadline)
        return True
    if not await has_bucket(files, name):
        raise ConflictError(f"cannot create the bucket {name}", why="another change interfered", hint="try again")
    return False


def is_in_a_release(state: LedgerState, app: str, record_name: str) -> bool:
    """Check whether a release of the app, current or kept for a rollback, uses this key."""
    releases = (release for (name, _), release in state.releases.items() if name == app)
    return any(record_name in decode_manifest(release.manifest).secrets for release in releases)


def _buckets_of(request: dict[str, Any]) -> list[str] | None:
    given = request.get("buckets")
    if request.get("all_buckets"):
        if given:
            raise UsageError("a key cannot have both a list of buckets and all buckets", hint="choose one of them")
        return None
    buckets = sorted(set([DEFAULT_BUCKET] if given is None else given))
    if not 1 <= len(buckets) <= BUCKETS_MAX:
        raise UsageError(f"a key must name 1 to {BUCKETS_MAX} buckets", hint="or give it all buckets")
    for name in buckets:
        if not BUCKET_NAME.fullmatch(name):
            raise UsageError(f"invalid bucket name {name[:80]!r}", why=BUCKET_NAME_RULE)
    return buckets


def _all_keys(store: KeyStore) -> list[StoredKey]:
    return sorted(map(store.read, store.records()), key=lambda key: key.created_ms)


def _named(keys: list[StoredKey], given: str) -> StoredKey:
    found = [key for key in keys if key.access_key_id == given] or [key for key in keys if key.name == given]
    if not found:
        # The text is not repeated, because a user may have pasted the secret instead of the id.
        raise MissingError("no access key has this id or name", hint="see `freecloud storage keys list`")
    if len(found) > 1:
        ids = ", ".join(key.access_key_id for key in found)
        raise UsageError(f"{len(found)} access keys are named {given!r}", hint=f"use one of these ids: {ids}")
    return found[0]


def _ca_bundle(core: NodeCore) -> str | None:
    """Return the file that clients must trust, if the endpoint has a self-signed certificate."""
    is_direct = not core.config.api.s3_url and not is_loopback(core.addresses["s3"])
    return str(core.api_tls.path) if is_direct and core.api_tls.is_self_signed else None


def _document(key: StoredKey) -> S3Key:
    return {
        "access_key_id": key.access_key_id,
        "name": key.name,
        "buckets": key.buckets,
        "read_only": key.read_only,
        "app": key.app or None,
        "created_by": key.maker or None,
        "created_at": when(key.created_ms),
    }
