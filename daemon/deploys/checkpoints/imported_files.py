"""Checks the files of a backup's bucket while they are uploaded, and later puts them in the place of a bucket's own.

They are one object, which no client can reach: the versions of `daemon.files.version_stream`, sorted by key.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import AsyncGenerator, AsyncIterable
from contextlib import aclosing, suppress

import trio

from daemon.base.clock import deadline_in
from daemon.cluster.leader_wait import CHANGE_S
from daemon.files.version_stream import DIGEST_BYTES, VersionReader, invalid_version
from mesh.errors import MissingError
from mesh.rpc.failures import sole_error
from storage.index.index_entries import Fields, StoredObject
from storage.index.index_tables import KEYS_MAX
from storage.objects.history import COPIES_AT_ONCE, REPORT_EVERY_S, Report, put_copy
from storage.objects.incoming import streamed
from storage.objects.service import Files

SMALL_BYTES_MAX = 1024 * 1024
"""Objects up to this size are held in memory, and stored in parallel."""


async def checked_files(pieces: AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
    """Pass on an upload. Raises UsageError for a file that is invalid, damaged or out of order."""
    reader, last_key = VersionReader(pieces), ""
    while not await reader.is_at_end():
        wanted, _ = await reader.description()
        if wanted["key"] <= last_key or wanted.get("size_bytes") is None:
            raise invalid_version(f"{wanted['key'][:200]!r} is out of order, or has no size")
        last_key, digest = wanted["key"], hashlib.md5(usedforsecurity=False)
        yield json.dumps(wanted).encode() + b"\n"
        async for piece in reader.stream(wanted["size_bytes"]):
            digest.update(piece)
            yield piece
        await reader.check_digest(wanted, digest.hexdigest())
        yield digest.digest()
        await trio.lowlevel.checkpoint()


async def replace_files(files: Files, bucket: str, pieces: AsyncIterable[bytes], report: Report) -> None:
    """Make a bucket's objects the uploaded ones. What is replaced or removed stays as an old copy or version."""
    await files.refresh(bucket)
    try:
        async with trio.open_nursery() as nursery, aclosing(_objects(files, bucket)) as listed:
            changes, reader = _Changes(files, bucket, nursery, report), VersionReader(pieces)
            present = await anext(listed, None)
            while not await reader.is_at_end():
                wanted, metadata = await reader.description()
                key, size_bytes = wanted["key"], wanted["size_bytes"]
                while present is not None and present.key < key:
                    await changes.remove(present.key)
                    present = await anext(listed, None)
                is_same = False
                if present is not None and present.key == key:
                    is_same = (present.etag, present.content_type, present.fields) == metadata
                    present = await anext(listed, None)
                if is_same:
                    async for _ in reader.stream(size_bytes):
                        pass
                else:
                    await changes.put(key, metadata, size_bytes, reader)
                await reader.read(DIGEST_BYTES)
                await trio.lowlevel.checkpoint()
            while present is not None:
                await changes.remove(present.key)
                present = await anext(listed, None)
    except BaseExceptionGroup as group:
        raise sole_error(group) from None
    await changes.show()


async def _objects(files: Files, bucket: str) -> AsyncGenerator[StoredObject]:
    """List a bucket. A page is read only when it is needed, so it has none of the lower keys that were stored."""
    has_more, after = True, ""
    while has_more:
        page = files.page(bucket, prefix="", delimiter="", after=after, limit=KEYS_MAX)
        for stored in page.objects:
            yield stored
        has_more, after = bool(page.after), page.after


class _Changes:
    """Changes several objects of a bucket at once."""

    def __init__(self, files: Files, bucket: str, nursery: trio.Nursery, report: Report) -> None:
        self._files, self._bucket, self._nursery, self._report = files, bucket, nursery, report
        self._slots = trio.Semaphore(COPIES_AT_ONCE)
        self._count = 0
        self._report_at = deadline_in(REPORT_EVERY_S)

    async def show(self) -> None:
        await self._report(f"bucket {self._bucket}: changed {self._count} files")
        self._report_at = deadline_in(REPORT_EVERY_S)

    async def _take_slot(self) -> None:
        if trio.current_time() >= self._report_at:
            await self.show()
        await self._slots.acquire()
        self._count += 1

    async def remove(self, key: str) -> None:
        async def delete() -> None:
            with suppress(MissingError):  # it has expired meanwhile
                await self._files.delete(self._bucket, key, deadline=deadline_in(CHANGE_S))
            self._slots.release()

        await self._take_slot()
        self._nursery.start_soon(delete)

    async def put(self, key: str, metadata: tuple[str, str, Fields], size_bytes: int, reader: VersionReader) -> None:
        async def store(content: AsyncIterable[bytes]) -> None:
            await put_copy(self._files, self._files.bucket(self._bucket), key, metadata, size_bytes, content)
            self._slots.release()

        await self._take_slot()
        if size_bytes > SMALL_BYTES_MAX:
            await store(reader.stream(size_bytes))
        else:
            self._nursery.start_soon(store, streamed(await reader.read(size_bytes)))
