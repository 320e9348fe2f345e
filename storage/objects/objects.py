"""Writes a byte stream as replicated chunks, and reads back any range of it.

Only a few chunks are in flight at a time, so memory use does not depend on the object's size.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, contextmanager
from dataclasses import field
from functools import partial

import trio

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.rpc.failures import sole_error
from storage.chunks.chunk_work import ChunkWork
from storage.chunks.chunks import ChunkCipher, ChunkCutter, ChunkRef, EncryptedChunk, Plain
from storage.index.content import (
    INLINE_REFS_MAX,
    LIST_REFS,
    pack_chunk,
    pack_refs,
    refs_in_range,
    span_bytes,
    unpack_chunk,
    unpack_refs,
)
from storage.index.index_entries import INLINE, Content
from storage.objects.cache import DecryptedChunk
from storage.objects.reader import CHUNK_S, ChunkReader
from storage.replication.placement import WRITE_QUORUM
from storage.replication.replicator import ChunkReplicator

WINDOW_MIN, WINDOW_MAX = 2, 8
"""The bounds of an upload's window: the number of its chunks that are in flight at once."""

SLOW_CHUNK_S = 3.0
"""A slower chunk resets the window and a faster one grows it, so that chunks do not time out queueing for a link."""

RUN = 4
"""The chunks that are read in one call to a thread."""

READ_AHEAD = 3 * RUN
"""With only two runs, a processor is sometimes idle and a download takes 5% longer."""

IN_FLIGHT_MAX = 32
"""The chunks in flight over all objects, so that a hundred clients cannot exhaust memory. Each gets at least one."""

PAUSING_S_MAX = 3600.0
"""A re-encryption stops pausing after this long, because it must finish within the upload time limit."""


Emit = Callable[[Plain], Awaitable[None]]
"""Receives the next bytes of an object."""


@dataclass(frozen=True, slots=True)
class Written:
    """The result of durably writing an object's data: its chunk references and ETag, not yet in the object index."""

    content: Content
    etag: str  # the MD5 of its bytes, as clients of S3 expect


@dataclass(slots=True)
class _PendingRead:
    """A pending chunk read, with the byte range that the reader needs."""

    ref: ChunkRef
    first: int
    end: int
    is_ready: trio.Event = field(default_factory=trio.Event)
    decrypted: DecryptedChunk | None = None

    def complete(self, decrypted: DecryptedChunk) -> None:
        self.decrypted = decrypted
        self.is_ready.set()


