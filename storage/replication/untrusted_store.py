"""The chunk service of an untrusted node. It serves only trusted nodes, and cannot decrypt what it stores."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import TypeVar

import trio

from mesh.errors import DiskError, UsageError
from mesh.rpc.server import Caller, RpcServer
from storage.chunks.lazy_store import LazyChunkStore
from storage.replication.chunk_calls import NAMES_MAX, ChunkContent, ChunkKept, ChunkNames, FetchChunk
from storage.replication.untrusted_calls import (
    GUEST_ASK,
    GUEST_DROP,
    GUEST_FETCH,
    GUEST_KEEP,
    GUEST_LIST,
    GUEST_PROVE,
    NONCE_BYTES,
    ChunkProof,
    KeepForOthers,
    Named,
    ProveChunk,
    SaidToBeHeld,
    proof_of,
)

ResultT = TypeVar("ResultT")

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
        server.register(GUEST_KEEP, self._keep)
        server.register(GUEST_FETCH, self._fetch)
        server.register(GUEST_ASK, self._ask)
        server.register(GUEST_LIST, self._list)
        server.register(GUEST_DROP, self._drop)
        server.register(GUEST_PROVE, self._prove)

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

    async def _keep(self, caller: Caller, chunk: KeepForOthers) -> ChunkKept:
        self._check_copy()
        await self._on_disk(lambda: self._store.put(chunk.name, chunk.sealed))
        return ChunkKept()

    async def _fetch(self, caller: Caller, asked: FetchChunk) -> ChunkContent:
        return ChunkContent(await self._on_disk(lambda: self._store.get(asked.name)))

    async def _ask(self, caller: Caller, asked: Named) -> SaidToBeHeld:
        held = await self._on_disk(lambda: self._store.has(asked.names))
        return SaidToBeHeld(tuple([name in held for name in asked.names]))

    async def _list(self, caller: Caller, asked: FetchChunk) -> ChunkNames:
        return ChunkNames(await self._on_disk(lambda: tuple(islice(self._store.names(after=asked.name), NAMES_MAX))))

    async def _drop(self, caller: Caller, asked: Named) -> ChunkKept:
        await self._on_disk(lambda: [self._store.delete(name) for name in asked.names])
        return ChunkKept()

    async def _prove(self, caller: Caller, asked: ProveChunk) -> ChunkProof:
        if len(asked.nonce) != NONCE_BYTES:
            raise UsageError(f"the nonce must be {NONCE_BYTES} bytes long")
        return ChunkProof(proof_of(await self._on_disk(lambda: self._store.get(asked.name)), asked))

    async def _on_disk(self, act: Callable[[], ResultT]) -> ResultT:
        """Run `act` in a thread. A DiskError is raised to the caller, and also ends `run`."""
        try:
            return await trio.to_thread.run_sync(act, limiter=self._disk)
        except DiskError as error:
            self._failure = self._failure or error
            self._failed.set()
            raise
