"""Finds the objects that this node's index lists, but whose chunks have not all arrived. It needs no quorum."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import field

import trio

from daemon.api.replacement.plan import NAMED_MAX
from daemon.api.services import Services
from daemon.cluster.system_objects import SYSTEM_BUCKETS, SystemObjects
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import StoredObject
from storage.objects.bloom import PART, pages_of

BATCH = 512


@dataclass(slots=True)
class IncompleteFiles:
    """The users' objects that this node cannot read. Old versions count too."""

    count: int = 0
    named: list[str] = field(default_factory=list)  # the first of them
    earliest_ms: int = 0  # when the oldest was written
    has_system_objects: bool = False  # a system bucket has such objects too


async def has_chunks(services: Services, bucket: BucketFacts, stored: StoredObject) -> bool:
    """Check that this node stores all chunks of an object."""
    waiting: list[bytes] = []

    async def are_here() -> bool:
        names = set(waiting)
        waiting.clear()
        return not names or names <= (await trio.to_thread.run_sync(services.chunks.has, list(names))).keys()

    limit = 1  # the first chunk may list the others, and reading a missing one would wait for the lost node
    try:
        async for name in services.files.chunks_of(bucket, stored.content):
            waiting.append(name)
            if len(waiting) >= limit and not await are_here():
                return False
            limit = BATCH
    except FreecloudError:  # a list of chunks or a key is missing
        return False
    return await are_here()


async def find_incomplete_files(services: Services) -> IncompleteFiles:
    """Check all objects. Raises UnavailableError if this node is still fetching an index."""
    found = IncompleteFiles()
    for opened in services.files.indexes.each():
        async for page in pages_of(opened):
            for bucket, version in page:
                stored = version.record
                if version.old_copy or not isinstance(stored, StoredObject):
                    continue
                if await has_chunks(services, bucket, stored):
                    continue
                if bucket.name in SYSTEM_BUCKETS:
                    found.has_system_objects = True
                    continue
                found.count += 1
                found.earliest_ms = min(found.earliest_ms or stored.modified_ms, stored.modified_ms)
                if len(found.named) < NAMED_MAX:
                    kind = " (an upload in progress)" if version.number == PART else " (an old version)"
                    found.named.append(f"{bucket.name}/{stored.key}{'' if version.is_newest else kind}")
    return found


async def system_objects(services: Services, bucket: str, prefix: str) -> AsyncIterator[tuple[str, StoredObject, bool]]:
    """Yield the objects under a prefix of a system bucket, each with its path and whether its chunks are here."""
    files = services.files.with_system_buckets().as_stored_here()
    async with aclosing(SystemObjects(files, bucket, prefix, bucket).objects("")) as pages:
        async for page in pages:
            for path, _ in page:
                if (stored := files.known(files.bucket(bucket), prefix + path)) is not None:  # a listing lacks refs
                    yield path, stored, await has_chunks(services, files.bucket(bucket), stored)
