"""Lists and fetches the mesh's chunks for the node that copies them to outside storage."""

from __future__ import annotations

from collections.abc import AsyncIterator

import trio

from consensus.groups.service import Groups
from daemon.cluster.core import NodeCore
from mesh.errors import FreecloudError
from storage.index.index_entries import INLINE, StoredObject
from storage.index.index_rules import PART
from storage.objects.bloom import ReferencedChunks, pages_of
from storage.objects.service import Files
from storage.replication.capacity import MIB
from storage.replication.replicator import ChunkReplicator
from storage.replication.throttle import Throttle

BARRIER_S = 10.0
FETCH_S = 30.0
NAMES_PER_TURN = 512


class MeshSource:
    """Lists the file chunks that the mesh's objects need, and fetches them for copying to an external bucket.

    Old copies are left out, because they would take the room of present files under a remote's cap.
    """

    def __init__(self, core: NodeCore, files: Files, groups: Groups, copies: ChunkReplicator) -> None:
        self._core = core
        self._files = files
        self._groups = groups
        self._copies = copies
        self._throttle = Throttle(core.config.limits.files_repair_mib_per_second * MIB)

    def is_current(self) -> bool:
        return self._core.ledger.leader is not None

    def version(self) -> object:
        groups, state = self._groups, self._core.ledger.state
        return state.stored_parts[PART].applied, {slot: group.part.applied for slot, group in groups.hosted.items()}

    async def names(self) -> AsyncIterator[bytes | None]:
        files, count = self._files, 0
        if files.indexes.unavailable():
            yield None
        for opened in files.indexes.each():
            async for page in pages_of(opened):
                for bucket, version in page:
                    if not isinstance(version.record, StoredObject) or version.record.content.depth == INLINE:
                        continue
                    if version.old_copy:
                        continue
                    try:
                        async for name in files.chunks_of(bucket, version.record.content):
                            yield name
                            if not (count := count + 1) % NAMES_PER_TURN:
                                await trio.lowlevel.checkpoint()
                    except FreecloudError:
                        yield None

    async def needed(self) -> ReferencedChunks:
        await self._core.ledger.read_barrier(deadline=trio.current_time() + BARRIER_S)
        return await self._files.needed_chunks(with_old_copies=False)

    async def fetch(self, name: bytes) -> bytes:
        sealed = await self._copies.fetch(name, deadline=trio.current_time() + FETCH_S)
        await self._throttle.pay(len(sealed))
        return sealed
