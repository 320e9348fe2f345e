"""Gets a chunk's plaintext from the cheapest source: the cache, the local disk, or another node.

Concurrent readers of one file share decrypted chunks, so a reader that is behind catches up with the one ahead.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial

import trio

from mesh.link.bulk_work import bulk_turn
from storage.chunks.chunk_store import PACKED_BYTES_MAX
from storage.chunks.chunk_work import ChunkWork
from storage.chunks.chunks import ChunkCipher, ChunkRef, Plain
from storage.objects.cache import ChunkCache, DecryptedChunk
from storage.replication.replicator import ChunkReplicator

CHUNK_S = 30.0
"""The timeout for storing or fetching one chunk: enough for 50 KiB/s, after two nodes have failed."""


class ChunkReader:
    """Fetches and decrypts chunks.

    Methods raise UnavailableError if no node returns a chunk in time, and DamagedError if it is corrupt.
    """

    def __init__(self, copies: ChunkReplicator, work: ChunkWork) -> None:
        self._copies = copies
        self._work = work
        self._open_chunks = ChunkCache(random.Random())

    async def run(self) -> None:
        """Expire the chunk cache until cancelled."""
        await self._open_chunks.run()

    def reading(self, refs: bytes) -> AbstractContextManager[Callable[[DecryptedChunk], None]]:
        """Register a reader of the object with these references; see `ChunkCache.reading`."""
        return self._open_chunks.reading(refs)

    async def open(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """Return a decrypted chunk from any source."""
        return await self._open(ref, cipher, by_loop=False)

    async def open_whole(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """Return the only chunk of an object, and cache it briefly.

        The event loop decrypts it if that takes at most half a millisecond. A thread would take twice as long, because
        it contends for the GIL, and nothing else could be sent meanwhile.
        """
        is_quick = ref.stored_bytes > max(PACKED_BYTES_MAX, ref.size_bytes)  # it is not compressed
        opened = await self._open(ref, cipher, by_loop=is_quick)
        self._open_chunks.keep(opened)
        return opened

    async def open_here(self, refs: Sequence[ChunkRef], cipher: ChunkCipher) -> dict[bytes, DecryptedChunk]:
        """Return, by name, those chunks that are already decrypted, or are stored here and not being decrypted.

        They share one call to a thread, which costs about as much as decrypting a MiB.
        """
        found = {ref.name: opened for ref in refs if (opened := self._open_chunks.get(ref.name)) is not None}
        if wanted := {ref.name: partial(cipher.open, ref) for ref in refs if ref.name not in found}:
            with self._opening(list(wanted)) as begun:
                for name, plain in (await self._copies.opened_here(wanted)).items():
                    begun[name].plain = plain
            found |= begun
        return {name: opened for name, opened in found.items() if opened.plain is not None}

    async def open_elsewhere(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """Return a chunk that `open_here` omitted."""
        return await self._open(ref, cipher, by_loop=False, may_be_here=False)

    async def _open(
        self, ref: ChunkRef, cipher: ChunkCipher, *, by_loop: bool, may_be_here: bool = True
    ) -> DecryptedChunk:
        while (opened := self._open_chunks.get(ref.name)) is not None:
            await opened.is_done.wait()
            if opened.plain is not None:
                return opened
        with self._opening((ref.name,)) as begun:
            opened = begun[ref.name]
            if may_be_here:
                opened.plain = await self._from_here(ref, cipher, by_loop=by_loop)
            if opened.plain is None:
                sealed = await self._copies.fetch(ref.name, deadline=trio.current_time() + CHUNK_S)
                opened.plain = await self._work.do(ref.size_bytes, partial(cipher.open, ref, sealed))
        return opened

    async def _from_here(self, ref: ChunkRef, cipher: ChunkCipher, *, by_loop: bool) -> Plain | None:
        unseal = partial(cipher.open, ref)
        if ref.stored_bytes <= PACKED_BYTES_MAX:
            return self._copies.opened_at_once(ref.name, unseal)
        if by_loop:
            await bulk_turn()
            if (plain := self._copies.opened_at_once(ref.name, unseal)) is not None:
                return plain
        return (await self._copies.opened_here({ref.name: unseal})).get(ref.name)

    @contextmanager
    def _opening(self, names: Sequence[bytes]) -> Iterator[dict[bytes, DecryptedChunk]]:
        """Mark these chunks as being decrypted, so that other readers wait for the end of the block."""
        begun = {name: self._open_chunks.begin(name) for name in names}
        try:
            yield begun
        finally:
            for name, opened in begun.items():
                if opened.plain is None:
                    self._open_chunks.forget(name)  # a waiting reader then tries again itself
                opened.is_done.set()
