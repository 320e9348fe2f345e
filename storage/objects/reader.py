"""Gets a chunk's plaintext from the cheapest source: the cache, the local disk, or another node.

Concurrent readers of one file share decrypted chunks, so a reader that is behind catches up with the one ahead.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial

import trio

from mesh.link.bulk_work import pace_bulk_work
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

    def __init__(self, replicator: ChunkReplicator, work: ChunkWork) -> None:
        self._replicator = replicator
        self._work = work
        self._cache = ChunkCache(random.Random())

    async def run(self) -> None:
        """Expire the chunk cache until cancelled."""
        await self._cache.run()

    def reading(self, refs: bytes) -> AbstractContextManager[Callable[[DecryptedChunk], None]]:
        """Register a reader of the object with these references; see `ChunkCache.reading`."""
        return self._cache.reading(refs)

    async def read(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """Return a decrypted chunk from any source."""
        return await self._read(ref, cipher, on_loop=False)

    async def read_whole(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """Return the only chunk of an object, and cache it briefly.

        The event loop decrypts it if that takes at most half a millisecond. A thread would take twice as long, because
        it contends for the GIL, and nothing else could be sent meanwhile.
        """
        is_quick = ref.stored_bytes > max(PACKED_BYTES_MAX, ref.size_bytes)  # it is not compressed
        decrypted = await self._read(ref, cipher, on_loop=is_quick)
        self._cache.keep(decrypted)
        return decrypted

    async def read_local(self, refs: Sequence[ChunkRef], cipher: ChunkCipher) -> dict[bytes, DecryptedChunk]:
        """Return, by name, those chunks that are already decrypted, or are stored here and not being decrypted.

        They share one call to a thread, which costs about as much as decrypting a MiB.
        """
        found = {ref.name: decrypted for ref in refs if (decrypted := self._cache.get(ref.name)) is not None}
        if wanted := {ref.name: partial(cipher.decrypt, ref) for ref in refs if ref.name not in found}:
            with self._decrypting(list(wanted)) as started:
                for name, plain in (await self._replicator.decrypt_local(wanted)).items():
                    started[name].plain = plain
            found |= started
        return {name: decrypted for name, decrypted in found.items() if decrypted.plain is not None}

    async def read_remote(self, ref: ChunkRef, cipher: ChunkCipher) -> DecryptedChunk:
        """Return a chunk that `read_local` omitted."""
        return await self._read(ref, cipher, on_loop=False, may_be_local=False)

    async def _read(
        self, ref: ChunkRef, cipher: ChunkCipher, *, on_loop: bool, may_be_local: bool = True
    ) -> DecryptedChunk:
        while (decrypted := self._cache.get(ref.name)) is not None:
            await decrypted.is_done.wait()
            if decrypted.plain is not None:
                return decrypted
        with self._decrypting((ref.name,)) as started:
            decrypted = started[ref.name]
            if may_be_local:
                decrypted.plain = await self._decrypt_local(ref, cipher, on_loop=on_loop)
            if decrypted.plain is None:
                ciphertext = await self._replicator.fetch(ref.name, deadline=trio.current_time() + CHUNK_S)
                decrypted.plain = await self._work.run(ref.size_bytes, partial(cipher.decrypt, ref, ciphertext))
        return decrypted

    async def _decrypt_local(self, ref: ChunkRef, cipher: ChunkCipher, *, on_loop: bool) -> Plain | None:
        decrypt = partial(cipher.decrypt, ref)
        if ref.stored_bytes <= PACKED_BYTES_MAX:
            return self._replicator.decrypt_local_nowait(ref.name, decrypt)
        if on_loop:
            await pace_bulk_work()
            if (plain := self._replicator.decrypt_local_nowait(ref.name, decrypt)) is not None:
                return plain
        return (await self._replicator.decrypt_local({ref.name: decrypt})).get(ref.name)

    @contextmanager
    def _decrypting(self, names: Sequence[bytes]) -> Iterator[dict[bytes, DecryptedChunk]]:
        """Mark these chunks as being decrypted, so that other readers wait for the end of the block."""
        started = {name: self._cache.begin(name) for name in names}
        try:
            yield started
        finally:
            for name, decrypted in started.items():
                if decrypted.plain is None:
                    self._cache.forget(name)  # a waiting reader then tries again itself
                decrypted.is_done.set()