class Objects:
    """Writes and reads the contents of objects as encrypted chunks, which `ChunkReplicator` replicates."""

    def __init__(self, replicator: ChunkReplicator) -> None:
        self._replicator = replicator
        self._work = ChunkWork()
        self._transfers = 0
        self._reader = ChunkReader(replicator, self._work)

    async def run(self) -> None:
        """Expire the chunk cache until cancelled."""
        await self._reader.run()

    async def write(
        self, stream: AsyncIterable[bytes], cipher: ChunkCipher, *, size_bytes: int = 0, min_copies: int = WRITE_QUORUM
    ) -> Written:
        """Store a stream as chunks. All of them are durable when this returns.

        Args:
            size_bytes: The total size; 0 if it is unknown.
            min_copies: As for `ChunkReplicator.replicate`.

        Raises:
            UnavailableError: Too few nodes took a chunk.
            FreecloudError: What `stream` raised.
        """
        async with aclosing(_cut(stream)) as chunks:
            head = [await anext(chunks, b"")]
            if len(head[0]) == size_bytes:  # as most objects are
                assert not await anext(chunks, b""), "nobody can send more than he has announced"
                return await self._write_one(head[0], cipher, min_copies)
            return await self._write_many(_resumed(head, chunks), cipher, min_copies)

    async def _write_one(self, chunk: bytes, cipher: ChunkCipher, min_copies: int) -> Written:
        """Store an object of at most one chunk, with as few tasks as possible."""
        digest = md5()
        if not chunk:
            return Written(Content(0, 0, b""), digest.hexdigest())

        def hash_and_encrypt() -> EncryptedChunk:
            digest.update(chunk)
            return cipher.encrypt(chunk)

        with self._transfer():
            try:
                if self._transfers > 1:  # other transfers keep the processors busy, so save a thread call
                    await self._store(encrypted := await self._work.run(len(chunk), hash_and_encrypt), min_copies)
                else:
                    async with trio.open_nursery() as nursery:
                        # Hash during the encryption, because sending the copies afterwards needs all processors.
                        nursery.start_soon(self._work.run_on_spare_cpu, len(chunk), partial(digest.update, chunk))
                        encrypted = await self._work.run(len(chunk), partial(cipher.encrypt, chunk))
                        await self._store(encrypted, min_copies)
            except (FreecloudError, BaseExceptionGroup) as error:
                raise sole_error(error) from error
        return Written(Content(len(chunk), 0, pack_refs([encrypted.ref])), digest.hexdigest())

    async def _write_many(self, cut: AsyncGenerator[bytes], cipher: ChunkCipher, min_copies: int) -> Written:
        digest = md5()
        size = 0
        unread, read = trio.open_memory_channel[bytes](0)

        async def chunks() -> AsyncGenerator[bytes]:
            nonlocal size
            async with unread, aclosing(cut):
                async for chunk in cut:
                    size += len(chunk)
                    yield chunk  # first, so that it is encrypted and sent meanwhile
                    await unread.send(chunk)
                    del chunk

        async def hash_chunks() -> None:
            """Compute the MD5 while the next chunk arrives, because it is the slowest local step."""
            async for chunk in read:
                await self._work.run(len(chunk), partial(digest.update, chunk))

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(hash_chunks)
                refs = await self._store_all(chunks(), cipher, min_copies)
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error
        return Written(await self._listed(size, 0, refs, cipher, min_copies), digest.hexdigest())

    async def rewrite(
        self,
        content: Content,
        old: ChunkCipher,
        new: ChunkCipher,
        *,
        pause_factor: float = 0.0,
        min_copies: int = WRITE_QUORUM,
    ) -> Written:
        """Re-encrypt an object's bytes with another key, a few chunks at a time.

        Args:
            pause_factor: The pause after each chunk, as a multiple of its duration. Pauses end after `PAUSING_S_MAX`.

        Raises:
            FreecloudError: As `read` and `write`.
        """
        if content.depth == INLINE:
            return encrypt_inline(_decrypt_inline(content, old), new)
        send, receive = trio.open_memory_channel[Plain](0)

        async def read() -> None:
            async with send:
                await self.read(content, old, send.send)

        async def paced() -> AsyncGenerator[bytes]:
            began = last = trio.current_time()
            async for data in receive:
                yield bytes(data)
                now = trio.current_time()
                if now - began < PAUSING_S_MAX:
                    await trio.sleep(pause_factor * (now - last))
                last = trio.current_time()

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                async with aclosing(paced()) as stream:
                    written = await self.write(stream, new, size_bytes=content.size_bytes, min_copies=min_copies)
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error
        return written

    async def join(
        self, contents: Sequence[Content], cipher: ChunkCipher, *, min_copies: int = WRITE_QUORUM
    ) -> Content:
        """List the chunks of these contents as one object, without reading or writing their bytes.

        All of them must be in chunks under this key, and all but the last must be a whole number of chunks long.
        """
        size = sum(content.size_bytes for content in contents)

        async def lists() -> AsyncGenerator[bytes]:
            refs: list[ChunkRef] = []
            for content in contents:
                leaves = self._leaves(unpack_refs(content.refs), content.depth, cipher, 0, content.size_bytes)
                async with aclosing(leaves):
                    async for ref, _, _ in leaves:
                        refs.append(ref)
                        if len(refs) == LIST_REFS:
                            yield pack_refs(refs)
                            refs = []
            if refs:
                yield pack_refs(refs)

        if size <= INLINE_REFS_MAX * span_bytes(0):
            return Content(size, 0, b"".join([content.refs for content in contents]))
        return await self._listed(size, 1, await self._store_all(lists(), cipher, min_copies), cipher, min_copies)

    async def _listed(
        self, size_bytes: int, depth: int, refs: Sequence[ChunkRef], cipher: ChunkCipher, min_copies: int
    ) -> Content:
        """Store references in lists, level by level, until the rest is short enough for the index."""
        while len(refs) > INLINE_REFS_MAX:
            refs, depth = await self._store_all(_lists_of(refs), cipher, min_copies), depth + 1
        return Content(size_bytes, depth, pack_refs(refs))

    async def replicate(self, content: Content, cipher: ChunkCipher, *, min_copies: int = WRITE_QUORUM) -> None:
        """Store each chunk of an object again, on as many nodes as are required now. Raises as `read` and `write`."""
        async for ref in self.refs_of(content, cipher):
            deadline = trio.current_time() + CHUNK_S
            ciphertext = await self._replicator.fetch(ref.name, deadline=deadline)
            await self._replicator.replicate(ref.name, ciphertext, deadline=deadline, min_copies=min_copies)

    async def renew(self, content: Content, cipher: ChunkCipher, *, min_copies: int = WRITE_QUORUM) -> None:
        """Protect each chunk of an object from garbage collection as if it were new. Raises as `replicate`."""
        async for ref in self.refs_of(content, cipher):
            await self._replicator.renew(ref.name, deadline=trio.current_time() + CHUNK_S, min_copies=min_copies)

    @contextmanager
    def _transfer(self) -> Iterator[None]:
        """Count one more transfer in progress."""
        self._transfers += 1
        try:
            yield
        finally:
            self._transfers -= 1

    def _window(self, most: int) -> int:
        """Return how many chunks each transfer may have in flight."""
        return max(1, min(most, IN_FLIGHT_MAX // self._transfers))

    async def _store_all(self, chunks: AsyncGenerator[bytes], cipher: ChunkCipher, min_copies: int) -> list[ChunkRef]:
        with self._transfer():
            return await self._store_each(chunks, cipher, min_copies)

    async def _store_each(self, chunks: AsyncGenerator[bytes], cipher: ChunkCipher, min_copies: int) -> list[ChunkRef]:
        refs: list[ChunkRef | None] = []
        window = WINDOW_MIN
        room = trio.CapacityLimiter(self._window(window))

        async def store(position: int, chunk: bytes) -> None:
            nonlocal window
            slow_at = trio.current_time() + SLOW_CHUNK_S
            try:
                encrypted = await self._work.run(len(chunk), partial(cipher.encrypt, chunk))
                del chunk  # while the copies are awaited
                await self._store(encrypted, min_copies)
                refs[position] = encrypted.ref
                window = min(WINDOW_MAX, window + 1) if trio.current_time() < slow_at else WINDOW_MIN
            finally:
                room.total_tokens = self._window(window)  # the number of transfers may have changed
                room.release_on_behalf_of(position)

        try:
            async with aclosing(chunks), trio.open_nursery() as nursery:
                async for chunk in chunks:
                    try:
                        room.acquire_on_behalf_of_nowait(len(refs))  # `await` would always yield to the event loop
                    except trio.WouldBlock:
                        await room.acquire_on_behalf_of(len(refs))
                    refs.append(None)
                    nursery.start_soon(store, len(refs) - 1, chunk)
                    del chunk  # while the next one is awaited
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error
        return [ref for ref in refs if ref is not None]

    async def _store(self, encrypted: EncryptedChunk, min_copies: int) -> None:
        await self._replicator.replicate(
            encrypted.ref.name, encrypted.ciphertext, deadline=trio.current_time() + CHUNK_S, min_copies=min_copies
        )

    async def read(
        self,
        content: Content,
        cipher: ChunkCipher,
        emit: Emit,
        *,
        first: int = 0,
        end: int | None = None,
    ) -> None:
        """Emit the bytes from `first` to before `end` in order, as fast as the consumer takes them.

        Raises:
            UnavailableError: No node gave a chunk in time.
            DamagedError: A chunk is corrupt.
        """
        if content.depth == INLINE:
            if data := _decrypt_inline(content, cipher)[first:end]:
                await emit(data)
            return
        with self._transfer():
            last = content.size_bytes if end is None else min(end, content.size_bytes)
            await self._read(content, cipher, emit, first, last)

    async def _read(self, content: Content, cipher: ChunkCipher, emit: Emit, first: int, last: int) -> None:
        refs = unpack_refs(content.refs)
        if len(refs) == 1 and not content.depth:  # most objects: without tasks and threads it takes half the time
            if first < last:
                await emit(_plain(await self._reader.read_whole(refs[0], cipher))[first:last])
            return
        ahead = self._window(READ_AHEAD)
        length = max(1, min(RUN, ahead // 2))  # one run is decrypted while the previous one is sent
        send, receive = trio.open_memory_channel[list[_PendingRead]](ahead // length - 1)

        async def fetch(pending: _PendingRead) -> None:
            pending.complete(await self._reader.read_remote(pending.ref, cipher))

        async def read_run(run: list[_PendingRead]) -> None:
            local = await self._reader.read_local([pending.ref for pending in run], cipher)
            for pending in run:
                if pending.ref.name in local:
                    pending.complete(local[pending.ref.name])
                else:
                    nursery.start_soon(fetch, pending)

        async def read_ahead() -> None:
            leaves = self._leaves(refs, content.depth, cipher, first, last)
            async with send, aclosing(leaves), aclosing(_runs(leaves, length)) as runs:
                async for run in runs:
                    await send.send(run)
                    nursery.start_soon(read_run, run)

        try:
            with self._reader.reading(content.refs) as on_reached:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(read_ahead)
                    async for run in receive:
                        for pending in run:
                            while pending.decrypted is None:
                                await pending.is_ready.wait()
                            on_reached(pending.decrypted)
                            await emit(_plain(pending.decrypted)[pending.first : pending.end])
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error

    async def refs_of(self, content: Content, cipher: ChunkCipher) -> AsyncIterator[ChunkRef]:
        """Yield every chunk that an object needs, including its list chunks. An inline object needs none."""
        if content.depth == INLINE:
            return
        async for ref in self._all_refs(unpack_refs(content.refs), content.depth, cipher):
            yield ref

    async def _all_refs(self, refs: Sequence[ChunkRef], depth: int, cipher: ChunkCipher) -> AsyncIterator[ChunkRef]:
        for ref in refs:
            yield ref
            if depth:
                async for below in self._all_refs(await self._listed_in(ref, cipher), depth - 1, cipher):
                    yield below

    async def _listed_in(self, ref: ChunkRef, cipher: ChunkCipher) -> Sequence[ChunkRef]:
        return unpack_refs(bytes(_plain(await self._reader.read(ref, cipher))))

    async def _leaves(
        self, refs: Sequence[ChunkRef], depth: int, cipher: ChunkCipher, first: int, end: int
    ) -> AsyncGenerator[tuple[ChunkRef, int, int]]:
        """Yield the chunks of a range, each with the offsets that are needed from it."""
        for ref, start, stop in refs_in_range(refs, depth, first, end):
            if not depth:
                yield ref, start, stop
                continue
            below = await self._listed_in(ref, cipher)
            async with aclosing(self._leaves(below, depth - 1, cipher, start, stop)) as leaves:
                async for leaf in leaves:
                    yield leaf


def encrypt_inline(plaintext: bytes, cipher: ChunkCipher) -> Written:
    """Encrypt an object of at most `INLINE_OBJECT_BYTES_MAX` for inline storage. It is durable once committed."""
    encrypted = cipher.encrypt(plaintext, block_bytes=1)
    etag = hashlib.md5(plaintext, usedforsecurity=False).hexdigest()
    return Written(Content(len(plaintext), INLINE, pack_chunk(encrypted)), etag)


def _plain(decrypted: DecryptedChunk | None) -> Plain:
    assert decrypted is not None and decrypted.plain is not None, "it is there"
    return decrypted.plain


def _decrypt_inline(content: Content, cipher: ChunkCipher) -> bytes:
    encrypted = unpack_chunk(content.refs)
    return bytes(cipher.decrypt(encrypted.ref, encrypted.ciphertext))


def md5() -> hashlib._Hash:
    """Return an MD5 hasher for ETags, which are not used for security."""
    return hashlib.md5(usedforsecurity=False)


async def _resumed(head: list[bytes], rest: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
    """Yield the chunks already taken from a stream, dropping the references to them, and then the rest."""
    while head:
        yield head.pop()
    async for chunk in rest:
        yield chunk


async def _cut(stream: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
    """Split a stream into chunks, of which only the last may be short."""
    cutter = ChunkCutter()
    async for data in stream:
        for chunk in cutter.add(data):
            yield chunk
    if rest := cutter.finish():
        yield rest


async def _runs(leaves: AsyncIterator[tuple[ChunkRef, int, int]], length: int) -> AsyncGenerator[list[_PendingRead]]:
    """Group chunks into runs of `length`. The first run has one chunk, because the client is waiting for it."""
    run: list[_PendingRead] = []
    wanted = 1
    async for leaf in leaves:
        run.append(_PendingRead(*leaf))
        if len(run) == wanted:
            yield run
            run, wanted = [], length
    if run:
        yield run


async def _lists_of(refs: Sequence[ChunkRef]) -> AsyncGenerator[bytes]:
    for start in range(0, len(refs), LIST_REFS):
        yield pack_refs(refs[start : start + LIST_REFS])
