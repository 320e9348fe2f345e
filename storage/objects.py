"""Whole objects: a stream of bytes becomes chunks on their holders, and comes back, any part of it.

Sealing, opening and hashing take milliseconds a chunk and let go of the interpreter, so they are done in threads. A few
chunks are on their way at once: memory is theirs, whatever the object's size.
"""

from __future__ import annotations

import hashlib
import random
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import aclosing, contextmanager
from dataclasses import field
from functools import partial
from typing import TypeVar

import trio

from mesh.bulk_line import bulk_turn
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from mesh.failures import sole_error
from mesh.threads import Threads
from storage.chunk_store import PACKED_BYTES_MAX
from storage.chunks import ChunkCipher, ChunkCutter, ChunkRef, SealedChunk
from storage.content import INLINE_REFS_MAX, LIST_REFS, pack_chunk, pack_refs, unpack_chunk, unpack_refs, within
from storage.copies import Copies
from storage.index_entries import WITHIN, Content
from storage.open_chunks import OpenChunk, OpenChunks

AHEAD = 8
"""Chunks of one object on their way at once."""

TOGETHER = 32
"""The same of all objects, as far as each can do with fewer: a hundred clients must not take all memory."""

CHUNK_S = 30.0
"""For one chunk to be kept or to come: at 50 KiB/s, with two nodes in vain before."""

RESTED_S = 3600.0
"""What has to be written within hours has no more time to lose then."""

WORK_THREADS = 2
"""For sealing, opening and hashing on this node."""


SHORT_BYTES = 32 * 1024
"""What takes less time than the way to a thread and back (160 µs)."""

ResultT = TypeVar("ResultT")


@dataclass(frozen=True, slots=True)
class Written:
    """An object whose bytes are safe, before the index knows it."""

    content: Content
    etag: str  # the MD5 of its bytes, as clients of S3 expect


@dataclass(slots=True)
class _Coming:
    """A chunk that was asked for."""

    first: int
    end: int
    is_there: trio.Event = field(default_factory=trio.Event)
    opened: OpenChunk | None = None


