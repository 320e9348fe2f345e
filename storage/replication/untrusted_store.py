"""The chunk service of an untrusted node. It serves only trusted nodes, and cannot decrypt what it stores."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice

import trio

from mesh.errors import DiskError, UsageError
from mesh.rpc.server import Caller, RpcServer
from storage.chunks.lazy_store import LazyChunkStore
from storage.replication.chunk_calls import NAMES_MAX, ChunkContent, ChunkNames, ChunkStored, FetchChunk
from storage.replication.untrusted_calls import (
    NONCE_BYTES,
    UNTRUSTED_DROP,
    UNTRUSTED_FETCH,
    UNTRUSTED_HAS,
    UNTRUSTED_LIST,
    UNTRUSTED_PROVE,
    UNTRUSTED_STORE,
    ChunkNameList,
    ChunkProof,
    ClaimedChunks,
    ProveChunk,
    StoreUntrustedChunk,
    proof_of,
)

DISK_THREADS = 4


class UntrustedStore:
    """Handles chunk requests on an untrusted node.

    Args:
        store: The local chunk store.
        server: The RPC server on which the handlers are registered.
        check_copy: Raises an error while there is no space for new copies.
    """

    def __init__(self, store: LazyChunkStore, server: RpcServer, check_copy: Callable[[], None]) -> None:
        self._store = store
        self._check_copy = check_copy
        self._disk = trio.CapacityLimiter(DISK_THREADS)
        self._failure: DiskError | None = None
        self._failed = trio.Event()
        server.register(UNTRUSTED_STORE, self._put)
        server.register(UNTRUSTED_FETCH, self._fetch)
        server.register(UNTRUSTED_HAS, self._has)
        server.register(UNTRUSTED_LIST, self._list)
        server.register(UNTRUSTED_DROP, self._drop)
        server.register(UNTRUSTED_PROVE, self._prove)

    async def run(self) -> None:
        """Serve until cancelled, then wait for all threads and close the store.

        Raises:
            DiskError: The store failed, and the process must end.
        """
        try:
            await self._failed.wait()
            assert self._failure is not None, "it is set first"
            raise self._failure
        finally:
            with trio.CancelScope(shield=True):
                for _ in range(DISK_THREADS):
                    await self._disk.acquire_on_behalf_of(object())
            self._store.close()

    async def _put(self, caller: Caller, chunk: StoreUntrustedChunk) -> ChunkStored:
        self._check_copy()
        await self._on_disk(lambda: self._store.put(chunk.name, chunk.ciphertext))
        return ChunkStored()

    async def _fetch(self, caller: Caller, request: FetchChunk) -> ChunkContent:
        return ChunkContent(await self._on_disk(lambda: self._store.get(request.name)))

    async def _has(self, caller: Caller, request: ChunkNameList) -> ClaimedChunks:
        held = await self._on_disk(lambda: self._store.has(request.names))
        return ClaimedChunks(tuple([name in held for name in request.names]))

    async def _list(self, caller: Caller, request: FetchChunk) -> ChunkNames:
        return ChunkNames(await self._on_disk(lambda: tuple(islice(self._store.names(after=request.name), NAMES_MAX))))

    async def _drop(self, caller: Caller, request: ChunkNameList) -> ChunkStored:
        await self._on_disk(lambda: [self._store.delete(name) for name in request.names])
        return ChunkStored()

    async def _prove(self, caller: Caller, request: ProveChunk) -> ChunkProof:
        if len(request.nonce) != NONCE_BYTES:
            raise UsageError(f"the nonce must be {NONCE_BYTES} bytes long")
        return ChunkProof(proof_of(await self._on_disk(lambda: self._store.get(request.name)), request))

    async def _on_disk[ResultT](self, act: Callable[[], ResultT]) -> ResultT:
        """Run `act` in a thread. A DiskError is raised to the caller, and also ends `run`."""
        try:
            return await trio.to_thread.run_sync(act, limiter=self._disk)
        except DiskError as error:
            self._failure = self._failure or error
            self._failed.set()
            raise
