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
"""For one chunk to be kept or to come: at 50 KiB/s, with two nodes in vain before."""


class ChunkReader:
    """Fetches and decrypts chunks.

    Methods raise UnavailableError if no node returns a chunk in time, and DamagedError if it is corrupt.
    """

    def __init__(self, copies: ChunkReplicator, work: ChunkWork) -> None:
        self._copies = copies
        self._work = work
        self._open_chunks = ChunkCache(random.Random())

    async def run(self) -> None:
        """Let go of what was read lately, until cancelled."""
        await self._open_chunks.run()

    def reading(self, refs: bytes) -> AbstractContextManager[Callable[[DecryptedChunk], None]]:
        """For as long as somebody reads the object of these chunks; see `ChunkCache.reading`."""
        return self._open_chunks.reading(refs)

    async def open(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """One chunk, wherever it is."""
        return await self._open(ref, cipher, by_loop=False)

    async def open_whole(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """The only chunk of an object, which stays open for a moment.

        The loop does it if that takes no more than half a millisecond. In a thread, which wants Python's lock back
        again and again, it costs twice as much, and nothing else could be sent meanwhile.
        """
        is_quick = ref.stored_bytes > max(PACKED_BYTES_MAX, ref.size_bytes)  # nothing has to be expanded
        opened = await self._open(ref, cipher, by_loop=is_quick)
        self._open_chunks.keep(opened)
        return opened

    async def open_here(self, refs: Sequence[ChunkRef], cipher: ChunkCipher) -> dict[bytes, DecryptedChunk]:
        """By their names, those of these that are open already, or lie on this node and nobody else has begun with.

        They share one way to a thread and back, which costs about as much as to open a MiB.
        """
        found = {ref.name: opened for ref in refs if (opened := self._open_chunks.get(ref.name)) is not None}
        if wanted := {ref.name: partial(cipher.open, ref) for ref in refs if ref.name not in found}:
            with self._opening(list(wanted)) as begun:
                for name, plain in (await self._copies.opened_here(wanted)).items():
                    begun[name].plain = plain
            found |= begun
        return {name: opened for name, opened in found.items() if opened.plain is not None}

    async def open_elsewhere(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """One that `open_here` has left out."""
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
        """Others who want one of these wait for the end of this."""
        begun = {name: self._open_chunks.begin(name) for name in names}
        try:
            yield begun
        finally:
            for name, opened in begun.items():
                if opened.plain is None:
                    self._open_chunks.forget(name)  # who waits tries it himself
                opened.is_done.set()