class Objects:
    """Writes and reads objects by way of `Copies`."""

    def __init__(self, copies: Copies) -> None:
        self._copies = copies
        self._work = Threads(WORK_THREADS)
        self._transfers = 0
        self._open_chunks = OpenChunks(random.Random())

    async def run(self) -> None:
        """Let go of what was read lately, until cancelled."""
        await self._open_chunks.run()

    async def write(self, pieces: AsyncIterable[bytes], cipher: ChunkCipher, *, size_bytes: int = 0) -> Written:
        """Put a stream into chunks; all of it is kept when this returns.

        Args:
            size_bytes: Of all of it; 0: nobody knows.

        Raises:
            UnavailableError: Too few nodes took a chunk.
            FreecloudError: What `pieces` raised.
        """
        async with aclosing(_cut(pieces)) as chunks:
            begun = [await anext(chunks, b"")]
            if len(begun[0]) == size_bytes:  # as most objects are
                assert not await anext(chunks, b""), "nobody can send more than he has announced"
                return await self._write_one(begun[0], cipher)
            return await self._write_many(_resumed(begun, chunks), cipher)

    async def _write_one(self, chunk: bytes, cipher: ChunkCipher) -> Written:
        """An object of one chunk, or of none: it needs no more tasks than for what is done at the same time."""
        digest = md5()
        if not chunk:
            return Written(Content(0, 0, b""), digest.hexdigest())
        with self._transfer():
            try:
                async with trio.open_nursery() as nursery:
                    # Beside the sealing, which takes one processor: the copies want all that there are.
                    nursery.start_soon(self._worked, len(chunk), partial(digest.update, chunk))
                    sealed = await self._worked(len(chunk), lambda: cipher.seal(chunk))
                    await self._keep(sealed)
            except (FreecloudError, BaseExceptionGroup) as error:
                raise sole_error(error) from error
        return Written(Content(len(chunk), 0, pack_refs([sealed.ref])), digest.hexdigest())

    async def _write_many(self, cut: AsyncGenerator[bytes, None], cipher: ChunkCipher) -> Written:
        digest = md5()
        size = 0
        unread, read = trio.open_memory_channel[bytes](0)

        async def chunks() -> AsyncGenerator[bytes, None]:
            nonlocal size
            async with unread, aclosing(cut):
                async for chunk in cut:
                    size += len(chunk)
                    yield chunk  # first, so that it is sealed and sent meanwhile
                    await unread.send(chunk)
                    del chunk

        async def sum_up() -> None:
            """While the next chunk comes: it takes longer than all else that is done with one here."""
            async for chunk in read:
                await self._worked(len(chunk), partial(digest.update, chunk))

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(sum_up)
                refs = await self._keep_all(chunks(), cipher)
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error
        depth = 0
        while len(refs) > INLINE_REFS_MAX:
            refs, depth = await self._keep_all(_lists_of(refs), cipher), depth + 1
        return Written(Content(size, depth, pack_refs(refs)), digest.hexdigest())

    async def rewrite(self, content: Content, old: ChunkCipher, new: ChunkCipher, *, rest: float = 0.0) -> Written:
        """The same bytes once more, under another key; of a large object, a few chunks are here at a time.

        Args:
            rest: For so many times as long as each chunk takes, wait before the next one; no longer than `RESTED_S`.

        Raises:
            FreecloudError: As `read` and `write`.
        """
        if content.depth == WITHIN:
            return written_within(_opened_within(content, old), new)
        send, receive = trio.open_memory_channel[bytes](0)

        async def read() -> None:
            async with send:
                await self.read(content, old, send.send)

        async def paced() -> AsyncGenerator[bytes, None]:
            began = last = trio.current_time()
            async for piece in receive:
                yield piece
                now = trio.current_time()
                if now - began < RESTED_S:
                    await trio.sleep(rest * (now - last))
                last = trio.current_time()

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                async with aclosing(paced()) as pieces:
                    written = await self.write(pieces, new, size_bytes=content.size_bytes)
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error
        return written

    @contextmanager
    def _transfer(self) -> Iterator[int]:
        """One more object on its way; gives how many of its chunks may be so at once."""
        self._transfers += 1
        try:
            yield max(1, min(AHEAD, TOGETHER // self._transfers))
        finally:
            self._transfers -= 1

    async def _keep_all(self, chunks: AsyncGenerator[bytes, None], cipher: ChunkCipher) -> list[ChunkRef]:
        with self._transfer() as ahead:
            return await self._keep_each(chunks, cipher, trio.Semaphore(ahead))

    async def _keep_each(
        self, chunks: AsyncGenerator[bytes, None], cipher: ChunkCipher, room: trio.Semaphore
    ) -> list[ChunkRef]:
        refs: list[ChunkRef | None] = []

        async def keep(place: int, chunk: bytes) -> None:
            try:
                sealed = await self._worked(len(chunk), lambda: cipher.seal(chunk))
                await self._keep(sealed)
                refs[place] = sealed.ref
            finally:
                room.release()

        try:
            async with aclosing(chunks), trio.open_nursery() as nursery:
                async for chunk in chunks:
                    try:
                        room.acquire_nowait()  # `acquire` has the loop turn in any case
                    except trio.WouldBlock:
                        await room.acquire()
                    refs.append(None)
                    nursery.start_soon(keep, len(refs) - 1, chunk)
                    del chunk  # while the next one is awaited
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error
        return [ref for ref in refs if ref is not None]

    async def _keep(self, sealed: SealedChunk) -> None:
        await self._copies.keep(sealed.ref.name, sealed.ciphertext, deadline=trio.current_time() + CHUNK_S)

    async def read(
        self,
        content: Content,
        cipher: ChunkCipher,
        emit: Callable[[bytes], Awaitable[None]],
        *,
        first: int = 0,
        end: int | None = None,
    ) -> None:
        """Give the bytes from `first` to before `end`, in order, as fast as they are taken.

        Raises:
            UnavailableError: No node gave a chunk in time.
            DamagedError: A chunk is not what it was.
        """
        if content.depth == WITHIN:
            if piece := _opened_within(content, cipher)[first:end]:
                await emit(piece)
            return
        with self._transfer() as ahead:
            last = content.size_bytes if end is None else min(end, content.size_bytes)
            await self._read(content, cipher, emit, first, last, ahead)

    async def _read(
        self,
        content: Content,
        cipher: ChunkCipher,
        emit: Callable[[bytes], Awaitable[None]],
        first: int,
        last: int,
        ahead: int,
    ) -> None:
        refs = unpack_refs(content.refs)
        if len(refs) == 1 and not content.depth:  # most objects: without tasks and threads it takes half the time
            if first < last:
                opened = await self._open(refs[0], cipher, by_loop=True)
                self._open_chunks.keep(opened)
                await emit(_plain(opened)[first:last])
            return
        send, receive = trio.open_memory_channel[_Coming](ahead - 1)

        async def fetch(ref: ChunkRef, coming: _Coming) -> None:
            coming.opened = await self._open(ref, cipher)
            coming.is_there.set()

        async def ask_ahead() -> None:
            async with send, aclosing(self._leaves(refs, content.depth, cipher, first, last)) as leaves:
                async for ref, start, stop in leaves:
                    coming = _Coming(start, stop)
                    await send.send(coming)
                    nursery.start_soon(fetch, ref, coming)

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(ask_ahead)
                async for coming in receive:
                    await coming.is_there.wait()
                    await emit(_plain(coming.opened)[coming.first : coming.end])
        except (FreecloudError, BaseExceptionGroup) as error:
            raise sole_error(error) from error

    async def refs_of(self, content: Content, cipher: ChunkCipher) -> AsyncIterator[ChunkRef]:
        """Every chunk that an object needs, those that list others included; what lies in the index needs none."""
        if content.depth == WITHIN:
            return
        async for ref in self._all_refs(unpack_refs(content.refs), content.depth, cipher):
            yield ref

    async def _all_refs(self, refs: Sequence[ChunkRef], depth: int, cipher: ChunkCipher) -> AsyncIterator[ChunkRef]:
        for ref in refs:
            yield ref
            if depth:
                async for below in self._all_refs(
                    unpack_refs(_plain(await self._open(ref, cipher))), depth - 1, cipher
                ):
                    yield below

    async def _leaves(
        self, refs: Sequence[ChunkRef], depth: int, cipher: ChunkCipher, first: int, end: int
    ) -> AsyncGenerator[tuple[ChunkRef, int, int], None]:
        """The chunks of a range, each with the part of it that is wanted."""
        for ref, start, stop in within(refs, depth, first, end):
            if not depth:
                yield ref, start, stop
                continue
            below = unpack_refs(_plain(await self._open(ref, cipher)))
            async with aclosing(self._leaves(below, depth - 1, cipher, start, stop)) as leaves:
                async for leaf in leaves:
                    yield leaf

    async def _open(self, ref: ChunkRef, cipher: ChunkCipher, *, by_loop: bool = False) -> OpenChunk:
        """The chunk. Many may read one film at the same time; who comes for a piece that another one has meanwhile gets
        that, and has caught up with him.

        Args:
            by_loop: If it takes no more than half a millisecond. In a thread, which wants Python's lock back again and
                again, it costs twice as much; but there it is opened while the one before it is sent.
        """
        while (opened := self._open_chunks.get(ref.name)) is not None:
            await opened.is_done.wait()
            if opened.plain is not None:
                return opened
        opened = self._open_chunks.begin(ref.name)
        is_quick = ref.stored_bytes > max(PACKED_BYTES_MAX, ref.size_bytes)  # nothing has to be expanded
        try:
            if by_loop and is_quick:
                opened.plain = await self._open_by_loop(ref, cipher)
            if opened.plain is None:
                opened.plain = await self._open_anew(ref, cipher)
        finally:
            if opened.plain is None:
                self._open_chunks.forget(ref.name)  # who waits tries it himself
            opened.is_done.set()
        return opened

    async def _open_by_loop(self, ref: ChunkRef, cipher: ChunkCipher) -> bytes | None:
        """None: it has to be waited for."""
        if self._transfers == 1:
            return self._copies.opened_at_once(ref.name, lambda sealed: cipher.open(ref, sealed))
        async with bulk_turn():
            return self._copies.opened_at_once(ref.name, lambda sealed: cipher.open(ref, sealed))

    async def _open_anew(self, ref: ChunkRef, cipher: ChunkCipher) -> bytes:
        plain = await self._copies.opened_here(ref.name, lambda sealed: cipher.open(ref, sealed))
        if plain is not None:
            return plain
        sealed = await self._copies.fetch(ref.name, deadline=trio.current_time() + CHUNK_S)
        return await self._worked(ref.size_bytes, lambda: cipher.open(ref, sealed))

    async def _worked(self, size_bytes: int, act: Callable[[], ResultT]) -> ResultT:
        """What comes of it; in a thread, if it may take long for so many bytes."""
        return act() if size_bytes <= SHORT_BYTES else await self._work.run(act)


def written_within(plaintext: bytes, cipher: ChunkCipher) -> Written:
    """An object of at most `WITHIN_BYTES_MAX` that needs no chunk anywhere: it is safe once the index has it."""
    sealed = cipher.seal(plaintext, block_bytes=1)
    etag = hashlib.md5(plaintext, usedforsecurity=False).hexdigest()
    return Written(Content(len(plaintext), WITHIN, pack_chunk(sealed)), etag)


def _plain(opened: OpenChunk | None) -> bytes:
    assert opened is not None and opened.plain is not None, "it is there"
    return opened.plain


def _opened_within(content: Content, cipher: ChunkCipher) -> bytes:
    sealed = unpack_chunk(content.refs)
    return cipher.open(sealed.ref, sealed.ciphertext)


def md5() -> hashlib._Hash:
    """Not for security: it is what a client compares with its own copy."""
    return hashlib.md5(usedforsecurity=False)


async def _resumed(begun: list[bytes], rest: AsyncIterator[bytes]) -> AsyncGenerator[bytes, None]:
    """What was taken from a stream already, and is nobody else's from now on, and the rest of it."""
    while begun:
        yield begun.pop()
    async for chunk in rest:
        yield chunk


async def _cut(pieces: AsyncIterable[bytes]) -> AsyncGenerator[bytes, None]:
    """The same bytes in chunks, full but for the last."""
    cutter = ChunkCutter()
    async for piece in pieces:
        for chunk in cutter.add(piece):
            yield chunk
    if rest := cutter.finish():
        yield rest


async def _lists_of(refs: Sequence[ChunkRef]) -> AsyncGenerator[bytes, None]:
    for start in range(0, len(refs), LIST_REFS):
        yield pack_refs(refs[start : start + LIST_REFS])
