"""Access to bucket keys: the current key for encryption, and older generations for decryption."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import field
from functools import lru_cache
from typing import Protocol

import trio

from consensus.ledger.ledger import Ledger
from mesh.dataclass import dataclass
from mesh.errors import MissingError, UnavailableError
from storage.chunks.chunks import ChunkCipher
from storage.index.index_buckets import BucketFacts
from storage.objects.redact import short_id


@dataclass(frozen=True, slots=True)
class BucketKey:
    """One generation of the key that encrypts a bucket's objects. Each key rotation starts a new generation."""

    generation: int
    key: bytes = field(repr=False)  # 32, which no log and no traceback may hold

    def cipher(self) -> ChunkCipher:
        """Return the chunk cipher for this key."""
        return _cipher_of(self.key)


class BucketKeys(Protocol):
    """The store of bucket keys. They are in the cluster state, encrypted with the mesh's data key.

    Rotating the data key also rotates the bucket keys, so a removed node cannot decrypt later writes. An old key stays
    while objects use it. All methods raise MissingError if this node does not have the key yet.
    """

    async def make(self, bucket_id: str, *, deadline: float) -> None:
        """Create a key for this bucket id in the cluster state."""

    def newest(self, bucket_id: str) -> BucketKey | None:
        """Return the key for encryption, or None while it awaits rotation because a removed node knows it."""

    def open(self, bucket_id: str, generation: int) -> bytes:
        """Return the key of this generation; for `FIRST_KEY`, the oldest key."""

    def generations(self, bucket_id: str) -> tuple[int, ...]:
        """Return the generations of all stored keys, newest first."""

    async def forget(self, bucket_id: str, generations: Container[int], *, deadline: float) -> None:
        """Delete these generations, except the newest. Raises ConflictError if the keys were changed meanwhile."""

    async def drop(self, bucket_id: str, *, deadline: float) -> None:
        """Delete all keys of a bucket, which makes its data unreadable."""


class Keyring:
    """Looks up buckets' encryption keys. A missing key raises UnavailableError, so objects never appear deleted."""

    def __init__(self, ledger: Ledger, keys: BucketKeys) -> None:
        self._ledger = ledger
        self._keys = keys

    async def for_encryption(self, bucket: BucketFacts, *, wait_s: float, after: int = -1) -> BucketKey:
        """Return the key for encryption, waiting while the leader replaces one that a removed node knows.

        Args:
            after: A generation that was refused; this node has not heard of the next one yet.

        Raises:
            UnavailableError: The wait timed out, or this node has no key of the bucket.
        """
        key = self._newest(bucket)
        if key is not None and key.generation > after:
            return key
        with trio.move_on_after(wait_s):
            async with self._ledger.watch() as changes:
                while (key := self._newest(bucket)) is None or key.generation <= after:
                    await changes.receive()
            return key
        raise _rotating_error(bucket)

    def has_all(self, bucket: BucketFacts) -> bool:
        """Return whether this node has all keys that a bucket's objects need. An index may be ahead of the ledger."""
        try:
            newest = self._keys.generations(bucket.key_id)[0]
        except MissingError:
            return False
        return all(generation <= newest for generation, _ in bucket.key_counts)

    def for_decryption(self, bucket: BucketFacts, generation: int) -> BucketKey:
        """Return the key of this generation. Raises UnavailableError if this node does not have it."""
        try:
            return BucketKey(generation, self._keys.open(bucket.key_id, generation))
        except MissingError as error:
            raise _missing_key_error(bucket) from error

    def for_links(self, bucket: BucketFacts) -> BucketKey:
        """Return the key of share links. Only the newest is valid, or a removed node could forge links.

        Raises:
            UnavailableError: The key is being rotated, or this node does not have it.
        """
        key = self._newest(bucket)
        if key is None:
            raise _rotating_error(bucket)
        return key

    def _newest(self, bucket: BucketFacts) -> BucketKey | None:
        try:
            return self._keys.newest(bucket.key_id)
        except MissingError as error:
            raise _missing_key_error(bucket) from error


_cipher_of = lru_cache(maxsize=64)(ChunkCipher)
"""Cached, because each request would derive the same three keys."""


def _missing_key_error(bucket: BucketFacts) -> UnavailableError:
    what = f"this node cannot decrypt bucket {short_id(bucket.bucket_id)} yet"
    return UnavailableError(what, why="it has not received the bucket's key", hint="try another node")


def _rotating_error(bucket: BucketFacts) -> UnavailableError:
    what = f"bucket {short_id(bucket.bucket_id)} is temporarily read-only"
    return UnavailableError(
        what, why="its key is being rotated because a node was removed", hint="try again in a moment"
    )
