"""A Bloom filter of referenced chunk names for garbage collection, at two bytes per name.

A chunk that is not in the filter is certainly unreferenced. Each sweep seeds its filter differently, so a false
positive does not keep a chunk forever.

Source: B. Bloom, "Space/time trade-offs in hash coding with allowable errors", CACM 13 (1970).
"""

from __future__ import annotations

import random
import struct
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from storage.chunks.chunks import CHUNK_BYTES
from storage.index.content import unpack_refs
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import Content, StoredObject, Version
from storage.index.indexes import Opened

if TYPE_CHECKING:
    from storage.index.index_uploads import PartPosition

PART = -2
"""The version number under which `pages_of` lists a part of an incomplete upload."""

PAGE = 200
"""The objects that are read in one event-loop iteration."""

_WORDS = struct.Struct("<8I")  # a name is a hash: its parts are as good as hashes of it
_BITS_EACH = 16
"""With eight bits set per name, the false positive rate is one in two thousand."""

_BITS_LOG2_MIN, _BITS_LOG2_MAX = 16, 32


class ReferencedChunks:
    """A Bloom filter of the chunks that objects reference. Add all names before testing any.

    Args:
        count: The expected number of names. Exceeding it only raises the false positive rate.
        rng: Seeds the filter, so that its false positives differ from those of the previous one.
    """

    def __init__(self, count: int, rng: random.Random) -> None:
        log2 = min(max((_BITS_EACH * count).bit_length(), _BITS_LOG2_MIN), _BITS_LOG2_MAX)
        self._shift = 32 - log2
        self._factor = rng.getrandbits(32) | 1
        self._bits = bytearray(1 << (log2 - 3))

    def add(self, name: bytes) -> None:
        bits, factor, shift = self._bits, self._factor, self._shift
        for word in _WORDS.unpack(name):
            position = (word * factor & 0xFFFFFFFF) >> shift
            bits[position >> 3] |= 1 << (position & 7)

    def __contains__(self, name: bytes) -> bool:
        bits, factor, shift = self._bits, self._factor, self._shift
        for word in _WORDS.unpack(name):
            position = (word * factor & 0xFFFFFFFF) >> shift
            if not bits[position >> 3] >> (position & 7) & 1:
                return False
        return True


def chunks_estimate(buckets: Iterable[BucketFacts]) -> int:
    return sum(each.kept_count + (each.size_bytes + each.old_copies.size_bytes) // CHUNK_BYTES for each in buckets)


async def needed_by(
    buckets: Sequence[BucketFacts],
    indexes: Iterable[Opened],
    listed: Callable[[BucketFacts, Content], AsyncIterator[bytes]],
    *,
    with_old_copies: bool = True,
) -> ReferencedChunks:
    """Return the names of all chunks that any version, old copy or part references. Raises as `listed`.

    Args:
        buckets: All buckets, to estimate the number of chunks.
        indexes: The indexes that hold them.
        listed: Yields the chunks of an object whose chunk list is not in the index.
    """
    needed = ReferencedChunks(chunks_estimate(buckets), random.Random())
    for opened in indexes:
        await _add_all(needed, opened, listed, with_old_copies=with_old_copies)
    return needed


async def parts_of(opened: Opened, bucket: BucketFacts) -> AsyncIterator[list[tuple[PartPosition, StoredObject]]]:
    """Yield the parts of all incomplete uploads in a bucket, a few at a time. Raises as `opened`."""
    after = "", "", 0
    while True:
        await trio.lowlevel.checkpoint()
        with opened() as index:
            now = index.bucket(bucket.name)  # the number of a removed bucket may be another one's by now
            if now is None or now.bucket_id != bucket.bucket_id or not index.has_uploads:
                return
            parts = index.uploads.all_parts(bucket, after=after, limit=PAGE)
        if not parts:
            return
        after = parts[-1][0]
        yield parts


async def pages_of(opened: Opened) -> AsyncGenerator[list[tuple[BucketFacts, Version]]]:
    """Yield pages of an index's parts of incomplete uploads, and then of all its versions and old copies.

    Parts come first because completing an upload moves their chunks to an object: a part that is gone by the time the
    scan reaches it has become an object before the scan of objects starts. Raises as `opened`.
    """
    with opened() as index:
        buckets = list(index.buckets()) if index.has_uploads else []
    for bucket in buckets:
        async for parts in parts_of(opened, bucket):
            yield [(bucket, Version(PART, False, replace(part, key=key))) for (key, _, _), part in parts]
    after = "", "", 0
    while True:
        await trio.lowlevel.checkpoint()  # there may be millions
        with opened() as index:
            versions = index.all_versions(after=after, limit=PAGE)
        if not versions:
            return
        after = versions[-1][0].name, versions[-1][1].record.key, versions[-1][1].number
        yield versions


async def _add_all(
    needed: ReferencedChunks,
    opened: Opened,
    listed: Callable[[BucketFacts, Content], AsyncIterator[bytes]],
    *,
    with_old_copies: bool,
) -> None:
    async for versions in pages_of(opened):
        for bucket, version in versions:
            if not isinstance(version.record, StoredObject) or (version.old_copy and not with_old_copies):
                continue
            content = version.record.content
            if content.depth > 0:
                async for name in listed(bucket, content):
                    needed.add(name)
            elif content.depth == 0:
                for ref in unpack_refs(content.refs):
                    needed.add(ref.name)
