"""Bucket encryption keys, stored as mesh secrets that apps cannot reference and the API does not return.

Like all secrets, they are encrypted with the mesh's data key and re-encrypted when it rotates. Each bucket then also
gets a new key, because a removed member knows the old one. A bucket key has the *generation* of the data key that it
was created under. One secret holds all keys of a bucket (sizes in bytes):

    newest key 32 | (generation 4, key 32) of each older one that objects still need

The newest key has the generation of the secret itself. The leader re-encrypts one secret per log entry. If it fails
midway, the next leader finds the remaining secrets by their generations.
"""

from __future__ import annotations

import secrets
import struct
from collections.abc import Container, Mapping
from functools import lru_cache

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import PutSecret, RemoveSecret
from consensus.ledger.records import SecretRecord
from daemon.secrets.keys import DATA, KEY_BYTES
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import MissingError
from storage.index.index_entries import FIRST_KEY
from storage.objects.bucket_keys import BucketKey

PREFIX = "bucket:"
"""With a character that no secret of an app can have."""

BUCKETS_MAX = 64
"""Whose keys are at hand: each request needs one, and to open its secret takes as long as to open a small object."""

_OLDER = struct.Struct(f">I{KEY_BYTES}s")


def reseal(sealed: SealedSecrets, record: SecretRecord) -> SecretRecord | None:
    """A secret under the newest data key, as `KeyMaker` wants it; a bucket's gets a new key before the others."""
    if not record.name.startswith(PREFIX):
        return sealed.reseal(record)

    def renew(value: bytes) -> bytes:
        newest, older = value[:KEY_BYTES], value[KEY_BYTES:]
        return secrets.token_bytes(KEY_BYTES) + _OLDER.pack(record.generation, newest) + older

    return sealed.reseal(record, renew)


class SealedBucketKeys:
    """Stores and looks up the encryption keys of buckets, as encrypted secrets in the cluster state."""

    def __init__(self, ledger: Ledger, sealed: SealedSecrets) -> None:
        self._ledger = ledger
        self._sealed = sealed
        self._all = lru_cache(BUCKETS_MAX)(self._opened)

    async def make(self, bucket_id: str, *, deadline: float) -> None:
        record = self._sealed.seal(PREFIX + bucket_id, secrets.token_bytes(KEY_BYTES))
        await self._ledger.propose(PutSecret(record), deadline=deadline)

    def newest(self, bucket_id: str) -> BucketKey | None:
        record = self._record(bucket_id)
        data_key = self._ledger.state.newest_key(DATA)
        if data_key is None or data_key.retire or data_key.generation != record.generation:
            return None
        return BucketKey(record.generation, self._all(record)[record.generation])

    def open(self, bucket_id: str, generation: int) -> bytes:
        keys = self._all(self._record(bucket_id))
        if generation == FIRST_KEY:
            return keys[min(keys)]
        if generation not in keys:
            raise MissingError(f"this bucket has no encryption key of generation {generation}")
        return keys[generation]

    def generations(self, bucket_id: str) -> tuple[int, ...]:
        return tuple(self._all(self._record(bucket_id)))

    async def forget(self, bucket_id: str, generations: Container[int], *, deadline: float) -> None:
        record = self._record(bucket_id)
        newest, *older = self._all(record).items()
        value = newest[1] + b"".join([_OLDER.pack(*each) for each in older if each[0] not in generations])
        fresh = self._sealed.changed(record, value)
        await self._ledger.propose(PutSecret(fresh, record.mark), deadline=deadline)

    async def drop(self, bucket_id: str, *, deadline: float) -> None:
        await self._ledger.propose(RemoveSecret(PREFIX + bucket_id), deadline=deadline)

    def _record(self, bucket_id: str) -> SecretRecord:
        record = self._ledger.state.secrets.get(PREFIX + bucket_id)
        if record is None:
            raise MissingError("this node has no encryption key for this bucket")
        return record

    def _opened(self, record: SecretRecord) -> Mapping[int, bytes]:
        """By generation, the newest first."""
        value = self._sealed.plain(record.name)
        older = _OLDER.iter_unpack(value[KEY_BYTES:])
        return {record.generation: value[:KEY_BYTES], **dict(older)}
