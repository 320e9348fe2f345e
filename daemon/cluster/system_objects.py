"""Reads and writes the objects under one prefix of a system bucket."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable
from contextlib import suppress

import trio

from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import CHANGE_S
from mesh.errors import ConflictError, MissingError, NoQuorumError
from storage.chunks.chunks import CHUNK_BYTES, Plain
from storage.index.index_entries import ChangeBucket, StoredObject
from storage.index.index_tables import KEYS_MAX
from storage.objects.incoming import Upload
from storage.objects.service import Files

SYSTEM_BUCKETS = {
    "_volumes": "snapshots of volumes",
    "_postgres": "PostgreSQL's archive",
    "_sql": "the SQL history",
    "_images": "stored images",
    "_checkpoints": "checkpoints",
}

CONTENT_TYPE = "application/octet-stream"

READ_BYTES = 4 * CHUNK_BYTES
"""The part of an object that is in memory while `chunks` yields it."""


async def set_min_copies(files: Files, bucket: str, min_copies: int, *, deadline: float) -> None:
    """Allow or forbid one copy in a system bucket, which may not exist yet."""
    files = files.with_system_buckets()
    await files.ensure_system_bucket(bucket, deadline=deadline)
    await files.change(bucket, ChangeBucket(bucket, min_copies=min_copies), deadline)


class SystemObjects:
    """The objects under one prefix of a system bucket. The first write creates the bucket.

    Args:
        subject: Names the objects in errors.
    """

    def __init__(self, files: Files, bucket: str, prefix: str, subject: str) -> None:
        self._files = files.with_system_buckets()
        self._bucket, self._prefix, self._subject = bucket, prefix, subject

    async def _refresh(self) -> bool:
        """Catch up with the writes that any node has acknowledged, and return whether the bucket exists."""
        if await self._files.refresh(self._bucket):
            raise NoQuorumError(f"cannot read {self._subject}", why="this node cannot reach a quorum")
        with suppress(MissingError):
            self._files.bucket(self._bucket)
            return True
        return False

    async def find(self, path: str) -> StoredObject | None:
        if not await self._refresh():
            return None
        return self._files.known(self._files.bucket(self._bucket), self._prefix + path)

    async def size(self, path: str) -> int | None:
        stored = await self.find(path)
        return None if stored is None else stored.content.size_bytes

    async def read(self, path: str, first: int, end: int, emit: Callable[[bytes], Awaitable[None]]) -> None:
        async def emit_bytes(chunk: Plain) -> None:
            await emit(bytes(chunk))

        stored = self._files.find(self._bucket, self._prefix + path)
        await self._files.read(self._bucket, stored, emit_bytes, first=first, end=end)

    async def chunks(self, path: str, size_bytes: int) -> AsyncGenerator[bytes]:
        """Yield the content of an object that this node has found."""
        chunks: list[bytes] = []

        async def collect(chunk: bytes) -> None:
            chunks.append(chunk)

        for first in range(0, size_bytes, READ_BYTES):
            await self.read(path, first, min(size_bytes, first + READ_BYTES), collect)
            while chunks:
                yield chunks.pop(0)

    async def content(self, stored: StoredObject) -> bytes:
        """Read the whole of a small object that `find` returned, even if it has been replaced since."""
        content = bytearray()

        async def collect(chunk: Plain) -> None:
            content.extend(chunk)

        await self._files.read(self._bucket, stored, collect)
        return bytes(content)

    async def put(self, path: str, chunks: AsyncIterable[bytes], upload: Upload) -> None:
        await self._files.ensure_system_bucket(self._bucket, deadline=deadline_in(CHANGE_S))
        await self._files.put(self._bucket, self._prefix + path, chunks, upload, change_s=CHANGE_S)

    async def delete(self, path: str) -> None:
        if await self.find(path) is not None:
            with suppress(MissingError):
                await self._files.delete(self._bucket, self._prefix + path, deadline=deadline_in(CHANGE_S))

    async def delete_unchanged(self, path: str, etag: str) -> bool:
        """Delete an object only if it has this ETag. Return whether it was deleted."""
        with suppress(MissingError, ConflictError):
            await self._files.delete(self._bucket, self._prefix + path, (etag,), deadline=deadline_in(CHANGE_S))
            return True
        return False

    async def objects(self, prefix: str) -> AsyncGenerator[list[tuple[str, StoredObject]]]:
        """Yield pages of the objects whose paths start with `prefix`, each with its path."""
        has_more, after, prefix = await self._refresh(), "", self._prefix + prefix
        while has_more:
            page = self._files.page(self._bucket, prefix=prefix, delimiter="", after=after, limit=KEYS_MAX)
            yield [(stored.key.removeprefix(self._prefix), stored) for stored in page.objects]
            has_more, after = bool(page.after), page.after
            await trio.lowlevel.checkpoint()
